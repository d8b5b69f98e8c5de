//go:build linux

package main

import (
	"fmt"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"petiole/test/faults/rig"
)

// The aims hold for a single hub with aimSites sites.
const (
	aimSites       = 2000
	aimLogMB       = 1.5
	aimIdlePercent = 4
	aimReconcile   = 300 // ms
)

func report(what string, got float64, unit string) { fmt.Printf("  %-56s %9.2f %s\n", what, got, unit) }

// reportAim scales the aim to the number of sites.
func (w *world) reportAim(what string, got, aim float64, unit string) {
	aim *= float64(len(w.fleet)) / aimSites
	switch {
	case w.cluster:
	case got > aim:
		unit = fmt.Sprintf("%s, aim %.3g: MISSED", unit, aim)
	default:
		unit = fmt.Sprintf("%s, aim %.3g", unit, aim)
	}
	report(what, got, unit)
}

// join returns the hub's processor time for the first start of the sites.
func (w *world) join() time.Duration {
	fmt.Printf("%d sites\n", len(w.fleet))
	before, began := w.usage(), time.Now()
	w.startSites()
	used := w.usage().CPU - before.CPU
	report(fmt.Sprintf("processor time while they join (%.0f s)", time.Since(began).Seconds()), used.Seconds(), "s")
	return used
}

// comeBack restarts the hub. It returns the hub's processor time from its start until each site has delivered a sale.
func (w *world) comeBack() time.Duration {
	w.stopHub()
	w.sell()
	// A collection stops all sites for seconds, and they would then suspect their nodes at the same moment.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	runtime.GC()
	began := time.Now()
	w.startHub()
	w.awaitSales()
	used := w.usage().CPU
	report(fmt.Sprintf("processor time while they return (%.0f s)", time.Since(began).Seconds()), used.Seconds(), "s")
	return used
}

// measureFleet begins with linked sites, and stops them.
func (w *world) measureFleet(age string) {
	fmt.Printf("%d sites, %s\n", len(w.fleet), age)
	w.reportAim("PostgreSQL's log for a round of marks", w.logOfRound()/1e6, aimLogMB, "MB")
	report("the hub's memory for a linked site", float64(w.usage().Anon-w.emptyMemory)/float64(len(w.fleet))/1e3, "KB")
	w.eachSite((*site).stop)
	w.measureIdle()
	w.measureReconcile()
}

// mark returns when the table has a new mark of each site.
func (w *world) mark() {
	asked := time.Now().UTC().Format(time.RFC3339Nano)
	query := fmt.Sprintf("SELECT count(DISTINCT edge) FROM petiole_periods WHERE state = 'complete' AND until >= '%s'", asked)
	from := time.Now().Add(-time.Second)
	args := rig.ReconcileArgs(from, time.Now(), "--wait", "1m")
	w.Must(w.poll(func() error {
		out, err := w.office.Command(w.Ctx, args...)
		if marked := int(w.number(query)); marked != len(w.fleet) {
			return fmt.Errorf("%d of %d sites have a new mark, and reconcile prints %.500q (%v)", marked, len(w.fleet), out, err)
		}
		return nil
	}))
}

// logOfRound returns the median of three rounds, because the hub's own round of each quarter of an hour may add to one.
func (w *world) logOfRound() (bytes float64) {
	const position = "SELECT pg_current_wal_insert_lsn() - '0/0'"
	w.mark()
	w.sql("VACUUM ANALYZE")
	var rounds []float64
	for range 3 {
		before := w.number(position)
		w.mark()
		rounds = append(rounds, w.number(position)-before)
	}
	slices.Sort(rounds)
	return rounds[1]
}

// settle is the time in which the hub saves the ends of the links, its sink copies them, and PostgreSQL's sessions
// publish their statistics.
const settle = time.Minute

func (w *world) measureIdle() {
	const rowsRead = `SELECT (SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'petiole_periods') +
		(SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 'petiole_periods')`
	w.Must(rig.Pause(w.Ctx, min(settle, w.idle)))
	rows, before := w.number(rowsRead), w.usage()
	w.Must(rig.Pause(w.Ctx, w.idle))
	used := w.usage().CPU - before.CPU
	rows = w.number(rowsRead) - rows
	w.reportAim("the hub without any link", 100*used.Seconds()/w.idle.Seconds(), aimIdlePercent, "% of a core")
	unit := fmt.Sprintf("of %.0f, aim 0 apart from a slow sweep", w.number("SELECT count(*) FROM petiole_periods"))
	report("rows of petiole_periods read each minute", rows/w.idle.Minutes(), unit)
}

func (w *world) measureReconcile() {
	const runs = 5
	var ofCommand time.Duration
	before := w.usage()
	for range runs {
		cmd := exec.CommandContext(w.Ctx, w.hub, "reconcile", "--day", "yesterday", "-c", w.office.Config(w.office.Nodes[0]))
		if out, err := cmd.CombinedOutput(); err != nil {
			w.Must(fmt.Errorf("reconcile: %w: %.1000s", err, out))
		}
		ofCommand += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	ofHub := w.usage().CPU - before.CPU
	w.reportAim("reconcile for yesterday, in the hub", 1000*ofHub.Seconds()/runs, aimReconcile, "ms")
	report("reconcile for yesterday, in the command", 1000*ofCommand.Seconds()/runs, "ms")
}
