package pace

import "time"

// The lengths of a test's phases, in round trips. BBR forgets the line's rate after ten slow ones.
const (
	fullRounds    = 7
	slowingRounds = 2
	slowRounds    = 4
)

// The values of causeTest.suspicion. With random loss, chance takes it from 0 to congested about once in
// a thousand tests, and from cleared/2 once in ten thousand.
const (
	cleared   = -6
	congested = 9
	mostStep  = 3   // so that a single event, such as a radio's fade, cannot decide
	fading    = 0.2 // with each turn, so that a test ends when the losses do
)

const (
	// The losses before the first test, and between later ones.
	firstRest = 12
	laterRest = 100

	// yieldTime is how long a socket does without BBR.
	yieldTime = 5 * time.Minute
	// packetSize is about the payload of a full packet.
	packetSize = 1400
)

// causeTest finds out whether a socket's losses are random, or come from congestion. A short queue, CoDel
// and a policer all drop packets before the round trip grows, so watching does not tell. But their losses
// end when the socket sends less, and random ones do not.
//
// So the socket takes turns between its full rate and three quarters of that. Each loss that a slow phase
// lacks raises the suspicion of congestion, and each that it has lowers it, until either bound is reached.
// The rests between tests are counted in losses too, so a new congestion is soon tested.
//
// All packets that are lost between two samples count as one loss, because radio lines lose them in bursts.
type causeTest struct {
	phase  phase
	began  Sample    // of the phase
	until  time.Time // its end, unless the test rests
	losses int       // in the phase

	suspicion            float64
	fullSent, fullLosses int // in this test's full phases
	rate                 int // that of the slow phases, in bytes per second
}

type phase uint8

const (
	resting phase = iota
	full
	slowing // the losses from the full phase are still being repaired
	slow
	yielding
)

// begin starts a phase that lasts for a number of round trips.
func (t *causeTest) begin(p phase, s *Sample, rounds int) {
	t.phase, t.began, t.losses = p, *s, 0
	t.until = s.At.Add(time.Duration(rounds) * max(s.RTT, 3*Every))
}

// interrupt ends a test, because the socket has been idle.
func (t *causeTest) interrupt(s *Sample) {
	if t.phase != yielding {
		t.begin(resting, s, 0)
	}
}

// observe takes a sample, and whether packets were lost since the previous one. It returns the limit on the rate, or 0.
func (t *causeTest) observe(s *Sample, lost bool) (maxRate int, yield bool) {
	if lost {
		t.losses++
	}
	if t.phase == resting {
		t.rest(s)
	} else if !s.At.Before(t.until) {
		t.endPhase(s)
	}
	if t.phase == slowing || t.phase == slow {
		return t.rate, false
	}
	return 0, t.phase == yielding
}

// rest begins a test if one is due.
func (t *causeTest) rest(s *Sample) {
	switch {
	case t.losses < firstRest, t.losses < laterRest && t.suspicion <= cleared:
	case t.modest(s):
		t.begin(resting, s, 0)
	default:
		t.suspicion, t.fullSent, t.fullLosses = max(t.suspicion, cleared/2), 0, 0
		t.begin(full, s, fullRounds)
	}
}

// modest reports whether a loss-based sender would have been as fast in this phase. Its mean window is
// √(3/2p) packets if it loses the share p of them (Mathis et al., 1997).
func (t *causeTest) modest(s *Sample) bool {
	sent, _, _ := s.Since(t.began.Path)
	window := float64(s.rateSince(&t.began)) * s.RTT.Seconds() / packetSize
	return window*window*float64(t.losses) <= 1.5*float64(sent)
}

// endPhase takes the result of a phase, and begins the next one.
func (t *causeTest) endPhase(s *Sample) {
	sent, _, _ := s.Since(t.began.Path)
	switch t.phase {
	case full:
		t.fullSent, t.fullLosses = t.fullSent+sent, t.fullLosses+t.losses
		t.rate = max(s.rateSince(&t.began)*3/4, least)
		t.begin(slowing, s, slowingRounds)
	case slowing:
		t.begin(slow, s, slowRounds)
	case slow:
		expected := float64(t.fullLosses) * float64(sent) / float64(max(t.fullSent, 1))
		t.suspicion += min(expected-2*float64(t.losses), mostStep) - fading
		t.conclude(s)
	case resting, yielding:
		t.suspicion = congested / 2
		t.begin(resting, s, 0)
	}
}

// conclude ends the test if the suspicion has reached a bound, and else goes on with it.
func (t *causeTest) conclude(s *Sample) {
	switch {
	case t.suspicion <= cleared:
		t.begin(resting, s, 0)
	case t.suspicion >= congested:
		t.phase, t.until = yielding, s.At.Add(yieldTime)
	default:
		t.begin(full, s, fullRounds)
	}
}
