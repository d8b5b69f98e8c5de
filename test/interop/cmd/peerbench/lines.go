package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"

	"golang.org/x/sync/semaphore"

	"petiole/test/faults/rig"
)

// The cases here send a backlog over lines that lose packets. They need root. The system's congestion
// control is cubic, and in the cases with the suffix -bbr it is BBR for nats-server.

const prefixLine = "line-"

// crossing is one server's backlog on one line. Cases that have the same crossing share its measurement.
type crossing struct {
	peer      string
	control   string // the system's congestion control
	shape     rig.Shape
	sales     bool // instead of pictures
	down      bool
	neighbour bool
}

func lineBenches() (all []benchCase) {
	add := func(name string, c crossing) {
		for _, way := range []string{"-up", "-down"} {
			c.down, c.control = way == "-down", "cubic"
			own, cubic, bbr := c, c, c
			own.peer, cubic.peer, bbr.peer, bbr.control = peerPetiole, peerNATS, peerNATS, "bbr"
			all = append(all,
				benchCase{name: prefixLine + name + way, crossings: []crossing{own, cubic}},
				benchCase{name: prefixLine + name + way + "-bbr", crossings: []crossing{own, bbr}})
		}
	}
	for _, l := range rig.LossyLines {
		add(l.Name+"-pictures", crossing{shape: l.Shape})
		add(l.Name+"-sales", crossing{shape: l.Shape, sales: true})
	}
	for _, l := range slices.Concat(rig.LossyLines, rig.CongestedLines) {
		add(l.Name+"-neighbour", crossing{shape: l.Shape, neighbour: true})
	}
	return all
}

// measureLines runs the crossings of the chosen cases, several at a time, because they mostly wait for their lines.
func (r *report) measureLines(ctx context.Context, o *options, binaries map[string]string, work string) {
	const together = 10 // crossings of pictures; one of sales counts as half of them
	type result struct {
		metrics []metric
		err     error
	}
	chosen := slices.DeleteFunc(lineBenches(), func(c benchCase) bool { return !o.run.MatchString(c.name) })
	results, places := map[crossing]*result{}, semaphore.NewWeighted(together)
	var wg sync.WaitGroup
	for _, c := range chosen {
		for _, one := range c.crossings {
			if results[one] != nil || !slices.Contains(o.peers, one.peer) {
				continue
			}
			res, weight := &result{}, int64(1)
			if one.sales {
				weight = together / 2
			}
			results[one] = res
			if res.err = places.Acquire(ctx, weight); res.err != nil {
				continue
			}
			wg.Go(func() {
				defer places.Release(weight)
				res.metrics, res.err = one.run(ctx, binaries[one.peer], work, o)
				fmt.Fprintf(os.Stderr, "%s %s: %s\n", c.name, one.peer, summary(res.metrics))
			})
		}
	}
	wg.Wait()
	for _, c := range chosen {
		for _, one := range c.crossings {
			if res := results[one]; res != nil && res.err != nil {
				r.Failures = append(r.Failures, fmt.Sprintf("%s on %s: %v", c.name, one.peer, res.err))
			} else if res != nil {
				r.Samples = append(r.Samples, sample{c.name, one.peer, res.metrics})
			}
		}
	}
}
