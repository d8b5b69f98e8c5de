package link

import (
	"slices"
	"time"

	"petiole/sync/transport"
)

// A long outage has one allowance for all URLs, addresses and routes. Each slow round tries a single
// way, as long as the bytes that the transports have counted leave room. A dial follows every rareEvery
// even so, and the cheap rounds pay its debt. Only dials that keep costing more than the allowance wait.

const (
	outageRate    = 8.5    // bytes per Timing.Reconnect: 22 MB a month
	outageSavings = 4_000  // the most bytes that may be saved up
	outageDebt    = 32_000 // and owed
)

// outage is the time from the end of one link to the next.
type outage struct {
	began time.Time
	last  *target       // of the latest link; nil if there was none
	rtt   time.Duration // of that link

	// The slow rounds use these.
	next          time.Time
	slowed        time.Time // the first of them
	settled       time.Time // when credit was brought up to date; zero before the first slow round
	counted       int64     // the transports' count at that time
	credit        float64
	dialed        time.Time
	probes, dials int
}

// after begins a new outage when a session has ended, unless the hub has refused that.
func (o *outage) after(s *uplink) {
	if !s.IsReady() || s.d.t.backoff > 0 && time.Since(s.began) <= s.e.conf.Timing.RetryMax {
		return
	}
	*o = outage{began: time.Now(), last: s.d.t, rtt: s.Conn().Stats().RTT}
}

func (e *Edge) usedUp() bool { return e.budget != nil && e.budget().StopsLive() }

// metered reports whether the link has a monthly budget.
func (e *Edge) metered() bool {
	if e.budget == nil {
		return false
	}
	b := e.budget()
	return b != nil && b.Monthly > 0
}

// slowedDown reports whether the time of slow rounds has come. A used-up budget hastens that.
func (e *Edge) slowedDown() bool {
	down, unit := time.Since(e.outage.began), e.conf.Timing.Reconnect
	return e.upkeepLeft() < upkeepReserve || down >= slowAfter*unit || down >= quickUntil*unit && e.usedUp()
}

// dialSlots returns the number of dials in rareEvery. It is higher where knocks cannot replace them.
func (e *Edge) dialSlots(t *target) int {
	if e.conf.Transport != transport.TCP && !e.canKnock(t) {
		return 3
	}
	return 1
}

// briefConnect returns a wait that is long enough for a connect, and ends before the system repeats its
// packet if the line permits.
func (e *Edge) briefConnect() time.Duration {
	return min(max(e.conf.Timing.Reconnect*19/20, 2*e.outage.rtt), e.conf.Timing.Attempt)
}

// settle adds the allowance for the time that has passed, and charges what the transports have counted.
func (e *Edge) settle(now time.Time) {
	o, counted := &e.outage, e.counted()
	if o.settled.IsZero() {
		o.dialed, o.slowed = now, now
		for _, t := range e.allTargets() { // keep the pace of the dials so far
			if t.dialedAt.After(o.began) && t.dialedAt.Before(o.dialed) {
				o.dialed = t.dialedAt
			}
		}
	} else if o.settled.After(o.slowed) { // until the second round, the count includes earlier attempts that were still under way
		o.credit += outageRate*float64(now.Sub(o.settled))/float64(e.conf.Timing.Reconnect) - float64(counted-o.counted)
	}
	o.settled = now
	o.counted = counted
	o.credit = min(o.credit, outageSavings)
}

// slowRound returns the next slow round and its target. The target is nil if nothing is due.
func (e *Edge) slowRound(targets []*target, now time.Time) (*target, round) {
	o, r := &e.outage, e.single()
	o.next = now.Add(jittered(slowEvery * r.length))
	e.settle(now)
	if o.credit < -outageDebt || e.upkeepLeft() < 0 {
		return nil, r
	}
	refuser := slices.MaxFunc(targets, func(a, b *target) int { return a.refusedAt.Compare(b.refusedAt) })
	if refuser.refusedAt.After(o.dialed) { // knocks would be answered, and each would cost a handshake
		if now.Sub(refuser.refusedAt) < rareEvery*r.length || refuser.next.After(now) {
			return nil, r
		}
		o.dialed, r.addr = now, refuser.lastAddr()
		r.narrow, r.only = true, e.lastRoute.Load()
		if r.only != nil {
			r.quic, r.dial = false, false
		}
		return refuser, r
	}
	r.sparing = true
	usual := max(slices.Index(targets, o.last), 0)
	slots := max(e.dialSlots(targets[usual]), min(len(targets), 2))
	if now.Sub(o.dialed) >= rareEvery*r.length/time.Duration(slots) {
		// The first slot belongs to the latest link's URL, and the other URLs share the rest.
		t := targets[usual]
		turn, slot := o.dials/slots, o.dials%slots
		if slot > 0 && len(targets) > 1 {
			t = targets[(usual+1+(o.dials-turn-1)%(len(targets)-1))%len(targets)]
		}
		if turn%2 == 0 { // the turns in between find the name's other addresses
			r.addr = t.lastAddr()
		}
		o.dialed = now
		o.dials++
		r.narrow = slot > 0 && r.quic
		if rt := e.onlyRoute(t, turn); rt != nil && !r.narrow {
			r.narrow, r.only = true, rt
			rt.endSparing()
		}
		if slot == 0 || o.credit >= 0 {
			return t, r
		}
		return nil, r
	}
	t, rt, ok := e.nextWay(targets)
	if !ok {
		return nil, r
	}
	r.dial, r.narrow = false, true
	r.only, r.patience = rt, e.briefConnect()
	if rt == nil {
		r.knocks = 1
	}
	return t, r
}

// onlyRoute returns the single route that a rare dial tries, if t's routes lead through a proxy. All of
// them would cost more than the allowance. It returns nil if they are direct.
func (e *Edge) onlyRoute(t *target, turn int) *route {
	if len(t.routes) == 0 || t.routes[0].proxy == nil {
		return nil
	}
	if last := e.lastRoute.Load(); slices.Contains(t.routes, last) {
		return last
	}
	return t.routes[turn%len(t.routes)]
}

// nextWay chooses what a cheap round tries: a route, or a knock if that is nil. Three rounds of four
// take the way of the latest link.
func (e *Edge) nextWay(targets []*target) (_ *target, _ *route, ok bool) {
	type way struct {
		t *target
		r *route
	}
	var ways []way
	for _, t := range targets {
		if e.conf.Transport != transport.TCP && e.canKnock(t) {
			ways = append(ways, way{t, nil})
		}
		for _, r := range t.routes {
			ways = append(ways, way{t, r})
		}
	}
	o := &e.outage
	if o.credit < 0 || len(ways) == 0 {
		return nil, nil, false
	}
	o.probes++
	w := ways[o.probes%len(ways)]
	if usual := (way{o.last, e.lastRoute.Load()}); slices.Contains(ways, usual) {
		w = ways[o.probes/4%len(ways)]
		if o.probes%4 != 0 {
			w = usual
		}
	}
	return w.t, w.r, true
}
