package live

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/subject"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// This file serves the push consumers whose deliver subject an entry carries. The sending end knows
// them from their markers; see [broker.Account.ShowPushConsumer].
//
//   - Their deliveries take the bulk lane, so that no command waits behind them.
//   - One that the peer has created stops with the peer's right to that request, on whichever node it runs.
//     So does one that another invited edge has created.
//   - They need a subscription to their exact subject. If the peer announces only the whole entry, the
//     sending end asks it about each deliver subject.

const refusedRevoked = "the creator of the consumer has lost its right to it"

// entryConsumers holds the push consumers that deliver through an outbound entry.
type entryConsumers struct {
	any     atomic.Bool // the field by is not empty
	crowded atomic.Bool // the peer announces the entry's pattern in place of its subscriptions

	mu      sync.Mutex                       // no other lock is taken while it is held
	by      map[string][]broker.PushConsumer // by deliver subject
	revoked map[string][]broker.PushConsumer // those that the peer may no longer use; they close their deliver subject
	served  bool                             // the result of Link.servesPushes

	// The mutex Link.work guards these fields.
	unwatch func()
	asked   []string // the deliver subjects that the peer was asked about, sorted
}

// lookup reports whether a consumer delivers to the subject, and whether the peer has lost its right to it.
func (c *entryConsumers) lookup(to []byte) (found, revoked bool) {
	if !c.any.Load() {
		return false, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.by[string(to)]) > 0, len(c.revoked[string(to)]) > 0
}

// bridges reports whether the deliver subject to keeps its subscriber while the peer is silent. Without one,
// an ephemeral consumer would be deleted. A durable one just waits, also if it has other receivers. So does
// the consumer of a broadcast, which pauses for no single edge.
func (l *Link) bridges(e *entry, to []byte) bool {
	c := &e.consumers
	if l.gone() || e.Broadcast != "" || !c.any.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.by[string(to)], func(p broker.PushConsumer) bool { return !p.Durable })
}

// applyConsumers applies the current rights to the consumers of an outbound entry. The caller holds l.work.
func (l *Link) applyConsumers(e *entry) {
	c := &e.consumers
	if c.unwatch == nil {
		l.watchEntryConsumers(e)
	}
	var ask []string
	served := l.servesPushes()
	c.mu.Lock()
	c.revoked, c.served = nil, served
	for _, list := range c.by {
		for _, p := range list {
			l.judgeConsumer(c, p, true)
		}
	}
	if c.crowded.Load() {
		ask = slices.Sorted(maps.Keys(c.by))
	}
	c.mu.Unlock()
	l.ask(e, ask[:min(len(ask), maxSubjects)])
}

// judgeConsumer records whether a consumer has lost its right. The caller holds c.mu.
func (l *Link) judgeConsumer(c *entryConsumers, p broker.PushConsumer, present bool) {
	var revoked bool
	if l.madeByPeer(p) {
		revoked = present && (!c.served || !l.mayConsume(p))
	} else {
		revoked = present && l.hub != nil && l.hub.outlivesCreator(p)
	}
	if revoked || c.revoked != nil {
		c.revoked = setMember(c.revoked, p.To, p, revoked)
	}
}

func (l *Link) watchEntryConsumers(e *entry) {
	c := &e.consumers
	c.unwatch, _ = l.Leaf().Watch(broker.MarkerOf(e.LocalPrefix+e.Subject()), func(in broker.Interest, present bool) { // it fails only if the link has ended
		p, ok := broker.ParsePushConsumer(in)
		if x, prefixed := strings.CutPrefix(p.To, e.LocalPrefix); !ok || !prefixed || !plan.Matches(e.Subject(), x) {
			return
		}
		c.mu.Lock()
		c.by = setMember(c.by, p.To, p, present)
		l.judgeConsumer(c, p, present)
		c.any.Store(len(c.by) > 0)
		rejudge := present && c.revoked != nil // a marker also ends when its consumer changes its leader
		c.mu.Unlock()
		if rejudge || c.crowded.Load() || l.account.Clustered() && l.lanes.StopsBulk() {
			l.refresher.soon()
		}
	})
}

