package router

import (
	"slices"
	"sync"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// mirrorIndex finds the mirrors of a stream. It is rebuilt on demand after the meta state changes.
type mirrorIndex struct {
	mu       sync.Mutex
	state    *meta.State
	byOrigin map[accounts.StreamID][]*meta.Stream
}

// of returns the mirrors in an account whose origin has the given name. The caller must not modify
// the result.
func (x *mirrorIndex) of(state *meta.State, account, origin string) []*meta.Stream {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.state != state {
		x.state, x.byOrigin = state, map[accounts.StreamID][]*meta.Stream{}
		for s := range state.All() {
			if m := s.Config.Mirror; m != nil {
				key := accounts.StreamID{Account: s.Account, Name: m.Name}
				x.byOrigin[key] = append(x.byOrigin[key], s)
			}
		}
	}
	return x.byOrigin[accounts.StreamID{Account: account, Name: origin}]
}

func (c engineCluster) Alternates(account, stream string) (names []string) {
	for _, s := range c.r.mirrors.of(c.State(), account, stream) {
		if s.Config.Mirror.External == nil {
			names = append(names, s.Config.Name)
		}
	}
	if names == nil {
		return nil
	}
	return slices.Insert(names, 0, stream)
}

// toMirror handles a direct get for a stream that has no leader in this cluster. It passes the
// request to one of the stream's mirrors, and reports whether it did. Only the mirror's leader
// knows whether the mirror has caught up. If it has not, that node routes the request on to the
// original stream.
func (a *account) toMirror(t *jetstream.Target, m *broker.Msg) bool {
	if a.r.o.Engine.ServeFromMirror(a.tenant, t, m) {
		return true
	}
	if m.Hops > 1 { // do not send a request to a mirror once it has been forwarded between nodes; one hop is allowed, because a node without JetStream always forwards
		return false
	}
	for _, s := range a.r.mirrors.of(a.r.o.Cluster.State(), a.Name(), t.Stream) {
		if leader, _ := a.r.o.Cluster.Leader(a.Name(), s.Config.Name); s.Config.MirrorDirect && leader != a.r.self && a.toNode(leader, t.Kind, m) {
			return true
		}
	}
	return false
}
