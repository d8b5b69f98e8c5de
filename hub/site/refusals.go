package site

import (
	"context"
	"fmt"
	"sync"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/lifecycle"
)

// refusals counts the publishes that streams have turned away, on their way from a leader to the link leader's ledgers.
type refusals struct {
	forwarding lifecycle.Lock // held while counts travel to the link leader

	mu     sync.Mutex
	counts map[jetstream.Refusal]uint64
}

type refusal struct {
	Why  jetstream.Refusal
	Msgs uint64
}

func (rs *refusals) add(list []refusal) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, r := range list {
		rs.addLocked(r.Why, r.Msgs)
	}
}

func (rs *refusals) addLocked(why jetstream.Refusal, n uint64) {
	if rs.counts == nil {
		rs.counts = map[jetstream.Refusal]uint64{}
	}
	why.Subject = "" // this bounds the map; each export of the stream then counts the refusal
	rs.counts[why] += n
}

// take returns and forgets the counts, with those of this node's engine.
func (rs *refusals) take(e *jetstream.Engine) map[jetstream.Refusal]uint64 {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for why, n := range e.TakeRefusals() {
		rs.addLocked(why, n)
	}
	counts := rs.counts
	rs.counts = nil
	return counts
}

// forwardRefusals returns nil once the link leader has all that this node had counted before the call.
func (m *participant) forwardRefusals(ctx context.Context, leader string) error {
	m.refusals.forwarding.Lock()
	defer m.refusals.forwarding.Unlock()
	var list []refusal
	for why, n := range m.refusals.take(m.server.Engine) {
		list = append(list, refusal{why, n})
	}
	if len(list) == 0 {
		return nil
	}
	_, err := call[struct{}](ctx, m.node().Mesh, leader, refusalsService, list)
	if err != nil {
		m.refusals.add(list)
	}
	return err
}

func (m *participant) acceptRefusals(_ context.Context, list []refusal) (any, error) {
	if m.term.Load() == nil || m.server.Uplink() == nil {
		return nil, errNoLinkLeader
	}
	m.refusals.add(list)
	return struct{}{}, nil
}

// CollectRefusals asks each connected replica, because any of them may have led the stream a moment ago.
func (r *replicas) CollectRefusals(account, name string) error {
	s, routes := r.listed(keyOf(account, name)), r.term.node.Mesh
	for _, peer := range routes.PeerNames() {
		if s == nil || s.On(peer) == nil {
			continue
		}
		if _, err := call[struct{}](r.term.ctx, routes, peer, collectService, routes.Name()); err != nil {
			return fmt.Errorf("collect the refusals of node %s: %w", peer, err)
		}
	}
	return nil
}
