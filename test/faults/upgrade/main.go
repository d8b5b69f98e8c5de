//go:build linux

// Upgrade runs the released programs, fills their stores, and replaces them one at a time with this
// checkout's: hub first or edge first, stopped or killed. In between, an old program is linked to a
// new one. Then it stops both and starts the released programs on the new stores. Finally the hub's
// store becomes the first node of a cluster.
//
// After each step no acknowledged message may be missing, duplicated or changed at either end.
// Streams, consumers and buckets must be unchanged. The new programs have a live entry, which must
// work between them; with a hub that lacks live subjects, `edge status` must ask for its upgrade.
//
// These cases start from 0.1, or from -from. The cases whose names begin with a version start from that
// release. "0.4 cluster" and "0.5 cluster" upgrade three filled nodes one by one, while an edge exports to them.
// "0.1 restores" to "0.5 restores" restore each end, with that release before, after or beside this checkout.
// "0.2 names" to "0.5 names" keep that edge while its hub stalls, moves, and meets a copy of its key.
// "0.1 deliver" to "0.5 deliver" export from that release's edge to a hub with `deliver`.
//
// The case "plans" starts from the last release without plans. Its edge joins its hub, both are
// upgraded, the edge gets a plan, and both are downgraded and upgraded again. The case "cluster"
// upgrades three nodes of that release one by one: they serve MQTT only when all are new.
//
// "0.2 commands" to "0.5 commands" compare what a script sees of both hubs, and start a fleet file from the old registry.
//
// The case "rules" starts from the last release without rules. It mixes old and new programs around an
// export with a rule, and searches the hub's store for the readings after each step.
//
// "0.3 imports" to "0.5 imports" restore the hub under an imported bucket, with and without `protect`.
//
// The case "compression" starts from the same release. That must refuse a store while it has compressed
// messages, and open it after decompression. A new node beside old ones must be able to go back.
//
// In the case "captures", 0.4 must refuse a store only while an export has except or duplicate_window.
//
// In the case "readings", 0.4 must refuse the state of a rule with "read", and keep it.
//
// The case "regions" upgrades three clusters of 0.4 node by node, while an edge of 0.4 uses another cluster's streams.
//
// The case "periods" asks `hub reconcile` about edges of 0.2 to 0.5, while hub and edges are upgraded, go back and return.
//
// In the case "chain", 0.5 must refuse an edge's store only while batches with xxHash are unacknowledged.
// "0.1 chain" to "0.5 chain" go back to that release once all are acknowledged.
//
// "0.4 sites" and "0.5 sites" put that release above and below a site. In "hub joins" and "cluster joins", a hub of 0.5
// is upgraded and becomes a site. The releases must refuse the stores of format 9. These cases start PostgreSQL.
//
// The first two releases must refuse a store with a stream of MQTT, of schedules or of counters, and open it
// once those are deleted.
//
// With -trial it runs the check before a release instead; see trial.go.
//
//	go run ./test/faults/upgrade
//	go run ./test/faults/upgrade -cases '0.5 hub first' -rows 300
//	go run ./test/faults/upgrade -trial -from COMMIT
//	go run ./test/faults/upgrade -from COMMIT -cases 'hub first'
package main

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

const (
	exported = "READINGS" // the stream's name at the edge
	arrived  = "PLANT"    // the stream's name at the hub
)

type options struct {
	rows    int
	linking time.Duration
}

// testCase is one choice of -cases.
type testCase struct {
	name string
	from *released // nil stands for -from
	run  func(context.Context, setup) error
}

// setup is what a case runs with.
type setup struct {
	options
	old *released
	now rig.Programs
	dir string
}

