// Package loss finds out whether lost packets hold up a connection's backlog.
//
// A loss-based congestion control shrinks its window after each loss. On a congested line with a normal
// queue, the round trip grows first. If writers wait although no queue has formed, the line may have
// room: its losses are random, or a firewall throttles this transport. A router with a short queue looks
// the same, and only a faster sender can tell; see package pace.
package loss

import (
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

const (
	lookEvery = 250 * time.Millisecond
	looks     = 12 // for one verdict

	// queueMargin is the delay that jitter and late acknowledgements explain, beside an eighth of the round trip.
	queueMargin = 20 * time.Millisecond
	// With one lost packet in heavyLoss, a sender mostly waits for timers, and so cannot use its window.
	heavyLoss = 50
	// fastRate is 100 Mbit/s, in bytes. A faster sender loses packets at a busy peer, which no transport helps.
	fastRate = 12_500_000
)

// Limit says that lost packets hold up one end's backlog. It crosses the link as JSON.
type Limit struct {
	Rate    int64             `json:"rate"` // the bytes that arrive in a second
	Control transport.Control `json:"control,omitempty"`
}

// Watch measures a connection while it has a backlog. It has no timer of its own, so an idle link costs nothing.
type Watch struct{ measuring atomic.Bool }

// Begin reports whether a measurement is due. The caller must then call [Watch.Measure].
func (w *Watch) Begin(c *priority.Conn) bool {
	if !c.Backlogged() {
		return false
	}
	p := PathOf(c.Conn)
	return p.RTT > 0 && p.Control != transport.BBR && w.measuring.CompareAndSwap(false, true)
}

// Measure follows the connection for three seconds, and reports whether loss has limited it.
func (w *Watch) Measure(c *priority.Conn) (Limit, bool) {
	defer w.measuring.Store(false)
	seen := []look{{path: PathOf(c.Conn)}}
	for range looks {
		if !retry.Sleep(c.Context(), lookEvery) {
			return Limit{}, false
		}
		seen = append(seen, look{PathOf(c.Conn), c.Backlogged()})
	}
	return judge(seen)
}

// PathOf returns the state of a connection's congestion control, or the zero value.
func PathOf(c transport.Conn) transport.Path {
	if r, ok := c.(transport.PathReporter); ok {
		return r.Path()
	}
	return transport.Path{}
}

// look is a connection's state at one moment.
type look struct {
	path       transport.Path
	backlogged bool
}

// judge decides from looks that are lookEvery apart. The first one only gives the counts.
func judge(seen []look) (Limit, bool) {
	first, rest := seen[0], seen[1:]
	last := rest[len(rest)-1]
	var permitted float64 // the bytes that the congestion window has allowed
	var waiting int
	for _, l := range rest {
		permitted += float64(l.path.Window) * lookEvery.Seconds() / max(l.path.RTT, time.Microsecond).Seconds()
		if l.backlogged {
			waiting++
		}
	}
	sent, lost, delivered := last.path.Since(first.path)
	limit := Limit{Rate: delivered * int64(time.Second/lookEvery) / int64(len(rest)), Control: last.path.Control}
	lasting := waiting >= len(rest)*3/4 && last.backlogged
	moving := limit.Rate > 0 && limit.Rate < fastRate
	byLoss := lost > 0 && (float64(delivered) > permitted*2/3 || lost*heavyLoss > sent)
	return limit, lasting && moving && byLoss && (nearShortest(rest) || steadyRTT(rest))
}

// nearShortest reports whether the round trip has mostly been too short for a queue.
func nearShortest(seen []look) bool {
	var queued int
	for _, l := range seen {
		if l.path.RTT > l.path.MinRTT*9/8+queueMargin {
			queued++
		}
	}
	return queued <= len(seen)/4
}

// steadyRTT reports whether the round trip has hardly followed the window, as it would on a full line. That
// finds a line without a queue whose shortest round trip is outdated, as after a router's change to its mobile line.
func steadyRTT(seen []look) bool {
	var windows, rtts []float64
	for i, l := range seen {
		rtts = append(rtts, float64(l.path.RTT))
		if left := time.Duration(len(seen)-1-i) * lookEvery; left >= 3*l.path.RTT { // the round trip follows so late
			windows = append(windows, float64(l.path.Window))
		}
	}
	spread := func(v []float64) float64 { return slices.Max(v)/slices.Min(v) - 1 }
	return len(windows) > 0 && spread(rtts) < spread(windows)/4
}
