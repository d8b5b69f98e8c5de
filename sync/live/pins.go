package live

import (
	"strconv"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// A push consumer needs a subscription to its exact subject. If this end announces only a whole entry, the peer
// asks about each deliver subject, and this end pins those; see [domain.Consumers].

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
		e.consumers.SetCrowded(c.Op == frame.InterestAdd)
		e.consumers.Apply()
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
	case cancel != nil, c.Op != frame.InterestAdd, len(e.pins) >= 2*traffic.MaxSubjects:
	case len(c.Subject) <= traffic.MaxInterest && subject.ValidLiteral(c.Subject) && plan.Matches(e.Subject(), c.Subject):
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
