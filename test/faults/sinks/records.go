//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// Further keys for the table's sink.
const (
	remembering = ", deduplicate: across_edges"
	forgetting  = remembering + ", remember: false"
)

const dropRecords = "DROP FUNCTION IF EXISTS petiole_remember CASCADE; DROP TABLE IF EXISTS petiole_changes"

// narrowTable replaces the sink's table with a partitioned one, which the sink may only read and fill.
const narrowTable = `BEGIN; ALTER TABLE sales RENAME TO former;
CREATE TABLE sales (LIKE former INCLUDING ALL) PARTITION BY RANGE (time);
CREATE TABLE sales_old PARTITION OF sales FOR VALUES FROM (MINVALUE) TO ('2001-01-01'); CREATE TABLE sales_new PARTITION OF sales DEFAULT;
INSERT INTO sales TABLE former; DROP TABLE former; GRANT SELECT, INSERT ON sales TO petiole; COMMIT`

// entry is what the table must say about a sale.
type entry struct {
	sale
	total    int
	recorded bool
	rowless  bool
	resent   bool
}

// ledger follows sales whose rows people change.
type ledger struct {
	*world
	entries []*entry // by the number in their payload
}

// changeRows sets remember on a cluster, and follows each remedy. It then changes rows at random, among faults.
func changeRows(w *world) {
	l := &ledger{world: w}
	l.reload(forgetting)
	w.sql(dropRecords)
	l.ring(6)
	l.wantSQL("SELECT count(*), to_regclass('petiole_changes'), to_regproc('petiole_remember') FROM pg_trigger", "0||")
	w.sql(narrowTable)
	l.reload(remembering)
	l.followRemedy("may not create")
	w.sql("ALTER TABLE sales_new DISABLE TRIGGER petiole_delete")
	l.followRemedy("disabled")
	l.loseCorrectedRow()

	fmt.Println("sinks: the case records has the seed", w.seed)
	random := rand.New(rand.NewPCG(w.seed, 0))
	verbs := []func(n int){
		l.correct, l.correct, l.move, l.void, l.void, l.resend, l.resend, l.refill,
		func(int) { l.ring(5) },
		func(int) { w.kill(w.leader()) },
		func(int) { w.sql("DELETE FROM petiole_sinks WHERE name = 'sales'") },
		func(int) {
			w.deleteStream() // the shops fill it again
			w.configure(w.hub, jetstream.StreamConfig{Name: stream, Replicas: len(w.hub.Nodes)})
		},
	}
	for range w.rounds + 1 {
		for _, verb := range random.Perm(len(verbs)) {
			verbs[verb](random.IntN(len(l.entries)))
			l.ring(1)
		}
	}

	l.reload(forgetting)
	w.sql(dropRecords)
	l.ring(1)
	l.wantSQL("SELECT to_regclass('petiole_changes')", "")
}

// reload gives the table's sink other keys on all nodes.
func (l *ledger) reload(keys string) {
	before := l.sinksBlock(stream)
	l.tableOptions = keys
	for _, n := range l.hub.Nodes {
		text, err := os.ReadFile(l.hub.Config(n))
		l.must(err)
		n.More = strings.Replace(n.More, before, l.sinksBlock(stream), 1)
		_, err = rig.WriteFile(l.hub.Dir, n.Name+".conf", strings.Replace(string(text), before, l.sinksBlock(stream), 1))
		l.must(err)
		l.await(func() error {
			_, err := rig.Output(l.ctx, l.programs.Hub, "reload", "-c", l.hub.Config(n))
			return err
		})
	}
}

func (l *ledger) wantSQL(query, want string) {
	l.await(func() error {
		if got := l.sql(query); got != want {
			return fmt.Errorf("%s gives\n%s, want\n%s", query, got, want)
		}
		return nil
	})
}

// check waits until the leader's check passes or fails.
func (l *ledger) check(passes bool) {
	l.await(func() error {
		out, err := rig.Output(l.ctx, l.programs.Hub, "status", "--check", "-c", l.hub.Config(l.leader()))
		if passes != (err == nil) {
			return fmt.Errorf("status --check ends with %v: %s", err, out)
		}
		return nil
	})
}

