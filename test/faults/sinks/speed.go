//go:build linux

package main

import (
	"fmt"
	"strconv"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

// measure lets the shops build a backlog at the hub, and then times each sink alone.
func measure(w *world, rows int) {
	w.sell(100)
	w.verify()
	w.cutOff()
	for end := w.sold + rows; w.sold < end; {
		w.publish(w.sales[:min(len(w.sales), end-w.sold)])
	}
	w.arrive()
	for _, sink := range []string{table, files} {
		w.restart(w.node().More) // so that memory and processor time are the sink's
		w.says(w.node(), ";", sink)
		w.drain(sink, rows)
	}
	if got := w.sql("SELECT count(*) FROM sales"); got != strconv.Itoa(w.sold) {
		w.must(fmt.Errorf("the table has %s rows, not %d", got, w.sold))
	}
	w.copyRows()
}

// copyRows times the table's peer: psql's \copy of the same rows into an equal table, over TCP like the sink.
func (w *world) copyRows() {
	w.sql("\\copy sales TO rows.txt\nCREATE TABLE copied (LIKE sales INCLUDING ALL); GRANT INSERT ON copied TO PUBLIC")
	database, begun := w.server.CPU(), time.Now()
	_, err := w.server.SQL(w.server.URL(w.database), `\copy copied FROM rows.txt`)
	w.must(err)
	fmt.Printf("sinks: psql's \\copy: %.0f rows/s; processor time for a row: database %.1f µs\n",
		float64(w.sold)/time.Since(begun).Seconds(), float64((w.server.CPU()-database).Microseconds())/float64(w.sold))
}

func (w *world) drain(sink string, rows int) {
	before, err := w.node().Usage()
	w.must(err)
	database, begun := w.server.CPU(), time.Now()
	w.admit(sink)
	w.must(w.node().Signal(syscall.SIGHUP)) // ends the pause between two attempts
	for peak := before.Anon; ; {
		w.must(rig.Pause(w.ctx, 500*time.Millisecond))
		s, err := w.status(w.node(), sink)
		w.must(err)
		now, err := w.node().Usage()
		w.must(err)
		peak = max(peak, now.Anon)
		if s.Waiting > 0 {
			continue
		}
		each := func(d time.Duration) float64 { return float64(d.Microseconds()) / float64(rows) }
		fmt.Printf("sinks: %s: %.0f rows/s; processor time for a row: hub %.1f µs, database %.1f µs; hub's memory %d MiB before, at most %d MiB\n",
			sink, float64(rows)/s.Committed.Sub(begun).Seconds(), each(now.CPU-before.CPU), each(w.server.CPU()-database), before.Anon>>20, peak>>20)
		return
	}
}
