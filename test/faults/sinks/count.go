//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"petiole/test/faults/rig"
)

// counted has the sums of an answer of `hub reconcile --count`, and its exit code.
type counted struct {
	Messages, Rows, Duplicates, Missing, Refilled int
	Deleted, Corrected, Extra                     int
	NoData                                        int `json:"no_data"`
	exitCode                                      int
}

// count asks a node about all of a case's time.
func (w *world) count(n *rig.Node, flags ...string) (sum counted, _ error) {
	args := rig.ReconcileArgs(w.began, time.Now(), "*", "--json", "--wait", "30s", "-c", w.hub.Config(n))
	out, err := rig.Output(w.ctx, w.programs.Hub, append(args, flags...)...)
	var answer struct{ Counts []counted }
	if json.Unmarshal([]byte(out), &answer) != nil {
		return counted{exitCode: rig.ExitCode(err)}, fmt.Errorf("reconcile prints %q: %w", out, err)
	}
	for _, c := range answer.Counts {
		sum.Messages += c.Messages
		sum.Rows += c.Rows
		sum.Duplicates += c.Duplicates
		sum.Missing += c.Missing
		sum.Refilled += c.Refilled
		sum.Deleted += c.Deleted
		sum.Corrected += c.Corrected
		sum.Extra += c.Extra
		sum.NoData += c.NoData
	}
	sum.exitCode = rig.ExitCode(err)
	return sum, nil
}

func (w *world) number(query string) int {
	n, err := strconv.Atoi(w.sql(query))
	w.must(err)
	return n
}

// wantCount counts or refills the table. The sums must agree with SQL and with the tills.
func (w *world) wantCount(flag string, want counted) {
	got, err := w.count(w.node(), flag, "--sink", table)
	w.must(err)
	want.Messages, want.Rows, want.NoData = w.sold, w.number("SELECT count(*) FROM sales"), w.number("SELECT count(*) FROM sales WHERE data IS NULL")
	want.Duplicates = want.Messages + want.Extra - want.Rows - want.Deleted - want.Missing
	if got != want {
		w.must(fmt.Errorf("%s gives %+v, want %+v", flag, got, want))
	}
}

// wantMessages counts without a table.
func (w *world) wantMessages(flags ...string) {
	got, err := w.count(w.node(), append(flags, "--count")...)
	if w.must(err); got != (counted{Messages: w.sold}) {
		w.must(fmt.Errorf("%v gives %+v, want %d messages", flags, got, w.sold))
	}
}

// deleteRows deletes some older rows of sales without an ID, and returns their number.
func (w *world) deleteRows() int {
	return w.number(`WITH gone AS (DELETE FROM sales WHERE seq % 3 = 0 AND seq < 100 AND (headers ? 'Nats-Msg-Id') IS NOT TRUE RETURNING 1) SELECT count(*) FROM gone`)
}

// blockInserts makes each insert of a row wait. reached returns once one does, and release lets all go on.
func (w *world) blockInserts() (reached, release func()) {
	w.sql(`CREATE TABLE gate AS SELECT true AS shut; GRANT SELECT ON gate TO PUBLIC;
		CREATE FUNCTION wait_at_gate() RETURNS trigger LANGUAGE plpgsql AS $$
			BEGIN WHILE EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW; END $$;
		CREATE TRIGGER gate BEFORE INSERT ON sales FOR EACH ROW EXECUTE FUNCTION wait_at_gate()`)
	reached = func() {
		w.await(func() error {
			if w.number("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'") == 0 {
				return fmt.Errorf("no insert waits in %s", w.database)
			}
			return nil
		})
	}
	return reached, func() { w.sql("DELETE FROM gate") }
}

// closeSheet changes rows in each way, and signs for some through a node that does not write.
// Under the next leader, an accident between the signed rows is an ordinary gap.
func closeSheet(w *world) {
	w.settle(table)
	w.tableOptions = ", remember: true"
	for i, n := range w.hub.Nodes {
		w.restartNode(n, w.edgesBlocks[i]+w.sinksBlock(stream))
	}
	w.sell(100)
	w.verify()
	w.sql(`REVOKE UPDATE, DELETE, TRUNCATE ON sales FROM petiole;
		UPDATE sales SET data = '{}' WHERE seq = 4;
		UPDATE sales SET time = time + '1 microsecond' WHERE seq = 5;
		BEGIN; SET LOCAL petiole.reason = 'void'; DELETE FROM sales WHERE seq = 7; COMMIT`)
	want := counted{Deleted: 2, Corrected: 1, Extra: 1}
	w.wantCount("--count", want)

	gone := w.deleteRows()
	want.Missing, want.exitCode = gone, 2
	w.wantCount("--count", want)
	leader := w.leader()
	args := rig.ReconcileArgs(w.began, time.Now(), "*", "--close", "training", "-c", w.hub.Config(w.hub.Others(leader)[0]))
	_, err := rig.Output(w.ctx, w.programs.Hub, args...)
	w.must(err)
	want = counted{Deleted: 2 + gone, Corrected: 1, Extra: 1}
	w.wantCount("--count", want)

	w.kill(leader)
	w.sql("DELETE FROM sales WHERE seq = 50")
	w.succeed(rig.ReconcileArgs(w.began, time.Now(), "*", "--wait", "30s")...)
	want.Refilled = 1
	w.wantCount("--refill", want)
	w.succeed("status", "--check")
}
