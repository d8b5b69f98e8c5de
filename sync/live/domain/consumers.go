package domain

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// This file serves the push consumers whose deliver subject an entry carries. The sending end knows
// them from their markers; see [broker.Account.ShowPushConsumer].
//
//   - Their deliveries take the bulk lane, so that no command waits behind them.
//   - One that the peer has created stops with the peer's right to that request, on whichever node it runs.
//     So does one that another invited edge has created.
//   - They need a subscription to their exact subject. If the peer announces only the whole entry, the
//     sending end asks it about each deliver subject.

// RefusedRevoked is the reason to refuse the deliveries of a stopped consumer.
const RefusedRevoked = "the creator of the consumer has lost its right to it"

// Consumers holds the push consumers that deliver through an outbound entry.
type Consumers struct {
	peer  *Peer
	entry *traffic.Entry

	any     atomic.Bool // the field by is not empty
	crowded atomic.Bool

	mu      sync.Mutex                       // no other lock is taken while it is held
	by      map[string][]broker.PushConsumer // by deliver subject
	revoked map[string][]broker.PushConsumer // those that the peer may no longer use; they close their deliver subject
	served  bool                             // the result of Peer.servesPushes

	// The mutex Peer.work guards these fields.
	unwatch func()
	asked   []string // the deliver subjects that the peer was asked about, sorted
}

// NewConsumers returns the consumers of an entry. There are none before [Consumers.Apply].
func (p *Peer) NewConsumers(e *traffic.Entry) *Consumers { return &Consumers{peer: p, entry: e} }

// Crowded reports whether the peer announces the entry's pattern in place of its subscriptions.
func (c *Consumers) Crowded() bool { return c.crowded.Load() }

// SetCrowded changes that. It takes effect with the next Apply.
func (c *Consumers) SetCrowded(crowded bool) { c.crowded.Store(crowded) }

// Lookup reports whether a consumer delivers to the subject, and whether the peer has lost its right to it.
func (c *Consumers) Lookup(to []byte) (found, revoked bool) {
	if !c.any.Load() {
		return false, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.by[string(to)]) > 0, len(c.revoked[string(to)]) > 0
}

// Bridges reports whether the deliver subject to keeps its subscriber while the peer is silent. Without one,
// an ephemeral consumer would be deleted. A durable one just waits, also if it has other receivers. So does
// the consumer of a broadcast, which pauses for no single edge.
func (c *Consumers) Bridges(to []byte) bool {
	if c.peer.link.Gone() || c.entry.Broadcast != "" || !c.any.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.by[string(to)], func(pc broker.PushConsumer) bool { return !pc.Durable })
}

// Apply applies the current rights to the consumers of an outbound entry.
func (c *Consumers) Apply() {
	p := c.peer
	p.work.Lock()
	defer p.work.Unlock()
	if c.unwatch == nil {
		c.watch()
	}
	var ask []string
	served := p.servesPushes()
	c.mu.Lock()
	c.revoked, c.served = nil, served
	for _, list := range c.by {
		for _, pc := range list {
			p.judgeConsumer(c, pc, true)
		}
	}
	if c.crowded.Load() {
		ask = slices.Sorted(maps.Keys(c.by))
	}
	c.mu.Unlock()
	c.ask(ask[:min(len(ask), traffic.MaxSubjects)])
}

// judgeConsumer records whether a consumer has lost its right. The caller holds c.mu.
func (p *Peer) judgeConsumer(c *Consumers, pc broker.PushConsumer, present bool) {
	var revoked bool
	if p.madeByPeer(pc) {
		revoked = present && (!c.served || !p.mayConsume(pc))
	} else {
		revoked = present && p.hub != nil && p.hub.outlivesCreator(pc)
	}
	if revoked || c.revoked != nil {
		c.revoked = setMember(c.revoked, pc.To, pc, revoked)
	}
}

func (c *Consumers) watch() {
	p, e := c.peer, c.entry
	c.unwatch, _ = p.link.Leaf().Watch(broker.MarkerOf(e.LocalPrefix+e.Subject()), func(in broker.Interest, present bool) { // it fails only if the link has ended
		pc, ok := broker.ParsePushConsumer(in)
		if x, prefixed := strings.CutPrefix(pc.To, e.LocalPrefix); !ok || !prefixed || !plan.Matches(e.Subject(), x) {
			return
		}
		c.mu.Lock()
		c.by = setMember(c.by, pc.To, pc, present)
		p.judgeConsumer(c, pc, present)
		c.any.Store(len(c.by) > 0)
		rejudge := present && c.revoked != nil // a marker also ends when its consumer changes its leader
		c.mu.Unlock()
		if rejudge || c.crowded.Load() || p.account.Clustered() && p.stops(transport.UrgencyBulk) {
			p.link.RefreshSoon()
		}
	})
}

// madeByPeer reports whether the peer, or a device that it has replaced, has created the consumer. One
// that an earlier release may have created for the peer counts too.
func (p *Peer) madeByPeer(pc broker.PushConsumer) bool {
	made := func(prefix string) bool { return strings.HasPrefix(pc.Origin, prefix) }
	return made(p.replyPrefix) || slices.ContainsFunc(p.formerPrefixes, made) || p.edge != nil && p.edge.Unrecorded.has(pc)
}

// outlivesCreator reports whether an invited edge has created the consumer, and may no longer make that
// request or publish to the deliver subject.
func (h *Hub) outlivesCreator(pc broker.PushConsumer) bool {
	origin := strings.SplitN(pc.Origin, ".", 3)
	if len(origin) < 3 {
		return false
	}
	r := h.rightsOf(origin[1])
	return r != nil && (!r.MayPublish(APIPrefix+origin[2]) || !r.MayPublish(pc.To))
}

// rightsOf is Hub.RightsOf for the edge with that ID in its reply subjects.
func (h *Hub) rightsOf(id string) *plan.Rights {
	if h.RightsOf == nil || len(id) != broker.LinkEdgeIDLen {
		return nil
	}
	return h.RightsOf(traffic.KeyPrefix(id))
}

// ask makes the peer announce its subscriptions to the sorted deliver subjects, and to no earlier ones.
func (c *Consumers) ask(subjects []string) {
	p, e := c.peer, c.entry
	change := func(list, other []string, op frame.InterestOp) {
		for _, to := range list {
			if _, both := slices.BinarySearch(other, to); !both && len(to) <= traffic.MaxInterest {
				p.interest.Send(traffic.ChannelAsk, broker.Interest{Subject: to[len(e.LocalPrefix):], Queue: traffic.ChannelName(e.Channel)}, op)
			}
		}
	}
	change(c.asked, subjects, frame.InterestRemove)
	change(subjects, c.asked, frame.InterestAdd)
	c.asked = subjects
}

// Stop forgets the consumers, until the next Apply.
func (c *Consumers) Stop() {
	c.peer.work.Lock()
	defer c.peer.work.Unlock()
	if c.unwatch != nil {
		c.unwatch()
		c.unwatch = nil
		c.mu.Lock()
		c.by, c.revoked = nil, nil
		c.mu.Unlock()
	}
	c.ask(nil)
}
