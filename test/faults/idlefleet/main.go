//go:build linux

// Command idlefleet measures what an edge costs while little happens: the traffic on a mobile data contract,
// the writes to an SD card, and the memory of its hub. Hub and edge run as separate processes.
//
// Cases:
//
//	fleet     with 400 invited edges: a request reaches only the edge it is for, a broadcast
//	          reaches each once, and how soon a changed plan takes effect; needs 3 GB of disk
//	readers   with 200 edges that import one bucket, at 100 changes a second: the hub's
//	          processor time, and how soon a change is at every edge
//	idle      bytes per month on an idle link, over IPv4 and IPv6; the link has live
//	          entries and 100 subscriptions on each side
//	messages  bytes on the link per message, at one message of 90 B per second
//	linger    the same if messages may wait for others to share a batch
//	memory    the hub's memory for an idle edge with one export
//	behind    the hub's processor time while 2,000 edges report growing backlogs
//	return    how soon all edges reconnect after the hub restarts; the hub's processor time
//	          and memory, the size of the fleet's state, and how long `hub edges` takes
//	outage    how soon all edges reconnect if the hub was down until all were dialling
//	disk      bytes that the edge writes to disk per message, with a hub and without
//	card      bytes that reach the device if the edge syncs once per sixty messages;
//	          needs root, mkfs.ext4 and a loop device
//
// Each figure is printed beside its limit. The run fails if a figure exceeds its limit.
//
//	go run ./test/faults/idlefleet
//	go run ./test/faults/idlefleet -short
//	go run ./test/faults/idlefleet -cases return -edges 2000 -backlog 10
//	go run ./test/faults/idlefleet -cases fleet
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	cases   []string
	count   int // number of messages in the cases "disk" and "card"
	edges   int
	invited int    // number of edges in the case "fleet"
	readers int    // number of edges in the case "readers"
	backlog uint64 // messages of each edge in the case "return", before the restart and again during it
	pings   int
	short   bool
	sample  time.Duration // how long the hub's CPU time is measured

	others *sync.WaitGroup // the running cases except "behind"
}

// measured lists all cases that this program can run.
var measured = []struct {
	name string
	run  func(options, context.Context, *rig.Site) error
}{
	{"fleet", options.fleet},
	{"readers", options.readBucket},
	{"idle", options.idle},
	{"messages", options.messages},
	{"linger", options.linger},
	{"memory", options.memory},
	{"return", options.comeBack},
	{"outage", options.outage},
	{"disk", options.disk},
	{"card", options.card},
	{"behind", options.behind}, // last, because it may wait for the others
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
	edges := cmd.Int("edges", 0, "how many edges there are in the cases that have many (default 500, in fleet 400, in readers 200; 200, 16 and 4 in the short form)")
	cmd.Uint64Var(&o.backlog, "backlog", 0, "in the case return, how many messages each edge sends before the hub's restart, and again after it")
	cmd.BoolVar(&o.short, "short", false, "short form: fewer messages, pings and edges")
	if err := cmd.Parse(args); err != nil {
		return err
	}
	o.count, o.edges, o.invited, o.readers, o.pings, o.sample = 60, 500, 400, 200, 4, 30*time.Second
	if o.short {
		o.count, o.edges, o.invited, o.readers, o.pings, o.sample = 10, 200, 16, 4, 1, 2*time.Second
		// A hub that needs over 25 ms to answer sends one more packet, and QUIC repeats late ones. So these
		// figures need an idle machine. TestBytesOfAReading in test/scenario checks them in simulated time.
		if len(o.cases) == len(names) {
			o.cases = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "messages" || name == "linger" })
		}
	}
	if *edges > 0 {
		o.edges, o.invited, o.readers = *edges, *edges, *edges
	}
	// Real edges do not share a garbage collector. Thousands that do answer late, and the hub repeats packets.
	if o.edges > 1000 {
		debug.SetGCPercent(400)
		debug.SetMemoryLimit(4 << 30)
	}
	cmd.Mounts = slices.Contains(o.cases, "card")
	return cmd.Work(ctx, o.measure)
}

// measure runs the cases. They mostly wait, so they run at the same time. "fleet" and "readers" run alone,
// because their stores keep the disk busy. So does "idle", because QUIC repeats a ping whose answer another case delays.
func (o options) measure(ctx context.Context, dir string, p rig.Programs) error {
	var wg, last sync.WaitGroup
	o.others = &wg
	errs := make([]error, len(measured))
	for i, c := range measured {
		if !slices.Contains(o.cases, c.name) {
			continue
		}
		group := &wg
		if c.name == "behind" {
			group = &last
		}
		group.Go(func() {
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
		if c.name == "fleet" || c.name == "readers" || c.name == "idle" {
			wg.Wait()
		}
	}
	wg.Wait()
	last.Wait()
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
