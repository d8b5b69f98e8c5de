package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/pgtest"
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

// forgets demands that the records have a problem, and that rows go on. It returns the last SQL of the error.
func (f fixture) forgets(w *writer, cause string) (remedy string) {
	f.Helper()
	err := w.Remember(w.ctx)
	wantError(f, err, sink.ErrNoRecords.Error(), cause)
	must(f, w.write(row(w.position.Sequence+1, "1")))
	parts := strings.Split(fmt.Sprint(err), " run ")
	return parts[len(parts)-1]
}

// voids demands that a deletion with a reason outlasts the row's message.
func (f fixture) voids(w *writer) {
	f.Helper()
	must(f, w.Remember(w.ctx))
	r := row(w.position.Sequence+1, "1")
	must(f, w.write(r))
	must(f, w.write(row(r.Seq+1, "2")))
	table := w.qualify(w.options.Table)
	f.sql(fmt.Sprintf("SET petiole.reason = 'void'; DELETE FROM %s WHERE seq = %d", table, r.Seq), "")
	must(f, w.write(r, row(r.Seq+2, "3")))
	f.sql(fmt.Sprintf("SELECT count(*) FROM %s WHERE seq = %d", table, r.Seq), "0")
}

// The sink may only read and insert rows, and a clerk may only change them. The table's owner is a role or a superuser.
func testRecordsRights(f fixture) {
	f.sql("CREATE USER narrow PASSWORD '"+pgtest.Password+"'; CREATE ROLE cashier; CREATE ROLE keeper", "")
	for tableOwner, recordsOwner := range map[string]string{"keeper": "keeper", "postgres": "narrow"} {
		schema := "narrow_" + tableOwner
		f.sql(fmt.Sprintf(`CREATE SCHEMA %[1]s AUTHORIZATION %[2]s; SET ROLE %[2]s; SET search_path = %[1]s;
			CREATE TABLE sales %[3]s; CREATE TABLE petiole_sinks %[4]s; CREATE TABLE petiole_sink_events %[5]s;
			GRANT USAGE ON SCHEMA %[1]s TO narrow, cashier; GRANT SELECT, UPDATE, DELETE ON sales TO cashier;
			GRANT SELECT, INSERT ON sales TO narrow; GRANT ALL ON petiole_sinks, petiole_sink_events TO narrow`,
			schema, tableOwner, rowsShape.definition(), positionsShape.definition(), eventsShape.definition()), "")
		w := f.writer(Options{URL: strings.Replace(f.server.URL("shop"), pgtest.User, "narrow", 1), Schema: schema, Table: "sales", Remember: true})
		must(f, w.open())
		f.sql(f.forgets(w, "may not create"), "")
		f.voids(w)
		f.in(w, `SELECT relowner::regrole, proowner::regrole FROM pg_class, pg_proc
			WHERE pg_class.oid = 'petiole_changes'::regclass AND pg_proc.oid = 'petiole_remember'::regproc`, recordsOwner+"|"+recordsOwner)
		f.in(w, `SET SESSION AUTHORIZATION cashier; UPDATE sales SET data = '7' WHERE seq = 1;
			SELECT has_table_privilege('petiole_changes', 'SELECT, INSERT, UPDATE, DELETE'), has_function_privilege('petiole_remember()', 'EXECUTE');
			RESET SESSION AUTHORIZATION; SELECT changed_by FROM petiole_changes WHERE change = 'corrected'`, "f|f\ncashier")

		f.in(w, "REVOKE UPDATE ON petiole_changes FROM narrow", "")
		f.sql(f.forgets(w, "lacks a right"), "")
		f.in(w, "REVOKE SELECT ON petiole_changes FROM narrow", "")
		err := w.openAndWrite(row(1, "1"))
		wantError(f, err, "the rows wait; run GRANT")
		_, remedy, _ := strings.Cut(fmt.Sprint(err), "; run ")
		f.sql(remedy, "")
		must(f, w.openAndWrite(row(100, "1")))
		f.voids(w)
	}
}

// The sink fixes what it can, and each remedy for the rest works.
func testRecordsFaults(f fixture) {
	w := f.remembering("faults", partitioned)
	for _, loss := range []string{"DROP TRIGGER petiole_delete ON sales", "DROP FUNCTION petiole_remember CASCADE", "DROP TABLE petiole_changes"} {
		f.in(w, loss, "")
		f.voids(w)
	}
	for _, change := range []string{"sales DISABLE TRIGGER petiole_update", "early DISABLE TRIGGER petiole_delete", "sales ENABLE REPLICA TRIGGER petiole_delete"} {
		f.in(w, "ALTER TABLE "+change, "")
		f.sql(f.forgets(w, "disabled"), "")
		f.voids(w)
	}

	f.in(w, "DROP TRIGGER petiole_update ON sales", "")
	clerk := f.writer(Options{Table: "clerk"})
	must(f, clerk.connect(clerk.ctx))
	must(f, clerk.conn.Exec(clerk.ctx, "BEGIN; LOCK faults.sales IN ROW EXCLUSIVE MODE").Close())
	f.forgets(w, "lock timeout")
	clerk.Close()
	f.voids(w)

	f.in(w, "ALTER TABLE sales RENAME TO receipts; SET ROLE petiole; CREATE VIEW shown AS TABLE receipts", "")
	renamed := f.writer(Options{Schema: "faults", Table: "receipts", Remember: true})
	must(f, renamed.openAndWrite(row(100, "1")))
	f.voids(renamed)
	view := f.writer(Options{Schema: "faults", Table: "shown", Remember: true})
	must(f, view.openAndWrite(row(200, "1")))
	f.forgets(view, "is a view")
	f.in(w, "ALTER TABLE petiole_changes DROP receipt", "")
	f.forgets(renamed, "receipt bytea")
}

// Only a publication that takes new tables withholds the records.
func testPublishedRecords(f fixture) {
	for published, withheld := range map[string]bool{"ALL TABLES": true, "TABLES IN SCHEMA published": true, "TABLE published.sales": false} {
		f.sql("CREATE SCHEMA published AUTHORIZATION petiole", "")
		o := Options{Schema: "published", Table: "sales"}
		must(f, f.writer(o).open())
		f.sql("SET client_min_messages = error; CREATE PUBLICATION reports FOR "+published, "")
		o.Remember = true
		w := f.writer(o)
		must(f, w.open())
		if withheld {
			remedy := f.forgets(w, `"reports"; first at each subscriber, run CREATE TABLE`)
			f.sql("SELECT to_regclass('published.petiole_changes'); "+remedy, "")
		}
		f.voids(w)
		f.sql("UPDATE published.petiole_changes SET erased_by = 'anna'", "")
		f.sql("SET client_min_messages = error; DROP PUBLICATION reports; DROP SCHEMA published CASCADE", "")
	}
}

// Names stay text, and the sinks of a schema share the records without mixing them up.
func testRecordsNames(f fixture) {
	const schema = `a$$ $q$'"\ {changes}`
	f.voids(f.remembering(schema, ""))
	other := f.writer(Options{Schema: schema, Table: `é'); "$$ \{table}`, Remember: true})
	must(f, other.openAndWrite(row(1, "1")))
	f.wantRows(other, "1")
	f.voids(other)
}
