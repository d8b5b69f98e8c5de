package bridge

import (
	"math"
	"time"
)

const (
	// unitBytes is the size from which a message counts as several, so that one rate obeys a quota of either kind.
	unitBytes = 5000
	// backTo is the part of the proven rate at which the bridge goes on after a refusal.
	backTo = 0.8
	// doubleAfter is when that rate has doubled. It grows slowly at first, and is no limit after three minutes.
	doubleAfter = time.Minute
	// minRate is the least quota. A refusal at a lower rate has had another cause.
	minRate = 5
	// rest is the pause after a refusal. Brokers count by the second.
	rest = time.Second
	// slack is how far the pace makes up for a late timer.
	slack = 20 * time.Millisecond
)

// pace finds the rate that the other broker allows. The zero value sets no limit. It reads no clock.
type pace struct {
	next time.Time // when the next message may leave

	rate float64   // units a second at the time cut; 0: no limit
	cut  time.Time // of the latest refusal that has lowered the rate

	second        time.Time // when the count of taken began
	taken, before float64   // the units that were acknowledged since, and in the second before
}

func units(size int) float64 { return max(1, float64(size)/unitBytes) }

func (p *pace) rateAt(now time.Time) float64 {
	if p.rate == 0 {
		return math.Inf(1)
	}
	t := float64(now.Sub(p.cut)) / float64(doubleAfter)
	return p.rate * math.Exp2(t*t)
}

// send records that a message has left.
func (p *pace) send(now time.Time, size int) {
	if earliest := now.Add(-slack); p.next.Before(earliest) {
		p.next = earliest
	}
	seconds := units(size) / p.rateAt(now)
	p.next = p.next.Add(time.Duration(seconds * float64(time.Second)))
}

// acknowledge records that the broker has taken a message.
func (p *pace) acknowledge(now time.Time, size int) {
	switch age := now.Sub(p.second); {
	case age >= 2*time.Second:
		p.second, p.taken, p.before = now, 0, 0
	case age >= time.Second:
		p.second, p.taken, p.before = now, 0, p.taken
	}
	p.taken += units(size)
}

// refuse rests, and slows down. One overrun brings many refusals, so one of a message from before the last cut does not count.
func (p *pace) refuse(now, sent time.Time) {
	if sent.Before(p.cut) {
		return
	}
	p.next = now.Add(rest)
	proven := max(p.taken, p.before)
	if recent := sent.Sub(p.second) < 2*time.Second; recent && proven >= minRate {
		p.rate, p.cut = backTo*min(proven, p.rateAt(now)), now
	}
}
