package link

import (
	"fmt"
	"time"

	"petiole/sync/frame"
)

// An idle link costs a packet and its acknowledgement every DefaultPing, which QUIC sends
// on its own. Whether the hub is still there shows in any packet of it, so that nothing is
// asked as long as some come.

// watchTicks is in how many steps the time without an answer is measured.
const watchTicks = 10

// probeTicks is when an unanswered ping of QUIC is followed by a large one: late enough for a
// radio to wake up, and early enough for an idle edge to be back within 30 s of a hub's crash.
const probeTicks = 3

// olderPing is how often a hub is pinged that ends connections after 5 s of silence. A
// restarted one answers with a reset, which QUIC's own pings are too small for.
const olderPing = 2 * time.Second

// silence counts for how many ticks a hub has owed an answer. A process that was stopped,
// or starved, has missed ticks and not answers.
type silence struct {
	packets uint64 // received so far
	quiet   int    // ticks without a packet
	owed    int    // ticks without a packet, while something was to be answered
}

// tick takes the number of packets received and whether an answer is due.
func (s *silence) tick(packets uint64, due bool) {
	if packets != s.packets {
		*s = silence{packets: packets}
	}
	s.quiet++
	if due || s.owed > 0 {
		s.owed++
	}
}

// wrote notes that something is written now that the hub has to answer.
func (s *session) wrote() {
	s.asked.Store(s.received() + 1)
	select {
	case s.written <- struct{}{}:
	default:
	}
}

// ping asks the hub for a sign of life.
func (s *session) ping() {
	n := s.pings.Add(1)
	s.out.add(func(b []byte) []byte { return frame.AppendPing(b, n) })
}

// received returns how many packets have come from the hub.
func (s *session) received() uint64 { return s.d.conn.ConnectionStats().PacketsReceived }

// watch looks after the hub until the session ends. It sends pings when an answer is due,
// large enough for a restarted hub to answer with a reset: soon if not one packet has come
// since something was written, otherwise after probeTicks and half of the time that ends the link.
func (s *session) watch() {
	t := &s.e.conf.Timing
	step := t.Idle / watchTicks
	tick := time.NewTicker(step)
	defer tick.Stop()
	welcome := time.NewTimer(helloTimeout)
	defer welcome.Stop()
	var (
		sil   silence
		older <-chan time.Time
		ready = s.ready
	)
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ready:
			ready = nil
			welcome.Stop()
			if s.welcome.Features&frame.FeatureQuiet == 0 {
				every := time.NewTicker(min(olderPing, t.Ping))
				defer every.Stop()
				older = every.C
			}
		case <-welcome.C:
			s.cancel(&frame.Error{Code: frame.CodeTimeout, Text: "the hub did not answer the hello"})
		case <-older:
			s.ping()
		case <-tick.C:
			packets := s.received()
			unanswered := s.asked.Load() > packets
			sil.tick(packets, unanswered || s.waits() || packets == sil.packets && time.Duration(sil.quiet)*step > t.Ping)
			switch {
			case sil.owed > watchTicks:
				s.cancel(fmt.Errorf("nothing heard from %s for %v: the network or the hub is down", s.d.t.url, t.Idle))
				return
			case sil.owed == probeTicks, sil.owed == watchTicks/2, unanswered && sil.owed > 1:
				s.ping()
			}
		}
	}
}

// waits reports whether the hub owes an export more than a packet: the answer to its
// offer, or the acknowledgement of what was sent.
func (s *session) waits() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runs {
		if r.waits() {
			return true
		}
	}
	return false
}

func (r *run) waits() bool {
	x := r.x
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.win == nil {
		return true
	}
	_, batches := x.win.InFlight()
	return batches > 0
}
