package session

import (
	"fmt"
	"slices"
	"time"

	"petiole/sync/frame"
)

// An idle link costs a packet and its acknowledgement every DefaultPing, which QUIC sends
// on its own. Whether the hub is still there shows in any packet of it, so that nothing is
// asked as long as some come.

// WatchTicks is in how many steps the time without an answer is measured.
const WatchTicks = 10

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

// Wrote notes that something is written now that the hub has to answer.
func (s *Session) Wrote() {
	if s.side == Hub { // only the edge watches
		return
	}
	s.asked.Store(s.Arrivals() + 1)
	select {
	case s.written <- struct{}{}:
	default:
	}
}

// Written returns a channel that gets a value after Wrote. It has one receiver.
func (s *Session) Written() <-chan struct{} { return s.written }

// Unanswered reports whether something was written while Arrivals returned arrivals, or later.
func (s *Session) Unanswered(arrivals uint64) bool { return s.asked.Load() > arrivals }

// Ping asks the hub for a sign of life.
func (s *Session) Ping() {
	n := s.pings.Add(1)
	s.Send(func(b []byte) []byte { return frame.AppendPing(b, n) })
}

// Arrivals returns how many packets have come from the hub.
func (s *Session) Arrivals() uint64 { return s.conn.Stats().Arrivals }

// Waiting reports whether a service waits for a frame from the hub.
func (s *Session) Waiting() bool {
	return slices.ContainsFunc(s.services, func(v Service) bool { return v.Waiting != nil && v.Waiting() })
}

// Watch looks after the hub until the session ends. It sends pings when an answer is due,
// large enough for a restarted hub to answer with a reset: soon if not one packet has come
// since something was written, otherwise after probeTicks and half of the time that ends the link.
func (s *Session) Watch(url string, idle, ping time.Duration) {
	step := idle / WatchTicks
	tick := time.NewTicker(step)
	defer tick.Stop()
	welcome := time.NewTimer(HelloTimeout)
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
				every := time.NewTicker(min(olderPing, ping))
				defer every.Stop()
				older = every.C
			}
		case <-welcome.C:
			s.cancel(&frame.Error{Code: frame.CodeTimeout, Text: "the hub did not answer the hello"})
		case <-older:
			s.Ping()
		case <-tick.C:
			packets := s.Arrivals()
			unanswered := s.Unanswered(packets)
			sil.tick(packets, unanswered || s.Waiting() || packets == sil.packets && time.Duration(sil.quiet)*step > ping)
			switch {
			case sil.owed > WatchTicks:
				s.cancel(fmt.Errorf("nothing heard from %s for %v: the network or the hub is down", url, idle))
				return
			case sil.owed == probeTicks, sil.owed == WatchTicks/2, unanswered && sil.owed > 1:
				s.Ping()
			}
		}
	}
}
