package main

import "time"

// repetitions is how often a sequence of steps is run again after the servers differed on it.
const repetitions = 3

// pace says how much time the servers get.
type pace struct {
	patience time.Duration // how long to wait for both servers to reach the same state
	rest     time.Duration // how long the consumers' state must stay unchanged before the next step runs
	stretch  int           // factor by which the expiry of short pull requests is multiplied
}

var (
	// brisk is the fast pace used to search for differences.
	brisk = pace{patience: time.Second, stretch: 1}
	// careful is the slow pace used to confirm a difference. It leaves a busy machine enough time.
	careful = pace{patience: 5 * time.Second, rest: 50 * time.Millisecond, stretch: 10}
)

// sighting records the value that one part of a server's state had after one step.
type sighting struct {
	step       int
	part, text string
}

// confirm repeats a sequence of steps slowly, several times. It returns a difference between the
// servers that timing does not explain, or nil. One repetition with such a difference is enough, so
// a race in the edge is reported too.
func (p *pair) confirm(steps []step) (*difference, error) {
	defer func(was pace) { p.pace, p.oracle = was, nil }(p.pace)
	p.pace, p.oracle = careful, map[sighting]bool{}
	var found []*difference
	for range repetitions {
		d, err := p.run(steps)
		if err != nil {
			return nil, err
		}
		if d != nil {
			found = append(found, d)
		}
	}
	return unexplained(found, p.oracle), nil
}

// unexplained returns the first difference in found that timing does not explain. That means that
// no step overlapped a server's timer, and that the edge's value is not in oracle, the set of
// values that nats-server showed in any repetition.
func unexplained(found []*difference, oracle map[sighting]bool) *difference {
	for _, d := range found {
		if !d.raced && !oracle[sighting{d.step, d.part, d.edge}] {
			return d
		}
	}
	return nil
}

// witness records in p.oracle the state that nats-server showed after a step. It does nothing
// unless the method confirm is running.
func (p *pair) witness(step int, v view) {
	if p.oracle == nil {
		return
	}
	for part, text := range v {
		p.oracle[sighting{step, part, text}] = true
	}
}
