package routes

import (
	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// Interest counts the subscriptions of this node and of its cluster. Create it before the broker,
// and set [broker.Options.Interest] to its Change method.
type Interest struct {
	local   *peering.Table // this node's subscriptions, which are announced over routes
	cluster *peering.Table // the whole cluster's subscriptions, which are announced through gateways
}

// NewInterest returns an empty Interest.
func NewInterest() *Interest {
	return &Interest{local: peering.NewTable(peering.MaxWeight), cluster: peering.NewTable(1)}
}

// Change records that a subscription was added or removed. Other nodes learn of the change before
// they get any message that is published later.
func (i *Interest) Change(c broker.InterestChange) {
	k := peering.Key{Account: c.Account, Subject: c.Subject, Queue: c.Queue, Term: c.Term, Access: c.Access}
	i.local.Add(k, c.Delta)
	i.addToCluster(k, c.Delta)
}

// await blocks a client that has changed many subscriptions for as long as other nodes or clusters
// lag too far behind in applying the changes.
func (i *Interest) await(done <-chan struct{}) {
	i.local.Await(done)
	i.cluster.Await(done)
}

// Cluster returns the table of the subscriptions of all connected nodes, this one included.
func (i *Interest) Cluster() *peering.Table { return i.cluster }

func (i *Interest) addToCluster(k peering.Key, delta int) {
	if broker.IsLeaderGroup(k.Queue) {
		k.Queue, k.Term = broker.AnyLeader, 0
	} else {
		k.Queue = broker.QueueName(k.Queue) // announce the queue group's plain name, so that other clusters treat group members at edges as ordinary clients
		if k.Term == broker.LinkTerm {
			k.Term = 0
		}
	}
	i.cluster.Add(k, delta)
}
