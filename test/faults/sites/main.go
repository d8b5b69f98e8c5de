//go:build linux

// Command sites injects faults into hubs that have joined a head office, while tills sell. Each sale must become one
// row in PostgreSQL, which the rig starts itself. The cases "pause" and "replay" measure, and need an idle machine.
//
//	go run ./test/faults/sites -cases plant,offline,nodes,variable -rounds 10
//	go run ./test/faults/sites -cases pause -rounds 10 -nats-server PATH
//	go run ./test/faults/sites -cases replay -rounds 5 -backlog 1000000
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

var cases = map[string]func(*world){
	"plant":    killEachTier,
	"offline":  loseDiskOffline,
	"nodes":    strikeNodes,
	"variable": joinByVariable,
	"pause":    measurePauses,
	"replay":   measureReplays,
}

// world is a case's company, and the flags.
type world struct {
	*tiers.Company
	programs        rig.Programs
	natsServer, csv string
	rounds, backlog int
}

func main() { rig.Main("sites", run) }

func run(ctx context.Context, args []string) error {
	var w world
	var chosen []string
	c := rig.NewCommand("sites")
	c.NeedsHub, c.Timeout = true, time.Hour
	c.Choice(&chosen, "cases", slices.Sorted(maps.Keys(cases)), "the cases")
	c.IntVar(&w.rounds, "rounds", 1, "how often to repeat each fault or measurement")
	c.IntVar(&w.backlog, "backlog", 200_000, "messages of each replay")
	c.StringVar(&w.csv, "csv", "", "`directory` of files whose lines are the replay's messages (default: the samples)")
	c.StringVar(&w.natsServer, "nats-server", "", "nats-server binary to measure in the case pause, too")
	if err := c.Parse(args); err != nil {
		return err
	}
	if w.rounds < 1 || w.backlog < 1 {
		return errors.New("-rounds and -backlog must be at least 1")
	}
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		return rig.Cases("sites", chosen, func(name string) error {
			return tiers.Play(ctx, filepath.Join(dir, name), func(company *tiers.Company) {
				w.Company, w.programs = company, p
				cases[name](&w)
			})
		})
	})
}

// finish ends a case with faults.
func (w *world) finish(site *rig.Region) {
	sales := w.Audit(site)
	w.AwaitComplete()
	fmt.Printf("sites: each of %d sales of %s is one row\n", sales, site.Name)
}

func median(all []time.Duration) time.Duration { return slices.Sorted(slices.Values(all))[len(all)/2] }
