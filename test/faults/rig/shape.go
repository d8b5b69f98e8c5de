//go:build linux

package rig

import (
	"math"
	"math/rand/v2"
	"time"
)

// Shape describes both directions of a line. With the zero Shape the kernel joins the ends directly, which
// is as fast as loopback.
type Shape struct {
	Rate int           // bits per second, counted on IP packets
	RTT  time.Duration // round-trip time of an empty line
	// Queue is the longest wait for the line. A packet that would wait longer is dropped.
	Queue  time.Duration
	Router Router
	// Jitter is the range within which each direction's delay varies. Packets keep their order.
	Jitter time.Duration
	// Loss is the share of packets that are lost at random, after they have used the line. Burst is the
	// mean number that are lost in a row; with 0 the losses are independent.
	Loss, Burst float64
}

// Router says how a line treats packets that come too fast.
type Router uint8

// Kinds of router.
const (
	DropTail Router = iota // it queues them while there is room
	CoDel                  // it also drops more and more while they wait for over 5 ms (RFC 8289)
	Policer                // it passes a burst of Shape.Queue at once, and drops the rest
)

const ms = time.Millisecond

// NamedShape is a kind of line.
type NamedShape struct {
	Name string
	Shape
}

// LossyLines are lines of shops and factories that lose packets at random.
var LossyLines = []NamedShape{
	{"dsl", Shape{Rate: 5e6, RTT: 30 * ms, Jitter: 2 * ms, Queue: 250 * ms, Loss: 0.001}},
	{"lte", LTE},
	{"poor", Shape{Rate: 2e6, RTT: 120 * ms, Jitter: 20 * ms, Queue: 500 * ms, Loss: 0.03}},
	{"starlink", Shape{Rate: 10e6, RTT: 50 * ms, Jitter: 10 * ms, Queue: 200 * ms, Loss: 0.015, Burst: 4}},
	{"geo", Shape{Rate: 3e6, RTT: 600 * ms, Jitter: 10 * ms, Queue: 600 * ms, Loss: 0.01}},
	{"far", Shape{Rate: 20e6, RTT: 200 * ms, Jitter: 2 * ms, Queue: 200 * ms, Loss: 0.003}},
}

// LTE is one of the LossyLines.
var LTE = Shape{Rate: 10e6, RTT: 60 * ms, Jitter: 10 * ms, Queue: 500 * ms, Loss: 0.005}

// CongestedLines lose packets only when they are full, but before the round trip grows much.
var CongestedLines = []NamedShape{
	{"shallow", Shape{Rate: 5e6, RTT: 60 * ms, Jitter: 2 * ms, Queue: 20 * ms}},
	{"codel", Shape{Rate: 5e6, RTT: 60 * ms, Jitter: 2 * ms, Queue: time.Second, Router: CoDel}},
	{"policer", Shape{Rate: 5e6, RTT: 60 * ms, Jitter: 2 * ms, Queue: 100 * ms, Router: Policer}},
}

// Share returns the percentage of the line that bytes have taken in the time d.
func (s *Shape) Share(bytes int64, d time.Duration) float64 {
	return 100 * float64(bytes) * 8 / d.Seconds() / float64(s.Rate)
}

// bottleneck is one direction of a shaped line. It does no I/O.
type bottleneck struct {
	Shape
	free   time.Time // when the line has sent all earlier packets
	codel  codel
	losing bool // the previous packet was lost at random

	delay    time.Duration // the part of the delay that jitter adds
	jittered time.Time
}

// pass takes a packet of n bytes. It returns when that arrives, or false if it does not.
func (b *bottleneck) pass(now time.Time, n int) (due time.Time, arrives bool) {
	wait := max(b.free.Sub(now), 0)
	if wait > b.Queue || b.Router == CoDel && b.codel.drops(now.Add(wait), wait) {
		return due, false
	}
	b.free = now.Add(wait)
	if b.Rate > 0 {
		b.free = b.free.Add(time.Duration(n) * 8 * time.Second / time.Duration(b.Rate))
	}
	left := b.free
	if b.Router == Policer {
		left = now
	}
	if now.Sub(b.jittered) > 50*ms {
		b.jittered, b.delay = now, rand.N(b.Jitter+1)-b.Jitter/2
	}
	return left.Add(b.RTT/2 + b.delay), !b.loses()
}

// loses decides whether the next packet is lost at random.
func (b *bottleneck) loses() bool {
	chance := b.Loss
	if b.Burst > 0 && b.losing {
		chance = 1 - 1/b.Burst
	} else if b.Burst > 0 {
		chance = b.Loss / b.Burst / (1 - b.Loss)
	}
	b.losing = rand.Float64() < chance
	return b.losing
}

// codel is the state of the router CoDel.
type codel struct {
	above    time.Time // since then all packets have waited too long; zero if the latest has not
	dropping bool
	next     time.Time // the next drop
	count    int       // the drops that set their pace
}

// drops decides about a packet that reaches the head of the queue at the given time, after the wait.
func (c *codel) drops(at time.Time, wait time.Duration) bool {
	const target, interval = 5 * ms, 100 * ms
	switch {
	case wait < target:
		c.above, c.dropping = time.Time{}, false
		return false
	case c.above.IsZero():
		c.above = at
		return false
	case at.Sub(c.above) < interval, c.dropping && at.Before(c.next):
		return false
	case c.dropping:
		c.count++
	case at.Sub(c.next) < 16*interval: // the congestion has only paused
		c.count = max(c.count-2, 1)
	default:
		c.count = 1
	}
	c.dropping, c.next = true, at.Add(time.Duration(float64(interval)/math.Sqrt(float64(c.count))))
	return true
}
