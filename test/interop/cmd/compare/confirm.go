package main

import "time"

// repetitions is how often a sequence of steps is run again after the servers differed on it.
const repetitions = 3

// pace says how much time the servers get.
type pace struct {
	patience time.Duration // time for both servers to reach the same state
	rest     time.Duration // time that consumers must stay unchanged before the next step
	stretch  int           // factor for the expiry of short pull requests
}

var (
	// brisk is the fast pace used to search for differences.
	brisk = pace{patience: time.Second, stretch: 1}
	// careful is the slow pace used to confirm a difference. It leaves a busy machine enough time.
	careful = pace{patience: 5 * time.Second, rest: 50 * time.Millisecond, stretch: 10}
)

// sighting is the value that a server showed for one part of its state after one step.
type sighting struct {
	step       int
	part, text string
}

// confirm repeats a sequence of steps slowly, and returns a difference that timing does not
// explain, or nil. One run with such a difference is enough, so a race in the edge is reported too.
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

// unexplained returns the first difference in which no step raced a timer and the edge
// showed something that nats-server showed in none of the runs.
func unexplained(found []*difference, oracle map[sighting]bool) *difference {
	for _, d := range found {
		if !d.raced && !oracle[sighting{d.step, d.part, d.edge}] {
			return d
		}
	}
	return nil
}

// witness records the state that nats-server showed after a step. It does so only while confirm
// runs.
func (p *pair) witness(step int, v view) {
	if p.oracle == nil {
		return
	}
	for part, text := range v {
		p.oracle[sighting{step, part, text}] = true
	}
}
