package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/sink"
)

// remembering opens the table sales in a new schema, after a script that may create it.
func (f fixture) remembering(schema, script string) *writer {
	f.Helper()
	f.sql(fmt.Sprintf(`CREATE SCHEMA %[1]s AUTHORIZATION petiole; SET ROLE petiole; SET search_path = %[1]s; %s`, quoteName(schema), script), "")
	w := f.writer(Options{Schema: schema, Table: "sales", Deduplicate: true, Remember: true})
	must(f, w.open())
	must(f, w.Remember(w.ctx))
	return w
}

// in runs a script in the schema of w.
func (f fixture) in(w *writer, script, want string) {
	f.Helper()
	f.sql("SET search_path = "+quoteName(w.schema)+"; "+script, want)
}

// partitioned has the morning's rows in one partition, and those of later days in another.
var partitioned = "CREATE TABLE sales" + rowsShape.definition() + ` PARTITION BY RANGE (time);
	CREATE TABLE early PARTITION OF sales FOR VALUES FROM (MINVALUE) TO ('2010-12-02'); CREATE TABLE late PARTITION OF sales DEFAULT`

func describePresence(p sink.Presence) string {
	var words []string
	for word, is := range map[string]bool{"row": p.Row, "duplicate": p.Duplicate, "deleted": p.Deleted, "vanished": p.Vanished, "missing": p.Writable()} {
		if is {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

// Each case changes the row of a sale. Then its message comes again, and after that a till's copy.
func testRecords(f fixture) {
	const (
		original = `{"total": "2,50", "customer": "C-1"}`
		reason   = `SET petiole.reason = 'void'; `
		correct  = `UPDATE sales SET data = jsonb_set(data, '{total}', '2.5'); `
		redact   = `UPDATE sales SET data = data - 'customer'; `
		move     = `UPDATE sales SET time = time + '1 day'; `
		remove   = `DELETE FROM sales; `
	)
	cases := []struct {
		name, change, copy string
		records            string
		own, other         string // what lookups say about the message and the copy, before they come
		rows               int
		doubles            bool
	}{
		{name: "nothing", change: `UPDATE sales SET data = data, seq = 7; `, own: "row", other: "duplicate", rows: 1},
		{name: "forgotten reason", change: reason + `UPDATE sales SET data = data; `, records: "corrected void", own: "row", other: "duplicate", rows: 1},
		{name: "accident", change: remove, own: "missing", other: "missing", rows: 1},
		{name: "expired reason", change: "BEGIN; SET LOCAL petiole.reason = 'x'; COMMIT; " + remove, own: "missing", other: "missing", rows: 1},
		{name: "voided", change: reason + remove, records: "deleted void", own: "deleted", other: "duplicate"},
		{name: "corrected", change: correct, records: "corrected", own: "row", other: "duplicate", rows: 1},
		{name: "other order", change: correct, copy: `{"customer":"C-1","total":"2,50"}`, records: "corrected", own: "row", other: "duplicate", rows: 1},
		{name: "corrected alike", change: correct, copy: `{"total": 2.5, "customer": "C-1"}`, records: "corrected", own: "row", other: "duplicate", rows: 1},
		{name: "other total", change: correct, copy: `{"total": 7, "customer": "C-1"}`, records: "corrected", own: "row", other: "missing", rows: 2, doubles: true},
		{name: "ID of a voided sale", change: reason + remove, copy: `7`, records: "deleted void", own: "deleted", other: "missing", rows: 1, doubles: true},
		{name: "blanked", change: redact, copy: `{"total": "2,50", "customer": null}`, records: "corrected {customer}", own: "row", other: "duplicate", rows: 1},
		{name: "emptied", change: `UPDATE sales SET data = '{}'; `, copy: `{"total": 7}`, records: "corrected", own: "row", other: "missing", rows: 2, doubles: true},
		{name: "twice", change: correct + redact, records: "corrected, corrected {customer}", own: "row", other: "duplicate", rows: 1},
		{name: "vanished", change: redact + remove, records: "corrected {customer}", own: "vanished", other: "vanished"},
		{name: "corrected and voided", change: correct + reason + remove, records: "corrected, deleted void", own: "deleted", other: "duplicate"},
		{name: "moved", change: move, records: "deleted moved", own: "deleted", other: "duplicate", rows: 1},
		{name: "moved for a reason", change: reason + move, records: "deleted moved void", own: "deleted", other: "duplicate", rows: 1},
		{name: "moved and lost", change: reason + move + move + `RESET petiole.reason; ` + remove, records: "deleted moved void, deleted moved void", own: "vanished", other: "vanished"},
		{name: "moved and voided", change: move + reason + remove, records: "deleted moved, deleted void", own: "deleted", other: "duplicate"},
		{name: "new id", change: `UPDATE sales SET id = gen_random_uuid(); `, records: "deleted moved", own: "deleted", other: "duplicate", rows: 1},
		{name: "moved back", change: move + `UPDATE sales SET time = time - interval '1 day'; `, records: "deleted moved, deleted moved", own: "row", other: "duplicate", rows: 1},
	}
	for schema, script := range map[string]string{"records": "", "records in parts": partitioned} {
		w := f.remembering(schema, script)
		for _, c := range cases {
			first, second := sale(1, "t1", original), sale(2, "t1", original)
			if c.copy != "" {
				second = sale(2, "t1", c.copy)
			}
			f.in(w, `TRUNCATE sales, petiole_changes, petiole_sinks`, "")
			must(f, w.openAndWrite(first))
			f.in(w, c.change+`SELECT string_agg(concat_ws(' ', change, CASE WHEN new_id IS NOT NULL THEN 'moved' END, nullif(removed, '{}'), reason), ', ' ORDER BY ctid)
				FROM petiole_changes`, c.records)
			found, err := w.LookUp(w.ctx, []sink.Row{first, second})
			must(f, err)
			if own, other := describePresence(found[0]), describePresence(found[1]); own != c.own || other != c.other {
				f.Errorf("%s, %s: the message is %q and its copy %q, want %q and %q", schema, c.name, own, other, c.own, c.other)
			}
			must(f, w.openAndWrite(first))
			must(f, w.write(second))
			f.in(w, "SELECT count(*) FROM sales -- "+c.name, fmt.Sprint(c.rows))
			doubles := slices.ContainsFunc(w.stored, func(e sink.Event) bool { return e.Kind == sink.Doubles && e.First == 2 })
			gap := w.position.State.Vanished
			if vanished := gap.First == 1 && gap.Last == 2; doubles != c.doubles || vanished != (c.own == "vanished") {
				f.Errorf("%s, %s: the events are %v, and the vanished messages %v", schema, c.name, w.stored, gap)
			}
		}
	}
}

// A voided sale and a later message differ in one way.
func testRecordedCopies(f fixture) {
	f.remembering("copies", "")
	both := func(change func(*sink.Row)) func(a, b *sink.Row) {
		return func(a, b *sink.Row) { change(a); change(b) }
	}
	payload := func(text string) func(a, b *sink.Row) {
		return func(a, b *sink.Row) { *a, *b = sale(1, "t1", text), sale(2, "t1", text) }
	}
	headers := func(text string) func(a, b *sink.Row) {
		return both(func(r *sink.Row) { r.Headers = []byte(text) })
	}
	f.sql(`ALTER TABLE copies.sales ADD total numeric GENERATED ALWAYS AS ((data->>'total')::numeric) STORED`, "")
	for _, c := range []struct {
		name           string
		change         func(a, b *sink.Row)
		within, across int // rows
	}{
		{"equal", func(_, _ *sink.Row) {}, 0, 0},
		{"other edge", func(_, b *sink.Row) { b.Edge = "york" }, 1, 0},
		{"other subject", func(_, b *sink.Row) { b.Subject = "refund" }, 1, 1},
		{"other ID", func(_, b *sink.Row) { b.Headers = []byte(`{"Nats-Msg-Id":"t2"}`) }, 1, 1},
		{"the hub's clients", both(func(r *sink.Row) { r.Edge = "" }), 0, 0},
		{"unknown edges", both(func(r *sink.Row) { r.Edge, r.UnknownEdge = "", true }), 1, 0},
		{"no ID", headers(`{"A":"b"}`), 1, 1},
		{"empty ID", headers(`{"Nats-Msg-Id":""}`), 1, 1},
		{"escaped ID", headers(`{"A":"b","Nats-Msg-Id":"\u003cé\"\\"}`), 0, 0},
		{"two IDs", headers(`{"Nats-Msg-Id":["a","b"]}`), 0, 0},
		{"bytes", payload("\x00\xff"), 0, 0},
		{"empty", payload(""), 0, 0},
		{"array", payload(`["a"]`), 0, 0},
		{"refused", payload(`{"total":"2,50"}`), 0, 0},
	} {
		for across, rows := range map[bool]int{false: c.within, true: c.across} {
			a, b := sale(1, "t1", "1"), sale(2, "t1", "1")
			c.change(&a, &b)
			w := f.writer(Options{Schema: "copies", Table: "sales", Deduplicate: true, AcrossEdges: across, Remember: true})
			f.sql(`TRUNCATE copies.sales, copies.petiole_changes, copies.petiole_sinks`, "")
			must(f, w.openAndWrite(a))
			f.in(w, `SET petiole.reason = 'void'; DELETE FROM sales`, "")
			must(f, w.openAndWrite(a, b))
			f.in(w, fmt.Sprintf("SELECT count(*) FROM sales -- %s, %v", c.name, across), fmt.Sprint(rows))
			w.Close()
		}
	}
}

// A clerk's transaction is open while the sink writes the same message again.
func testOvertakenCommit(f fixture) {
	w := f.remembering("overtaken", "")
	must(f, w.write(row(1, "1"), row(2, "2")))
	clerk := f.writer(Options{Table: "clerk"})
	must(f, clerk.connect(clerk.ctx))
	must(f, clerk.conn.Exec(clerk.ctx, `BEGIN; SET LOCAL petiole.reason = 'void'; DELETE FROM overtaken.sales WHERE seq = 1`).Close())
	written := make(chan error)
	go func() { written <- w.write(row(1, "1"), row(3, "3")) }()
	for waits := false; !waits; time.Sleep(10 * time.Millisecond) {
		_, err := clerk.query(clerk.ctx, &waits, `SELECT to_json(count(*) > 0) FROM pg_locks WHERE NOT granted`)
		must(f, err)
	}
	must(f, clerk.conn.Exec(clerk.ctx, `COMMIT`).Close())
	if err := <-written; !errors.Is(err, sink.ErrConflict) {
		f.Fatalf("the commit has ended with %v", err)
	}
	must(f, w.openAndWrite(row(1, "1"), row(3, "3")))
	f.wantRows(w, "2 3")
}
