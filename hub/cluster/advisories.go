package cluster

import (
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
)

// quorumLostAfter is how long a stream is without a leader before an advisory reports it. The
// advisory repeats at that interval.
const quorumLostAfter = 10 * time.Second

// advisor publishes JetStream advisories about leaders and cluster members. It has its own
// goroutine, because publishing can block if a stream stores the advisories.
type advisor struct {
	n     *Node
	lead  leaderClaim  // the Raft group and term of the meta leader when the advisor last looked for changes
	nodes []*meta.Node // the cluster's members when the advisor last looked for changes
}

func (a *advisor) work() {
	n := a.n
	a.metaEvents()
	elected, leaderless := n.local.takeEvents(quorumLostAfter)
	for _, k := range elected {
		a.streamEvent(k, n.o.Name)
	}
	for _, k := range leaderless {
		s := n.State().Stream(k.Account, k.Name)
		if s == nil || n.leaderOf(s) != "" {
			continue
		}
		// Only the first connected replica publishes the advisory, so that clients get it once.
		if i := slices.IndexFunc(s.Replicas, func(r meta.Replica) bool { return n.dir.contact(r.Node).Number == r.ID.Node() }); i >= 0 && s.Replicas[i].Node == n.o.Name {
			a.streamEvent(k, "")
		}
	}
}

func (a *advisor) metaEvents() {
	n, state := a.n, a.n.State()
	leader, claim := n.dir.leader(multiraft.Meta)
	if leader == "" {
		return
	}
	if claim != a.lead {
		n.log.Info("the cluster has a new meta leader", "leader", leader, "term", claim.Term)
		if leader == n.o.Name {
			a.system(api.MetaLeaderElectedType, api.MetaLeaderElectedSubject, &api.LeaderEvent{Leader: leader, Replicas: n.MetaInfo().Replicas, Cluster: n.o.Cluster})
		}
	}
	for _, old := range a.nodes {
		if leader == n.o.Name && slices.Contains(state.Removed, old.Identity) {
			n.log.Info("a node's identity was removed from the cluster", "name", old.Name, "identity", old.Identity, "new_store", state.Node(old.Name) != nil)
			a.system(api.ServerRemovedType, api.ServerRemovedSubject, &api.ServerRemovedEvent{Server: old.Name, ServerID: old.Identity, Cluster: n.o.Cluster})
		}
	}
	a.lead, a.nodes = claim, state.Nodes
}

// streamEvent publishes advisories for a stream and its consumers: a new leader, or a lost quorum
// if leader is "".
func (a *advisor) streamEvent(k accounts.StreamID, leader string) {
	info := a.n.Info(k.Account, k.Name)
	if info == nil {
		return
	}
	announce := func(typ, subject, consumer string) {
		e := api.LeaderEvent{Stream: k.Name, Consumer: consumer, Leader: leader, Replicas: info.Replicas}
		a.n.o.Engine.Tenant(k.Account).Announce(typ, subject, new(e))
		e.Account = k.Account
		a.system(typ, subject, &e)
	}
	typ, subject := api.ConsumerLeaderElectedType, api.ConsumerLeaderElectedSubject
	if leader != "" {
		announce(api.StreamLeaderElectedType, api.StreamLeaderElectedSubject+"."+k.Name, "")
	} else {
		announce(api.StreamQuorumLostType, api.StreamQuorumLostSubject+"."+k.Name, "")
		typ, subject = api.ConsumerQuorumLostType, api.ConsumerQuorumLostSubject
	}
	if s, ok := a.n.o.Engine.StreamOf(k.Account, k.Name); ok {
		for _, c := range s.ConsumerInfos() {
			announce(typ, subject+"."+k.Name+"."+c.Name, c.Name)
		}
	}
}

func (a *advisor) system(typ, subject string, e tenant.Event) {
	if a.n.o.System == nil {
		return
	}
	if account := a.n.o.System(); account != nil {
		a.n.o.Engine.Tenant(account.Name()).Announce(typ, subject, e)
	}
}
