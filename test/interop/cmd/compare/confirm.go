package main

import "time"

// repetitions is how often a history that differed is run again.
const repetitions = 3

// pace says how much time the servers get.
type pace struct {
	patience time.Duration // time for both servers to reach the same state
	rest     time.Duration // time that consumers must stay unchanged before the next step
	stretch  int           // factor for the expiry of short pull requests
}

var (
	// brisk finds candidates quickly.
	brisk = pace{patience: time.Second, stretch: 1}
	// careful leaves a busy machine enough time.
	careful = pace{patience: 5 * time.Second, rest: 50 * time.Millisecond, stretch: 10}
)

// sighting is what a server showed in one part after one step.
type sighting struct {
	step       int
	part, text string
}

// confirm repeats a history at the careful pace and returns a difference that timing
// does not explain, or nil. One such run is enough, so a race in the edge counts.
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

// witness notes what nats-server showed after a step, while confirm runs.
func (p *pair) witness(step int, v view) {
	if p.oracle == nil {
		return
	}
	for part, text := range v {
		p.oracle[sighting{step, part, text}] = true
	}
}
