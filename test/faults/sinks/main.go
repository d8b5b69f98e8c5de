//go:build linux

// Command sinks sends sales from five edges through a hub into a table and a directory, while it kills,
// pauses and restores hubs and database. Both must then hold each acknowledged sale once, with its
// shop's name and time, unless an event counts it as a gap. It starts PostgreSQL itself.
//
// The case "periods" compares `hub reconcile`, the table petiole_periods and the page with the tills' receipts.
// The cases "twins-*" send sales twice, to a table with the setting deduplicate.
// The cases "count" and "refill" delete rows, and let `hub reconcile` find them and write them again.
// The case "records" corrects and voids rows of a table with the setting remember.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

// scenario is one case. Each has programs, a database and a directory of its own.
type scenario struct {
	name      string
	run       func(*world)
	nodes     int
	ownServer bool // it stops PostgreSQL
}

// The slowest come first.
var scenarios = []scenario{
	{"leaders", changeLeaders, 3, false},
	{"records", changeRows, 3, false},
	{"periods", auditPeriods, 1, false},
	{"refill", refillThroughElection, 3, false},
	{"sheet", closeSheet, 3, false},
	{"count", deduplicating(forgetting, countRows), 1, false},
	{"hang", hangDatabase, 1, true},
	{"kills", killAll, 1, true},
	{"stream", restoreStream, 1, false},
	{"hub", restoreHub, 1, false},
	{"database", restoreDestinations, 1, false},
	{"twins-kills", deduplicating(remembering, killAll), 1, true},
	{"twins-hub", deduplicating(forgetting, restoreHub), 1, false},
	{"twins-database", deduplicating(remembering, restoreDestinations), 1, false},
	{"deletions", deleteDestinations, 1, false},
	{"gaps", loseMessages, 1, false},
	{"rivals", addRivals, 1, false},
}

// settings are the same for all cases.
type settings struct {
	programs rig.Programs
	sales    []sale
	rounds   int
	seed     uint64
	pooled   bool
	server   *pgtest.Server
}

// newServer starts PostgreSQL. The caller closes it.
func (s *settings) newServer() (*pgtest.Server, error) {
	server, err := pgtest.New()
	if err != nil || !s.pooled {
		return server, err
	}
	if err := server.StartPooler(); err != nil {
		server.Close()
		return nil, err
	}
	return server, nil
}

func main() { rig.Main("sinks", run) }

func run(ctx context.Context, args []string) error {
	var all, chosen []string
	for _, s := range scenarios {
		all = append(all, s.name)
	}
	c := rig.NewCommand("sinks")
	c.NeedsHub, c.Timeout = true, time.Hour
	c.Choice(&chosen, "cases", all, "the cases")
	csv := c.String("csv", "", "`pattern` of CSV files whose rows are the sales (default: the samples)")
	rounds := c.Int("rounds", 10, "how often to kill each program, and to pause the leader")
	seed := c.Uint64("seed", rand.Uint64(), "chooses the steps of the case records")
	parallel := c.Int("parallel", 5, "cases at a time")
	pooled := c.Bool("pgbouncer", false, "put PgBouncer before the database; the cases periods and gaps need its own errors")
	speed := c.Int("speed", 0, "only measure how fast a backlog of so many `rows` is written")
	if err := c.Parse(args); err != nil {
		return err
	}
	sales, err := loadSales(*csv)
	if err != nil {
		return err
	}
	fmt.Printf("sinks: %d sales, of which %d equal an earlier one\n", len(sales), countEqual(sales))
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		set := settings{programs: p, sales: sales, rounds: max(*rounds, 1), seed: *seed, pooled: *pooled}
		if set.server, err = set.newServer(); err != nil {
			return err
		}
		defer set.server.Close()
		if *speed > 0 {
			return play(ctx, dir, set, scenario{name: "speed", nodes: 1, run: func(w *world) { measure(w, *speed) }})
		}
		var group sync.WaitGroup
		errs, turns := make([]error, len(scenarios)), make(chan struct{}, max(*parallel, 1))
		for i, s := range scenarios {
			if !slices.Contains(chosen, s.name) {
				continue
			}
			turns <- struct{}{}
			group.Go(func() {
				errs[i] = rig.Cases("sinks", []string{s.name}, func(name string) error { return play(ctx, filepath.Join(dir, name), set, s) })
				<-turns
			})
		}
		group.Wait()
		return errors.Join(errs...)
	})
}
