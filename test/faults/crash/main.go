//go:build linux

// Crash kills the edge with SIGKILL again and again under load. One publisher waits for each
// acknowledgement, others have many publishes in flight, and side streams are created, filled,
// purged and deleted. Every third time it also kills the edge once or twice during its start.
//
// After each restart every acknowledged message must be stored exactly once, unchanged, under its
// acknowledged sequence. The side streams must be as the last acknowledged request left them.
//
// The edge is built with small budgets, so it constantly checkpoints and creates and recycles log
// segments.
//
//	go run ./test/faults/crash -kills 1000
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

type options struct{ kills, acks, window int }

func main() { rig.Main("crash", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("crash")
	c.IntVar(&o.kills, "kills", 20, "how often the edge is killed")
	c.IntVar(&o.acks, "acks", 300, "acknowledged publishes before each kill, at least")
	c.IntVar(&o.window, "window", 256, "publishes in flight of each asynchronous publisher")
	if err := c.Parse(args); err != nil {
		return err
	}
	c.Tags = []string{"small_budgets"}
	c.Timeout = time.Minute + time.Duration(o.kills)*20*time.Second
	return c.Work(ctx, func(ctx context.Context, dir string, programs rig.Programs) error {
		site := &rig.Site{Dir: dir, Programs: programs}
		if err := site.Prepare(); err != nil {
			return err
		}
		defer site.Close()
		return killAll(ctx, o, site)
	})
}

// round is the number of kills after which the rig switches to a new stream. That limits the length
// of the list of publishes, all of which are checked after each kill.
const round = 25

// minAcked is the number of publishes that must be acknowledged before each kill.
const minAcked = 100

func killAll(ctx context.Context, o options, site *rig.Site) error {
	if err := site.StartEdge(); err != nil {
		return err
	}
	begin := time.Now()
	rows, beside := &rig.Endless{Seed: 1}, newBeside()
	acknowledged, found, starts := 0, 0, 0
	for kill := 1; kill <= o.kills; {
		r := &roundOf{stream: fmt.Sprintf("CRASH%d", kill), ledger: rig.NewLedger(), beside: beside}
		if err := site.CreateStream(ctx, r.stream, r.stream+".>"); err != nil {
			return err
		}
		for i, window := range []int{1, o.window, o.window, o.window} {
			r.crew.Loads = append(r.crew.Loads, &rig.Load{
				URL: site.EdgeURL(), Prefix: fmt.Sprintf("%s.%d.", r.stream, i), Publisher: i, Window: window, Ledger: r.ledger, Rows: rows,
			})
		}
		last := min(kill+round-1, o.kills)
		for ; kill <= last; kill++ {
			if err := r.kill(ctx, o, site, kill, kill == last); err != nil {
				return fmt.Errorf("kill %d: %w", kill, err)
			}
		}
		acknowledged += r.acknowledged
		found += r.found
		starts += r.starts
		if err := deleteStream(ctx, site.EdgeURL(), r.stream); err != nil {
			return err
		}
	}
	if err := site.Edge.Stop(rig.StopTimeout); err != nil {
		return err
	}
	fmt.Printf("crash: %d kills, %d of them while it was starting, in %v; %d requests to other streams; acknowledged %d, found %d, missing 0, duplicated 0\n",
		o.kills+starts, starts, time.Since(begin).Round(time.Second), beside.done, acknowledged, found)
	return nil
}

// roundOf holds the state of one round, which is a series of kills that use the same stream.
type roundOf struct {
	stream string
	ledger *rig.Ledger
	crew   rig.Crew
	held   rig.Copy
	beside *beside

	acknowledged, found, starts int
}

func (r *roundOf) kill(ctx context.Context, o options, site *rig.Site, n int, last bool) error {
	before, _ := r.ledger.Acknowledged()
	stop := r.crew.Go(ctx)
	stopBeside := r.beside.shake(ctx, site.EdgeURL())
	err := r.ledger.WaitAcknowledged(ctx, before+o.acks)
	if err == nil { // kill at a random point during the writes
		time.Sleep(time.Duration(rand.IntN(30_000)) * time.Microsecond)
	}
	site.Edge.Kill()
	if err := errors.Join(err, stop(), stopBeside()); err != nil {
		return fmt.Errorf("%w; the edge's log ends with:\n%s", err, site.Edge.Log(2000))
	}
	if acked, _ := r.ledger.Acknowledged(); acked-before < minAcked {
		return fmt.Errorf("only %d publishes were acknowledged before it, want %d", acked-before, minAcked)
	}
	if n%3 == 0 {
		for range 1 + rand.IntN(2) {
			p, err := rig.Start("edge", filepath.Join(site.Dir, "edge.log"), site.Programs.Edge, "-c", filepath.Join(site.Dir, "edge.conf"))
			if err != nil {
				return err
			}
			// Kill the edge during its start, which takes some 50 to 300 ms.
			select {
			case <-p.Done():
				return fmt.Errorf("the edge ended by itself with status %d while it was starting; its log ends with:\n%s", p.ExitCode(), p.Log(2000))
			case <-time.After(time.Duration(rand.IntN(150_000)) * time.Microsecond):
			}
			p.Kill()
			r.starts++
		}
	}
	again := time.Now()
	if err := site.StartEdge(); err != nil {
		return err
	}
	ready := time.Since(again)
	if err := r.held.Update(ctx, site.EdgeURL(), r.stream, last); err != nil {
		return err
	}
	v := r.ledger.Check(fmt.Sprintf("kill %d", n), r.held.Held)
	if !v.OK() || n%10 == 0 || o.kills < 50 {
		fmt.Printf("kill %d: %d unacknowledged publishes so far; serving again after %v\n%v\n",
			n, r.ledger.Sent()-v.Acknowledged, ready.Round(time.Millisecond), v)
	}
	if !v.OK() {
		return errors.New("acknowledged messages were not kept as they were")
	}
	r.acknowledged, r.found = v.Acknowledged, v.Found
	return r.beside.check(ctx, site.EdgeURL())
}
