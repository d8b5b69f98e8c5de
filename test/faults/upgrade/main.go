//go:build linux

// Upgrade does what a fleet does with the predecessor of this checkout. It runs that release's programs, fills
// their stores, and replaces them one at a time. After each step no acknowledged message may be missing,
// duplicated or changed at either end. Streams, consumers and buckets must be unchanged.
//
//	hub first              the programs are stopped cleanly; the hub's store then becomes a node of a cluster
//	edge first and killed  the same in the other order, and with kills
//	cluster                three nodes are upgraded one by one, while an old edge exports to them
//	site                   the predecessor runs above and below a site; this case starts PostgreSQL
//	commands               each release's command line manages the other's hub
//	restores               each end is restored beside the other release, or from a backup of the predecessor
//	trial                  a hub sends this checkout to an old edge; see trial.go
//
// Stores of earlier releases are the job of package frozen.
//
//	go run ./test/faults/upgrade
//	go run ./test/faults/upgrade -cases 'hub first' -rows 300
package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

const (
	exported = "READINGS" // the stream's name at the edge
	arrived  = "PLANT"    // the stream's name at the hub
	shopName = "store-1"  // of an edge that joins
)

// setup is what a case runs with.
type setup struct {
	rows     int
	linking  time.Duration
	old, now rig.Programs
	dir      string
}

// testCase is one choice of -cases.
type testCase struct {
	name string
	run  func(context.Context, setup) error
}

var cases = []testCase{
	{"hub first", way{first: "hub", second: "edge"}.run},
	{"edge first and killed", way{first: "edge", second: "hub", killed: true}.run},
	{"cluster", runFilledCluster},
	{"site", runSite},
	{"commands", runCommands},
	{"restores", runRestores},
	{"trial", runTrials},
}

func main() { rig.Main("upgrade", run) }

func run(ctx context.Context, args []string) error {
	var s setup
	var names, chosen []string
	for _, tc := range cases {
		names = append(names, tc.name)
	}
	c := rig.NewCommand("upgrade")
	c.IntVar(&s.rows, "rows", 2000, "publishes acknowledged in each step, at least")
	c.StringVar(&s.old.Edge, "old-edge", "", "the predecessor's edge (default: built from the history)")
	c.StringVar(&s.old.Hub, "old-hub", "", "the predecessor's hub (default: built from the history)")
	c.Choice(&chosen, "cases", names, "which cases to run")
	c.DurationVar(&s.linking, "linking", time.Minute, "how long the hub may take to get everything")
	cost := c.Bool("cost", false, "run no case, and compare processor times instead; needs an idle machine")
	if err := c.Parse(args); err != nil {
		return err
	}
	if s.rows < 100 {
		return errors.New("-rows must be at least 100")
	}
	c.NeedsHub, c.Timeout = true, 30*time.Minute
	return c.Work(ctx, func(ctx context.Context, dir string, now rig.Programs) (err error) {
		s.now = now
		for name, path := range map[string]*string{"edge": &s.old.Edge, "hub": &s.old.Hub} {
			if *path == "" && err == nil {
				*path, err = rig.BuildPredecessor(ctx, dir, name)
			}
		}
		if err := errors.Join(err, os.Chmod(dir, 0o755)); err != nil { // a trial runs as another user
			return err
		}
		if *cost {
			s.dir = dir
			return runCost(ctx, s)
		}
		return rig.Cases("upgrade", chosen, func(name string) error {
			s.dir = filepath.Join(dir, strings.ReplaceAll(name, " ", "-"))
			if err := os.Mkdir(s.dir, 0o755); err != nil {
				return err
			}
			return cases[slices.Index(names, name)].run(ctx, s)
		})
	})
}