// followRemedy runs the SQL that the status prints for a cause. Rows must go on meanwhile.
func (l *ledger) followRemedy(cause string) {
	l.says(l.leader(), cause, table)
	l.check(false)
	l.ring(1)
	out, err := rig.Output(l.ctx, l.programs.Hub, "status", "-c", l.hub.Config(l.leader()))
	l.must(err)
	_, line, _ := strings.Cut(out, cause)
	line, _, _ = strings.Cut(line, " [sink_no_records]")
	_, remedy, _ := strings.Cut(line, " run ")
	l.sql(remedy)
	l.check(true)
}

// loseCorrectedRow shows that an ordinary write opens the gap for a vanished row, and that the advice ends it.
func (l *ledger) loseCorrectedRow() {
	const gaps = "SELECT cause, missing FROM petiole_periods WHERE state = 'gap'"
	l.correct(0)
	l.sql("DELETE FROM sales" + numbered(0))
	l.entries[0].rowless = true
	l.sql("DELETE FROM petiole_sinks WHERE name = 'sales'")
	l.ring(1)
	l.says(l.leader(), "has lost 1 corrected row", table)
	l.wantSQL(gaps, "sink_missing|1")
	l.sql("DELETE FROM petiole_changes")
	l.entries[0] = &entry{sale: l.entries[0].sale}
	l.refill(0)
	l.wantSQL(gaps, "")
}

func numbered(n int) string { return fmt.Sprintf(" WHERE data->>'n' = '%d'", n) }

// ring makes new sales, and then compares the whole table.
func (l *ledger) ring(count int) {
	for range count {
		n := len(l.entries)
		s := sale{subject: "pos.sale", id: fmt.Sprint("till-", n), payload: fmt.Sprintf(`{"n": %d, "total": 0}`, n)}
		l.entries = append(l.entries, &entry{sale: s})
		l.publish([]sale{s})
	}
	l.settle(table)
	l.wantSQL(allTotals, l.totals())
}

const allTotals = `SELECT string_agg(concat(data->'n', ':', data->'total'), ' ' ORDER BY data->'n') FROM sales`

// totals returns what [allTotals] must.
func (l *ledger) totals() string {
	var all []string
	for n, r := range l.entries {
		if !r.rowless {
			all = append(all, fmt.Sprintf("%d:%d", n, r.total))
		}
	}
	return strings.Join(all, " ")
}

func (l *ledger) correct(n int) {
	r := l.entries[n]
	r.total++
	r.recorded = true
	l.sql(fmt.Sprintf("UPDATE sales SET data = jsonb_set(data, '{total}', '%d')", r.total) + numbered(n))
}

func (l *ledger) move(n int) {
	l.entries[n].recorded = true
	l.sql("UPDATE sales SET time = time - interval '100 years'" + numbered(n))
}

func (l *ledger) void(n int) {
	l.entries[n].recorded, l.entries[n].rowless = true, true
	l.sql("SET petiole.reason = 'training'; DELETE FROM sales" + numbered(n))
}

// resend gives the journal to other shops. Their edges would refuse it a second time.
func (l *ledger) resend(int) {
	for _, r := range l.entries {
		if twin := r.sale; !r.resent {
			twin.twin, r.resent = true, true
			l.publish([]sale{twin})
		}
	}
}

// refill first deletes a row by accident, unless it has a record.
func (l *ledger) refill(n int) {
	if !l.entries[n].recorded {
		l.sql("DELETE FROM sales" + numbered(n))
	}
	l.await(func() error {
		out, err := l.command(rig.ReconcileArgs(l.began, time.Now(), "*", "--refill", "--sink", table, "--wait", "5s")...)
		if got := l.sql(allTotals); got != l.totals() {
			return fmt.Errorf("after a refill the table has\n%s, want\n%s\n%s%v", got, l.totals(), out, err)
		}
		return nil
	})
}