func allCases() (list []testCase) {
	for _, w := range ways {
		list = append(list, testCase{w.name, nil, w.run})
	}
	list = append(list, []testCase{
		{"plans", v02.release(), func(ctx context.Context, s setup) error { return runPlans(ctx, s.old.Programs, s.now, s.dir) }},
		{"cluster", v02.release(), func(ctx context.Context, s setup) error { return runCluster(ctx, s.old.Hub, s.now.Hub, s.dir) }},
		{"rules", v03.release(), func(ctx context.Context, s setup) error { return runRules(ctx, s.old.Programs, s.now, s.dir) }},
		{"compression", v03.release(), func(ctx context.Context, s setup) error { return runCompression(ctx, s.old.Programs, s.now, s.dir) }},
		{"captures", v04.release(), runCaptures},
		{"readings", v04.release(), runReadings},
		{"regions", v04.release(), runRegions},
		{"periods", v05.release(), runPeriods},
		{"chain", v05.release(), runChain},
		{"hub joins", v05.release(), withSites(joinUpgradedHub)},
		{"cluster joins", v05.release(), withSites(joinUpgradedCluster)},
	}...)
	for _, r := range releases[1:] {
		list = append(list, testCase{r.version.String() + " commands", r, runCommands})
	}
	for _, r := range releases {
		list = append(list, testCase{r.version.String() + " restores", r, runRestores}, testCase{r.version.String() + " deliver", r, runDeliver})
		list = append(list, testCase{r.version.String() + " chain", r, runSettledChain})
		if r.version >= v02 {
			list = append(list, testCase{r.version.String() + " names", r, runNames})
		}
		if r.version >= v03 {
			list = append(list, testCase{r.version.String() + " imports", r, runImports})
		}
		if r.version >= v04 {
			for _, w := range ways {
				list = append(list, testCase{r.version.String() + " " + w.name, r, w.run})
			}
			list = append(list, testCase{r.version.String() + " cluster", r, runFilledCluster}, testCase{r.version.String() + " sites", r, withSites(surroundSite)})
		}
	}
	return list
}

func main() { rig.Main("upgrade", run) }

func run(ctx context.Context, args []string) error {
	var o options
	var given rig.Programs
	var names, chosen []string
	cases := allCases()
	for _, tc := range cases {
		names = append(names, tc.name)
	}
	c := rig.NewCommand("upgrade")
	from := c.String("from", v01.release().commit, "commit or version of the old programs")
	trial := c.Bool("trial", false, "instead of the cases, kill trials of this checkout; the fallback is -from or -old-edge if given, else -edge")
	kept := c.String("releases", "", "directory that keeps the built releases for later runs (default: the working directory)")
	c.IntVar(&o.rows, "rows", 2000, "publishes acknowledged in each step, at least")
	c.StringVar(&given.Edge, "old-edge", "", "old edge binary (default: built from -from)")
	c.StringVar(&given.Hub, "old-hub", "", "old hub binary (default: built from -from)")
	for prefix, r := range map[string]*released{"last": v02.release(), "rules": v03.release()} {
		usage := " binary of " + r.version.String() + " (default: built from " + r.commit + ")"
		c.StringVar(&r.Edge, prefix+"-edge", "", "edge"+usage)
		c.StringVar(&r.Hub, prefix+"-hub", "", "hub"+usage)
	}
	c.Choice(&chosen, "cases", names, "which cases to run")
	c.DurationVar(&o.linking, "linking", time.Minute, "how long the hub may take to get everything")
	if err := c.Parse(args); err != nil {
		return err
	}
	if o.rows < 100 {
		return errors.New("-rows must be at least 100")
	}
	old := releaseAt(*from)
	old.Edge, old.Hub = cmp.Or(given.Edge, old.Edge), cmp.Or(given.Hub, old.Hub)
	c.NeedsHub, c.Timeout = true, 30*time.Minute
	return c.Work(ctx, func(ctx context.Context, dir string, now rig.Programs) error {
		cache := cmp.Or(*kept, dir)
		if *trial {
			old.Hub = now.Hub
			if old == v01.release() { // it takes no upgrades
				old.Edge = cmp.Or(old.Edge, now.Edge)
			}
			if err := old.build(ctx, cache); err != nil {
				return err
			}
			return runTrials(ctx, o, old.Programs, dir)
		}
		runCase := func(name string) error {
			tc := cases[slices.Index(names, name)]
			s := setup{o, cmp.Or(tc.from, old), now, filepath.Join(dir, strings.ReplaceAll(name, " ", "-"))}
			if err := s.old.build(ctx, cache); err != nil {
				return err
			}
			return tc.run(ctx, s)
		}
		if !slices.Contains(chosen, "periods") {
			return rig.Cases("upgrade", chosen, runCase)
		}
		// That case waits two minutes for older edges, so it runs beside the others.
		for _, v := range periodShops {
			if err := v.release().build(ctx, cache); err != nil {
				return err
			}
		}
		beside := make(chan error)
		go func() { beside <- rig.Cases("upgrade", []string{"periods"}, runCase) }()
		err := rig.Cases("upgrade", slices.DeleteFunc(slices.Clone(chosen), func(name string) bool { return name == "periods" }), runCase)
		return errors.Join(err, <-beside)
	})
}
