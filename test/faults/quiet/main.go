//go:build linux

// Quiet measures what an edge costs while little happens: on a radio contract, on an SD
// card, in the memory of its hub. Hub and edge run as processes of their own.
//
// Cases:
//
//	fleet     a request to each of 400 invited edges reaches only its own, a broadcast reaches
//	          each once, and how soon a changed plan works at all; takes 3 GB of disk
//	idle      bytes a month of a link on which nothing happens, over IPv4 and IPv6; it has live
//	          entries and 100 subscriptions on each side
//	messages  bytes on the link for a message of 90 B, one a second
//	linger    the same if messages may wait for others
//	memory    what an idle edge with one export takes in the hub's memory
//	behind    the hub's processor time if 2,000 edges are behind, and more every few seconds
//	return    how soon all edges are back after the hub restarts; its processor time and memory,
//	          the size of the fleet's state, and how long `hub edges` takes
//	outage    how soon they are back if the hub was away until all of them were dialling
//	disk      bytes that the edge writes to disk for a message, with a hub and without
//	card      bytes that get to the device if it syncs once for sixty messages; needs root,
//	          mkfs.ext4 and a loop device
//
// Each figure is printed beside its limit; one beyond it is a failure.
//
//	go run ./test/faults/quiet
//	go run ./test/faults/quiet -short
//	go run ./test/faults/quiet -cases return -edges 2000
//	go run ./test/faults/quiet -cases fleet
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	cases   []string
	count   int // number of messages
	edges   int
	invited int // number of edges in the case "fleet"
	pings   int
	short   bool
	sample  time.Duration // duration of an idle hub's measurement
}

// measured lists the cases in order.
var measured = []struct {
	name string
	run  func(options, context.Context, *rig.Site) error
}{
	{"fleet", options.fleet},
	{"idle", options.idle},
	{"messages", options.messages},
	{"linger", options.linger},
	{"memory", options.memory},
	{"behind", options.behind},
	{"return", options.comeBack},
	{"outage", options.outage},
	{"disk", options.disk},
	{"card", options.card},
}

func main() { rig.Main("quiet", run) }

func run(ctx context.Context, args []string) error {
	var o options
	var names []string
	for _, c := range measured {
		names = append(names, c.name)
	}
	cmd := rig.NewCommand("quiet")
	cmd.NeedsHub, cmd.Timeout = true, 10*time.Minute
	cmd.Choice(&o.cases, "cases", names, "which cases to run")
	edges := cmd.Int("edges", 0, "how many edges there are in the cases that have many (default 500, in fleet 400; 200 and 16 in the short form)")
	cmd.BoolVar(&o.short, "short", false, "short form: fewer messages, pings and edges")
	if err := cmd.Parse(args); err != nil {
		return err
	}
	o.count, o.edges, o.invited, o.pings, o.sample = 60, 500, 400, 4, 30*time.Second
	if o.short {
		o.count, o.edges, o.invited, o.pings, o.sample = 10, 200, 16, 1, 2*time.Second
	}
	if *edges > 0 {
		o.edges, o.invited = *edges, *edges
	}
	cmd.Mounts = slices.Contains(o.cases, "card")
	return cmd.Work(ctx, o.measure)
}

// measure runs the cases. They mostly wait, so they run at the same time. Only "fleet" runs alone:
// its stores keep the disk busy.
func (o options) measure(ctx context.Context, dir string, p rig.Programs) error {
	var wg sync.WaitGroup
	errs := make([]error, len(measured))
	for i, c := range measured {
		if !slices.Contains(o.cases, c.name) {
			continue
		}
		wg.Go(func() {
			s := &rig.Site{Dir: filepath.Join(dir, c.name), Programs: p, Exports: []rig.Export{{Stream: stream, To: hubStream}}}
			err := os.MkdirAll(s.Dir, 0o755)
			if err == nil {
				err = c.run(o, ctx, s)
			}
			s.Close()
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.name, err)
			}
		})
		if c.name == "fleet" {
			wg.Wait()
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// limit prints a figure with its limit, and returns an error if it exceeds that.
func limit(what string, got, most float64, unit string) error {
	fmt.Printf("  %-58s %8.1f %s, at most %g\n", what, got, unit, most)
	if got > most {
		return fmt.Errorf("%s: %.1f %s, the limit is %g", what, got, unit, most)
	}
	return nil
}
