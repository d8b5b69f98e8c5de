//go:build linux

// Outage checks what reaches the hub through everything that can go wrong on
// the way: hub and edge run as processes of their own, linked by QUIC over UDP,
// and clients publish rows to the edge, through JetStream on one stream and as
// plain publishes on another.
//
// Variants:
//
//	drain      the hub is killed; the edge is killed in the middle of the stream;
//	           the hub comes back and is killed twice while it is catching up
//	blackhole  the network swallows every datagram for a while during catching up
//	reconnect  the hub is restarted again and again: how long from its listening
//	           to the first replayed message
//	rtt        the same at a round trip of 150 ms, from the hub's first answer on
//
// The hub's streams then have to hold every acknowledged row, and of the plain
// publishes every row that the edge's stream held, exactly once, byte for byte,
// in the edge's order.
//
//	go run ./test/faults/outage
//	go run ./test/faults/outage -variants drain -data DIR
//	go run ./test/faults/outage -short
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	variants  []string
	data      string
	rows      int
	restarts  int
	rttRuns   int
	blackhole time.Duration
}

// leastRows is the minimum number of rows. It makes catching up last long enough to be interrupted
// twice, and keeps the data in flight at a kill (3 windows) a small part of the whole.
const leastRows = 50_000

var allVariants = []string{"drain", "blackhole", "reconnect", "rtt"}

func main() { rig.Main("outage", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("outage")
	c.Choice(&o.variants, "variants", allVariants, "which variants to run")
	short := c.Bool("short", false, "short form: fewer rows and restarts, a shorter black hole, unless given")
	c.StringVar(&o.data, "data", "", "publish every line of the files under this `directory` (default: the rows of testdata)")
	c.IntVar(&o.rows, "rows", 200_000, "publish at least this many rows, repeating the data if need be")
	c.IntVar(&o.restarts, "restarts", 100, "hub restarts of the variant reconnect")
	c.IntVar(&o.rttRuns, "rtt-runs", 10, "hub restarts of the variant rtt")
	c.DurationVar(&o.blackhole, "blackhole", 20*time.Second, "how long the variant blackhole swallows datagrams")
	if err := c.Parse(args); err != nil {
		return err
	}
	c.NeedsHub, c.Timeout = true, 30*time.Minute
	if *short {
		c.Timeout = 4 * time.Minute
		given := map[string]bool{}
		c.Visit(func(f *flag.Flag) { given[f.Name] = true })
		for name, set := range map[string]func(){
			"rows":      func() { o.rows = 60_000 },
			"restarts":  func() { o.restarts = 5 },
			"rtt-runs":  func() { o.rttRuns = 3 },
			"blackhole": func() { o.blackhole = 8 * time.Second },
		} {
			if !given[name] {
				set()
			}
		}
	}
	if o.rows < leastRows || o.restarts < 1 || o.rttRuns < 1 {
		return fmt.Errorf("-rows must be at least %d, -restarts and -rtt-runs at least 1", leastRows)
	}
	return c.Work(ctx, o.all)
}

func (o options) all(ctx context.Context, dir string, programs rig.Programs) error {
	rows, err := o.readRows()
	if err != nil {
		return err
	}
	one := func(v string) error {
		s := &rig.Site{
			Dir: filepath.Join(dir, v), Programs: programs,
			Exports: []rig.Export{{Stream: rowsStream, To: hubRowsStream}, {Stream: plainStream, To: plainStream}},
		}
		if err := os.MkdirAll(s.Dir, 0o755); err != nil {
			return err
		}
		var err error
		switch v {
		case "drain":
			err = o.drain(ctx, s, rows)
		case "blackhole":
			err = o.blackHole(ctx, s, rows)
		case "reconnect":
			err = o.reconnect(ctx, s)
		case "rtt":
			err = o.roundTrips(ctx, s)
		}
		s.Close()
		if err != nil {
			err = errors.Join(err, logs(s))
		}
		return err
	}
	cases := func(names ...string) error {
		return rig.Cases("outage", slices.DeleteFunc(names, func(v string) bool { return !slices.Contains(o.variants, v) }), one)
	}
	// Run these variants apart from the timing measurements, which their load would disturb. The
	// measurements mostly wait, so they run side by side.
	err = cases("drain", "blackhole")
	rtt := make(chan error, 1)
	go func() { rtt <- cases("rtt") }()
	return errors.Join(err, cases("reconnect"), <-rtt)
}

// logs returns the ends of the programs' logs, for a failure report.
func logs(s *rig.Site) error {
	var b strings.Builder
	for _, p := range []*rig.Process{s.Edge, s.Hub} {
		if p != nil {
			fmt.Fprintf(&b, "%s's log ends with:\n%s\n", p.Name(), p.Log(1500))
		}
	}
	return errors.New(b.String())
}

// readRows returns at least o.rows rows.
func (o options) readRows() ([]rig.Row, error) {
	read := rig.Samples
	if o.data != "" {
		read = func() ([]rig.Row, error) { return rig.ReadRows(o.data) }
	}
	rows, err := read()
	if err != nil {
		return nil, err
	}
	all := rig.Repeat(rows, o.rows)
	fmt.Printf("outage: %d rows, published until there are %d\n", len(rows), len(all))
	return all, nil
}