// madeByPeer reports whether the peer, or a device that it has replaced, has created the consumer. One
// that an earlier release may have created for the peer counts too.
func (l *Link) madeByPeer(p broker.PushConsumer) bool {
	made := func(prefix string) bool { return strings.HasPrefix(p.Origin, prefix) }
	return made(l.replyPrefix) || slices.ContainsFunc(l.formerPrefixes, made) || l.edge != nil && l.edge.o.Unrecorded.has(p)
}

// outlivesCreator reports whether an invited edge has created the consumer, and may no longer make that
// request or publish to the deliver subject.
func (h *Hub) outlivesCreator(p broker.PushConsumer) bool {
	origin := strings.SplitN(p.Origin, ".", 3)
	if len(origin) < 3 {
		return false
	}
	r := h.rightsOf(origin[1])
	return r != nil && (!r.MayPublish(apiPrefix+origin[2]) || !r.MayPublish(p.To))
}

// rightsOf is [HubOptions.RightsOf] for the edge with that ID in its reply subjects.
func (h *Hub) rightsOf(id string) *plan.Rights {
	if h.o.RightsOf == nil {
		return nil
	}
	return h.o.RightsOf(func(key string) bool { return key != "" && traffic.ReplyID(key) == id })
}

// ask makes the peer announce its subscriptions to the sorted deliver subjects, and to no earlier ones.
func (l *Link) ask(e *entry, subjects []string) {
	change := func(list, other []string, op frame.InterestOp) {
		for _, to := range list {
			if _, both := slices.BinarySearch(other, to); !both && len(to) <= maxInterest {
				l.interest.Send(traffic.ChannelAsk, broker.Interest{Subject: to[len(e.LocalPrefix):], Queue: channelName(e.Channel)}, op)
			}
		}
	}
	change(e.consumers.asked, subjects, frame.InterestRemove)
	change(subjects, e.consumers.asked, frame.InterestAdd)
	e.consumers.asked = subjects
}

// stopConsumers ends what an entry does for consumers, at either end. The caller holds l.work.
func (l *Link) stopConsumers(e *entry) {
	c := &e.consumers
	if c.unwatch != nil {
		c.unwatch()
		c.unwatch = nil
		c.mu.Lock()
		c.by, c.revoked = nil, nil
		c.mu.Unlock()
	}
	l.ask(e, nil)
	for _, cancel := range e.pins {
		cancel()
	}
	e.pins = nil
}

func channelName(channel uint64) string { return strconv.FormatUint(channel, 10) }

// namedEntry returns the active entry whose channel has that name, or nil.
func (l *Link) namedEntry(name string, outbound bool) *entry {
	channel, _ := strconv.ParseUint(name, 10, 64)
	if e := l.entries[channel]; e != nil && e.isActive() && e.Outbound == outbound {
		return e
	}
	return nil
}

// changeCrowded records whether the peer announces a whole entry. The caller holds l.work.
func (l *Link) changeCrowded(c frame.Interest) {
	if e := l.namedEntry(c.Subject, true); e != nil {
		e.consumers.crowded.Store(c.Op == frame.InterestAdd)
		l.applyConsumers(e)
	}
}

// changePin starts or stops announcing the subscriptions to a deliver subject that the peer asks about.
// The caller holds l.work.
func (l *Link) changePin(c frame.Interest) {
	e := l.namedEntry(c.Queue, false)
	if e == nil {
		return
	}
	switch cancel := e.pins[c.Subject]; {
	case cancel != nil && c.Op != frame.InterestAdd:
		cancel()
		delete(e.pins, c.Subject)
		l.interest.edit(e.Channel, func(a *announcer) { a.unpin(c.Subject) })
	case cancel != nil, c.Op != frame.InterestAdd, len(e.pins) >= 2*maxSubjects:
	case len(c.Subject) <= maxInterest && subject.ValidLiteral(c.Subject) && plan.Matches(e.Subject(), c.Subject):
		to := e.LocalPrefix + c.Subject
		cancel, err := l.Leaf().Watch(to, func(in broker.Interest, present bool) {
			if in.Subject == to && !in.Standby {
				l.interest.edit(e.Channel, func(a *announcer) { a.pin(broker.Interest{Subject: c.Subject, Queue: in.Queue}, present) })
			}
		})
		if err != nil {
			return
		}
		if e.pins == nil {
			e.pins = map[string]func(){}
		}
		e.pins[c.Subject] = cancel
	}
}
