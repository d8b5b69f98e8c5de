//go:build linux

// Command agedfleet measures what a large fleet costs its hub, when it is young and after three years. The hub has the
// sink of `hub init`. Each site has an export, an import, a planned login and opening hours.
//
//	growth   the processor time with which a tenth of the sites, and all, join and return
//	young    a round of marks, the hub without links, and `reconcile` for yesterday
//	aged     the same with 33 gaps and 3 swaps in each completeness log
//	orders   the processor time of a lone order, in a fleet of its own
//
// A missed aim is only reported. The run fails if ten times the sites cost more than 15 times the processor time.
// The sites run in this process, with their stores in /dev/shm. Each needs up to 4 MB of memory and 8 file descriptors.
// This program's own hub ages the completeness logs. So a cluster of an earlier release cannot run the case aged.
//
//	go run ./test/faults/agedfleet
//	go run ./test/faults/agedfleet -cluster
//	go run ./test/faults/agedfleet -cases growth -busy 4
//	go run ./test/faults/agedfleet -sites 200 -cases aged -hub FILE
package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

type options struct {
	cases       []string
	sites, busy int
	cluster     bool
	idle        time.Duration
	hub         string
}

// yielding runs the hub and its competitors below the sites. Real sites have their own processors. Thousands that
// starve in one process would miss their own deadlines, and dial again and again.
var yielding = []string{"nice", "-n", "10"}

func main() { rig.Main("years", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("years")
	c.NeedsHub, c.Timeout = true, 30*time.Minute
	c.Edge = "none" // the sites are embedded, so no program is built for them
	c.Choice(&o.cases, "cases", []string{"growth", "young", "aged", "orders"}, "the cases")
	c.IntVar(&o.sites, "sites", aimSites, "the number of sites")
	c.BoolVar(&o.cluster, "cluster", false, "run three nodes, and add up their figures")
	c.IntVar(&o.busy, "busy", 0, "the number of processes that compete with the hub for the processors")
	c.DurationVar(&o.idle, "idle", time.Minute, "how long the hub is watched without links")
	if err := c.Parse(args); err != nil {
		return err
	}
	if o.sites < 10 || o.idle < time.Second {
		return errors.New("-sites must be at least 10, and -idle at least 1s")
	}
	if needed := o.sites*filesPerSite + 4*spareFiles; needed > maxFiles() {
		return fmt.Errorf("%d sites need %d open files, and the limit is %d: raise ulimit -n, or lower -sites", o.sites, needed, maxFiles())
	}
	useHugePages(o.sites)
	debug.SetGCPercent(200) // real sites do not share a garbage collector
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		o.hub = p.Hub
		for range o.busy {
			spin := slices.Concat(yielding, []string{"sh", "-c", "while :; do :; done"})
			spinner, err := rig.Start("spinner", filepath.Join(dir, "busy.log"), spin[0], spin[1:]...)
			if err != nil {
				return err
			}
			defer spinner.Kill()
		}
		if o.wants("orders") {
			err := o.measureOrders(ctx, filepath.Join(dir, "orders"))
			if err != nil || len(o.cases) == 1 {
				return err
			}
		}
		return o.measure(ctx, dir)
	})
}

func (o *options) measure(ctx context.Context, dir string) error {
	var few, all arrival
	if o.wants("growth") {
		var err error
		few, err = o.measureFew(ctx, dir)
		if err != nil {
			return err
		}
	}
	var missed error
	err := tiers.Play(ctx, filepath.Join(dir, "all"), func(c *tiers.Company) {
		w := &world{Company: c, options: o}
		defer w.close()
		w.open(o.sites)
		all.join = w.join()
		if o.wants("growth") {
			all.comeBack = w.comeBack()
			missed = errors.Join(judgeGrowth("join", few.join, all.join), judgeGrowth("return", few.comeBack, all.comeBack))
		}
		if o.wants("young") {
			w.measureFleet("young")
		}
		if o.wants("aged") {
			w.age()
			w.measureFleet("aged")
		}
	})
	return errors.Join(missed, err)
}

// measureFew returns the medians of three runs with a tenth of the sites. Each is so short that they differ by a fifth.
func (o *options) measureFew(ctx context.Context, dir string) (arrival, error) {
	var joins, returns []time.Duration
	for i := range 3 {
		err := tiers.Play(ctx, filepath.Join(dir, fmt.Sprint("few-", i)), func(c *tiers.Company) {
			w := &world{Company: c, options: o}
			defer w.close()
			w.open(o.sites / 10)
			joins = append(joins, w.join())
			returns = append(returns, w.comeBack())
		})
		if err != nil {
			return arrival{}, err
		}
	}
	slices.Sort(joins)
	slices.Sort(returns)
	return arrival{joins[1], returns[1]}, nil
}

func (o *options) wants(name string) bool { return slices.Contains(o.cases, name) }

// arrival has the hub's processor time for a whole fleet.
type arrival struct{ join, comeBack time.Duration }

const maxGrowth = 15

func judgeGrowth(verb string, few, all time.Duration) error {
	growth := all.Seconds() / few.Seconds()
	fmt.Printf("ten times the sites %s for %.1f times the processor time, at most %d\n", verb, growth, maxGrowth)
	if growth > maxGrowth {
		return fmt.Errorf("ten times the sites %s for %.1f times the processor time, and the limit is %d", verb, growth, maxGrowth)
	}
	return nil
}
