package link

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/base/retry"
)

// Silence does not distinguish a dead node from a slow line. So an edge keeps its connection while
// it dials the other nodes. It moves only if one of them answers and its own node still does not.
// It does this only while messages wait, so an idle link sends no more than with a single hub.

// Failover measures a node's silence in timer ticks rather than elapsed time, so that an edge that
// was itself stalled does not conclude that its node is dead.
const (
	failoverTicks = 50 // ticks per Timing.Idle: 200 ms each by default
	pingTicks     = 3  // ticks of silence after which the edge pings the node, unless it already expects a packet
	suspectTicks  = 4  // ticks that a packet may be overdue before other nodes are dialed
	spreadTicks   = 3  // ticks over which those attempts are spread
)

// falseAlarms remembers the times when the node was suspected to be dead but then answered. That
// limits the handshakes wasted on a connection that often pauses, such as a radio that sleeps
// between transmissions. Only the current session uses it.
type falseAlarms struct {
	budget *rate.Limiter
	pause  int // duration of the last false alarm, in ticks
}

func newFalseAlarms() falseAlarms {
	return falseAlarms{budget: rate.NewLimiter(rate.Every(12*time.Hour), 3)}
}

func (f *falseAlarms) add(ticks int) {
	f.budget.Allow()
	f.pause = ticks
}

// patience returns for how many ticks a packet may be overdue before other nodes are dialed.
func (f *falseAlarms) patience() int {
	if f.budget.Tokens() >= 1 {
		return suspectTicks
	}
	return max(suspectTicks, 2*f.pause)
}

// failover monitors the connected hub node while messages wait to be acknowledged. If another node
// has to take over, it sets s.successor and returns an error.
func (s *uplink) failover() error {
	for ready := s.Ready(); ready != nil || s.clustered(); {
		for s.Context().Err() == nil && s.clustered() && s.Waiting() {
			if d := s.probe(); d != nil {
				s.handOver(d)
				return fmt.Errorf("%s does not answer; going on at %s", s.d.t.url, d.t.url)
			}
		}
		select {
		case <-s.Context().Done():
			return nil
		case <-ready:
			ready = nil
		case <-s.Written():
		}
	}
	return nil
}

// probe returns nil as soon as the connected node sends a packet. If the node stays silent, it
// returns a connection to another node.
func (s *uplink) probe() *dialed {
	step := s.e.conf.Timing.Idle / failoverTicks
	tick := time.NewTicker(step)
	defer tick.Stop()
	stats, ticks := s.Conn().Stats(), 0
	roundTrip, jitter := int(stats.RTT/step), int(4*stats.RTTDeviation/step)
	// silent waits n ticks, or until done. It reports whether the node has sent nothing.
	silent := func(n int, done func() bool) bool {
		for ; n > 0 && (done == nil || !done()); n-- {
			select {
			case <-s.Context().Done():
				return false
			case <-tick.C:
			}
			ticks++
			if s.Arrivals() != stats.Arrivals {
				return false
			}
		}
		return true
	}
	due := func() bool { return s.Unanswered(stats.Arrivals) }
	if !silent(pingTicks, due) || !due() && !s.Waiting() {
		return nil
	}
	if !due() {
		s.Ping()
	}
	if !silent(s.e.alarms.patience()+roundTrip+jitter, nil) {
		return nil
	}
	found, stop := s.e.dialOthers(s.Context(), s.d.t, spreadTicks*step)
	defer stop()
	if silent(failoverTicks, func() bool { return len(found) > 0 }) && len(found) > 0 {
		s.Ping() // ping once more, because the network may have recovered just now
		if silent(2+roundTrip, nil) {
			return <-found
		}
	}
	if s.Context().Err() == nil {
		s.e.alarms.add(ticks)
	}
	return nil
}

// dialOthers makes one attempt to each of the hub's URLs, as dialAny does. It skips other URLs that
// are in back-off after a refusal. The current URL comes last; it is included because its host name
// may resolve to several nodes.
func (e *Edge) dialOthers(ctx context.Context, current *target, spread time.Duration) (found <-chan *dialed, stop func()) {
	backsOff := func(t *target) bool { return t != current && t.backoff > 0 && time.Until(t.next) > 0 }
	targets := slices.DeleteFunc(e.rotation(current), backsOff)
	return e.dialAny(ctx, targets, spread)
}

// dialAny makes one attempt to each target until one succeeds. The returned function stop closes
// any connection that the caller has not received from found.
func (e *Edge) dialAny(ctx context.Context, targets []*target, spread time.Duration) (found <-chan *dialed, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	conns := make(chan *dialed, 1)
	var wg sync.WaitGroup
	for i, t := range targets {
		wg.Go(func() {
			if !retry.Sleep(ctx, spread*time.Duration(i)/time.Duration(len(targets))) {
				return
			}
			e.try(ctx, t, e.single(), func(d *dialed, err error) {
				if err != nil {
					return
				}
				select {
				case conns <- d:
					cancel()
				default:
					d.discard()
				}
			})
		})
	}
	return conns, func() {
		cancel()
		wg.Wait()
		for len(conns) > 0 {
			(<-conns).discard()
		}
	}
}

// rotation returns all targets in the order in which to try them. The target whose connection was
// lost comes at the end. The others are in random order, so that the lost node's edges spread over
// the remaining nodes.
func (e *Edge) rotation(lost *target) []*target {
	all := e.allTargets()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if i := slices.Index(all, lost); i >= 0 {
		all = append(slices.Delete(all, i, i+1), lost)
	}
	return all
}
