package mesh

import (
	"petiole/hub/internal/peering"
	"petiole/internal/broker"
)

// Interest counts what this node and its cluster subscribe to. It is made before the broker,
// whose [broker.Options.Interest] is Change.
type Interest struct {
	local   *peering.Table // announced over routes
	cluster *peering.Table // announced through gateways
}

// NewInterest returns an empty Interest.
func NewInterest() *Interest {
	return &Interest{local: peering.NewTable(peering.MaxWeight), cluster: peering.NewTable(1)}
}

// Change records that a subscription has come or gone. Other nodes know of it before they get a
// message that is published later.
func (i *Interest) Change(c broker.InterestChange) {
	k := peering.Key{Account: c.Account, Subject: c.Subject, Queue: c.Queue, Term: c.Term}
	i.local.Add(k, c.Delta)
	i.addToCluster(k, c.Delta)
}

// await holds back a client that has changed much interest, while other nodes or clusters lag.
func (i *Interest) await(done <-chan struct{}) {
	i.local.Await(done)
	i.cluster.Await(done)
}

// Cluster returns the interest of all connected nodes, this one included.
func (i *Interest) Cluster() *peering.Table { return i.cluster }

func (i *Interest) addToCluster(k peering.Key, delta int) {
	if broker.IsLeaderGroup(k.Queue) {
		k.Queue, k.Term = broker.AnyLeader, 0
	}
	i.cluster.Add(k, delta)
}
