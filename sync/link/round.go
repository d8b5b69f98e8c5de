package link

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/sync/transport"
)

// An edge without a link tries each URL in rounds. A dial costs kilobytes, so after the first rounds
// the edge mostly knocks, and dials when the hub answers. TCP runs beside that; see overtcp.go.

// Times of an outage, as multiples of Timing.Reconnect.
const (
	dialFirst  = quietAttempts + 1 // for so long every round dials
	dialEvery  = 30                // later one round in this time does
	quickUntil = 120               // for so long a round has quickKnocks knocks, later one
	slowAfter  = 3600              // after this time, rounds are slowEvery apart; see outage.go
	slowEvery  = 15
	rareEvery  = 14 * 60 // then, and always under a monthly budget, unanswered dials are so far apart
	tcpLead    = 2       // the head start of TCP where QUIC connections break

	quickKnocks = 4
)

// round is one try to reach a URL.
type round struct {
	length time.Duration // the time until the next round
	quic   bool          // the round may dial by QUIC
	dial   bool          // it does so at once
	knocks int           // spread over length
	// connects is how often the route that the last link used is tried, spread over length. Other
	// routes are tried once.
	connects int

	addr    netip.AddrPort // for the dial at once; zero: any address of the URL
	sparing bool           // that dial sends a single packet until it is answered
	yields  bool           // the edge waits for its turn if the hub is crowded
	wary    bool           // answered knocks whose dials fail are followed more and more rarely
	lead    time.Duration  // the head start of TCP
	narrow  bool           // the round tries no route but only, which may be nil
	only    *route
	// patience is how long a connect waits; 0: Timing.Attempt. The system repeats its packet meanwhile.
	patience time.Duration
}

// single returns a round that tries each transport once.
func (e *Edge) single() round {
	quic := e.conf.Transport != transport.TCP
	r := round{length: e.conf.Timing.Reconnect, quic: quic, dial: quic, connects: 1}
	if e.avoidsQUIC() > 0 {
		r.lead = tcpLead * r.length
	}
	return r
}

// canKnock reports whether the transport has knocks, and they are not known to miss t.
func (e *Edge) canKnock(t *target) bool {
	_, ok := e.transport.(transport.Knocker)
	return ok && !t.deaf.Load()
}

// nextRound returns the round for t, one of the given number of targets, after the edge has been
// without a link for the time down. Later rounds come from slowRound.
func (e *Edge) nextRound(t *target, targets int, down time.Duration) round {
	r, unit := e.single(), e.conf.Timing.Reconnect
	if t.learned { // URLs learned from the hub are tried less often, so that in an outage they together cost as much traffic as one configured URL
		r.length *= time.Duration(max(targets-len(e.targets), 1))
	}
	if t.backoff > 0 { // a URL at which the hub has refused the edge gets only one attempt per back-off interval
		r.length = max(r.length, t.backoff.Last())
		return r
	}
	r.knocks = 1
	if down < quickUntil*unit {
		r.knocks, r.connects = quickKnocks, quickKnocks
	}
	if _, ok := e.transport.(transport.Knocker); !ok || !r.quic {
		r.knocks = 0
	}
	switch since := time.Since(t.dialedAt); {
	case r.lead > 0 && e.canKnock(t): // a dial that is under way would win when the hub returns
		r.dial = false
	case e.metered():
		first := since > down
		rareDialDue := first || since >= rareEvery*unit/time.Duration(e.dialSlots(t))
		r.dial = r.dial && rareDialDue
		r.sparing = !first || t.learned
	case e.canKnock(t) && down >= dialFirst*unit && since < dialEvery*unit:
		r.dial = false
	}
	r.wary = true
	if e.metered() && down >= quickUntil*unit {
		r.narrow = time.Since(t.connectedAt) < slowEvery*unit
		r.only = e.lastRoute.Load()
		r.patience = e.briefConnect()
	}
	return r
}

// begin records that a round begins.
func (t *target) begin(r *round, now time.Time) {
	t.next = now.Add(jittered(r.length))
	if r.dial {
		t.dialedAt = now
	}
	if !r.narrow {
		t.connectedAt = now
	}
}

// jittered returns d, changed at random by up to a tenth.
func jittered(d time.Duration) time.Duration { return d*9/10 + rand.N(d/5+1) }

// lures counts the dials that answered knocks have caused in vain. That happens on a path that drops
// large packets.
type lures struct {
	mu    sync.Mutex
	count int
	last  time.Time     // the latest of them
	pause retry.Backoff // after that one
	heard time.Time     // the latest answer to a knock
}

func (l *lures) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count, l.pause = 0, 0
}

// onlyKnocks reports whether the hub has answered knocks since then, after they have caused several dials in vain.
func (l *lures) onlyKnocks(since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count > 1 && !l.heard.Before(since)
}

// follow records an answer to a knock, and reports whether a dial is due. If wary is set, the pause
// doubles from unit to that of rare dials.
func (l *lures) follow(wary bool, unit time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heard = time.Now()
	if !wary {
		return true
	}
	if time.Since(l.last) < l.pause.Last() {
		return false
	}
	l.count, l.last = l.count+1, time.Now()
	l.pause.Next(2*unit, rareEvery*unit)
	return true
}

// try runs a round, and returns when all its attempts have ended. It passes each one's result to
// report, which must close a connection that it does not use.
func (e *Edge) try(ctx context.Context, t *target, r round, report func(*dialed, error)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	dialAt := func(addr netip.AddrPort, sparing bool) {
		if r.lead == 0 || retry.Sleep(ctx, r.lead) {
			report(e.dialAt(ctx, t, addr, dialing{sparing: sparing, yields: r.yields}))
		}
	}
	dial := sync.OnceFunc(func() {
		if r.quic {
			wg.Go(func() { dialAt(r.addr, r.sparing) })
		}
	})
	if r.dial {
		dial()
	}
	if r.knocks > 0 {
		wg.Go(func() {
			n, interval := r.knocks, r.length/time.Duration(r.knocks)
			if r.dial { // the dial stands for the first knock
				n = max(n-1, 1)
				if !retry.Sleep(ctx, interval) {
					return
				}
			}
			addr, answered := e.knock(ctx, t, netip.AddrPort{}, n, interval)
			if answered && t.lures.follow(r.wary, e.conf.Timing.Reconnect) {
				dialAt(addr, false)
			}
		})
	}
	last := e.lastRoute.Load()
	patient := r.quic && last == nil && r.lead == 0
	for _, rt := range t.routes {
		n, delay := 1, time.Duration(0)
		switch {
		case r.narrow && rt != r.only:
			continue
		case rt == last:
			n = r.connects
		case patient, last != nil && last.port != rt.port:
			delay = e.conf.Timing.quicLead()
		}
		for i := range n {
			wg.Go(func() {
				if retry.Sleep(ctx, delay+r.length*time.Duration(i)/time.Duration(n)) {
					report(e.dialTCP(ctx, t, rt, cmp.Or(r.patience, e.conf.Timing.Attempt), patient, dial))
				}
			})
		}
	}
}
