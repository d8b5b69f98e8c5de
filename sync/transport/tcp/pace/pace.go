// Package pace decides how a socket with the congestion control BBR sends on a line that loses packets.
// It does no I/O.
//
// BBR ignores lost packets. That fills a line whose losses are random. Where they come from congestion, it
// takes the line from all other users, so the socket must give BBR up (cause.go). On a long line, BBR's
// start overfills the queue (brake.go).
package pace

import (
	"math"
	"time"

	"petiole/sync/transport"
)

const (
	// Every is the least time between two samples.
	Every = 10 * time.Millisecond

	// unsentTime is how much of the line's time a socket holds unsent after its first loss.
	unsentTime = 25 * time.Millisecond
	// least is the smallest bound on unsent bytes, and on the bytes of a second.
	least = 3 << 10
	// A socket counts as repairing for this many round trips after a lost packet, and a second more.
	repairRounds = 10
)

// Sample is the state of a socket that is about to send.
type Sample struct {
	transport.Path
	At   time.Time
	Pace int // the bytes per second at which the system sends
}

// rateSince returns the bytes per second that have arrived since an earlier sample.
func (s *Sample) rateSince(before *Sample) int {
	return int(float64(s.Delivered-before.Delivered) / max(s.At.Sub(before.At), Every).Seconds())
}

// idleSince reports whether the socket has had nothing to send between the previous sample and this one.
func (s *Sample) idleSince(previous *Sample) bool {
	return s.At.Sub(previous.At) > time.Second+2*s.RTT
}

// Setting is what the socket has to do. The zero value leaves it to BBR.
type Setting struct {
	Yield   bool          // use a loss-based congestion control
	MaxRate int           // in bytes per second; 0: no bound
	Unsent  int           // hold at most so many unsent bytes; 0: no bound
	Repair  time.Duration // see [transport.Stats.Repair]
}

// Pacer follows one socket. The zero value is ready.
type Pacer struct {
	last     Sample
	repaired time.Time // until then the socket counts as repairing; zero before its first loss
	brake    brake
	cause    causeTest
}

// Observe takes the socket's next sample.
func (p *Pacer) Observe(s Sample) (set Setting) {
	_, lost, _ := s.Since(p.last.Path)
	if s.idleSince(&p.last) {
		p.brake = brake{}
		p.cause.interrupt(&s)
	}
	p.last = s
	if lost > 0 {
		p.repaired = s.At.Add(time.Second + repairRounds*s.MinRTT)
	}
	// The link's window grows by the time of repairs, and the excess must not stand in the socket, ahead of
	// urgent messages. The bound outlasts the losses, because that window shrinks slowly.
	if !p.repaired.IsZero() {
		set.Unsent = max(s.Pace/int(time.Second/unsentTime), least)
	}
	set.MaxRate, set.Yield = p.cause.observe(&s, lost > 0)
	if set.Yield {
		set.MaxRate = math.MaxInt32 // any bound makes the system pace the packets, and bursts would overflow a short queue
	}
	if set.Yield || !s.At.Before(p.repaired) {
		p.brake = brake{}
		return set
	}
	set.Repair = 2 * s.MinRTT
	if limit := p.brake.observe(&s); limit > 0 && (set.MaxRate == 0 || limit < set.MaxRate) {
		set.MaxRate = limit
	}
	return set
}
