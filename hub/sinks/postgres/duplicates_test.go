package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/pgtest"
)

func sale(seq uint64, id, payload string) sink.Row {
	r := row(seq, payload)
	r.Edge, r.Headers = "leeds", fmt.Appendf(nil, `{"Nats-Msg-Id":%q}`, id)
	return r
}

func (f fixture) wantRows(w *writer, seqs string) {
	f.Helper()
	f.sql("SELECT string_agg(seq::text, ' ' ORDER BY seq) FROM "+w.qualify(w.options.Table), seqs)
}

// Each pair of messages comes in both orders, in one batch and in two.
func testDuplicates(f fixture) {
	long := ""
	for len(long) < 10_000 {
		long += rand.Text()
	}
	payloads := func(x, y string) func(a, b *sink.Row) {
		return func(a, b *sink.Row) { *a, *b = sale(0, "1", x), sale(0, "1", y) }
	}
	headers := func(x, y string) func(a, b *sink.Row) {
		return func(a, b *sink.Row) { a.Headers, b.Headers = []byte(x), []byte(y) }
	}
	ids := func(x, y string) func(a, b *sink.Row) {
		return headers(`{"Nats-Msg-Id":`+x+`}`, `{"Nats-Msg-Id":`+y+`}`)
	}
	cases := []struct {
		name           string
		change         func(a, b *sink.Row)
		within, across uint64 // rows
	}{
		{"equal", func(_, _ *sink.Row) {}, 1, 1},
		{"other edge", func(_, b *sink.Row) { b.Edge = "york" }, 2, 1},
		{"one edge", func(_, b *sink.Row) { b.Edge = "" }, 2, 1},
		{"the hub's clients", func(a, b *sink.Row) { a.Edge, b.Edge = "", "" }, 1, 1},
		{"unknown edges", func(a, b *sink.Row) { a.Edge, a.UnknownEdge = "", true; *b = *a }, 2, 1},
		{"other subject", func(_, b *sink.Row) { b.Subject = "refund" }, 2, 2},
		{"long subject", func(a, b *sink.Row) { a.Subject, b.Subject = long, long }, 1, 1},
		{"other ID", ids(`"1"`, `"2"`), 2, 2},
		{"empty ID", ids(`""`, `""`), 2, 2},
		{"two IDs", ids(`["1","2"]`, `["1","2"]`), 1, 1},
		{"long ID", ids(`"`+long+`"`, `"`+long+`"`), 1, 1},
		{"other long ID", ids(`"`+long+`1"`, `"`+long+`2"`), 2, 2},
		{"no headers", headers("", ""), 2, 2},
		{"no ID", headers(`{"A":"Nats-Msg-Id"}`, `{"A":"Nats-Msg-Id"}`), 2, 2},
		{"other header", ids(`"1","Try":"1"`, `"1","Try":"2"`), 1, 1},
		{"other JSON", payloads("1", "2"), 2, 2},
		{"other spelling", payloads(`{"a":2.5,"b":1}`, `{"b": 1, "a": 2.50}`), 1, 1},
		{"null", payloads("null", "null"), 1, 1},
		{"bytes", payloads("\x00"+long, "\x00"+long), 1, 1},
		{"other bytes", payloads("\xff", "\xfe"), 2, 2},
		{"empty", payloads("", ""), 1, 1},
		{"repaired", func(a, b *sink.Row) { *a = sale(0, "1", "[nan]"); a.Repaired = []byte("[null]"); *b = *a }, 1, 1},
		{"equal after repair", func(a, b *sink.Row) { payloads("[nan]", "[null]")(a, b); a.Repaired = b.Payload }, 2, 2},
	}
	for _, across := range []bool{false, true} {
		w := f.writer(Options{Table: fmt.Sprint("across_", across), Deduplicate: true, AcrossEdges: across})
		must(f, w.open())
		for _, c := range cases {
			for variant := range 4 {
				pair, before := []sink.Row{sale(0, "1", "1"), sale(0, "1", "1")}, w.position
				c.change(&pair[variant%2], &pair[1-variant%2])
				for i := range pair {
					r, next := &pair[i], row(before.Sequence+1+uint64(i), "")
					r.Seq, r.ID, r.Time, r.Subject = next.Seq, next.ID, next.Time, fmt.Sprint(r.Subject, before.Sequence)
				}
				for batch := range slices.Chunk(pair, 1+variant/2) {
					must(f, w.write(batch...))
				}
				want := map[bool]uint64{false: c.within, true: c.across}[across]
				if p := w.position; p.Written+p.Raw != before.Written+before.Raw+want || p.Repeated != before.Repeated+2-want || len(p.State.Latest) > 0 {
					f.Errorf("%s, variant %d, across edges %v: from %+v to %+v, want %d rows", c.name, variant, across, before.Counts, p, want)
				}
			}
		}
		f.sql("SELECT count(*) FROM "+w.options.Table, fmt.Sprint(w.position.Written+w.position.Raw))
	}
}

// A partitioned table has duplicates before the setting is turned on. Later it is turned off and on again.
func testLateDeduplication(f fixture) {
	f.sql("SET ROLE petiole; CREATE TABLE years"+rowsShape.definition()+"PARTITION BY RANGE (time);"+
		"CREATE TABLE years_old PARTITION OF years FOR VALUES FROM (MINVALUE) TO ('2010-12-01 08:26:03')", "")
	off, on := f.writer(Options{Table: "years"}), f.writer(Options{Table: "years", Deduplicate: true})
	rows := []sink.Row{sale(1, "a", "1"), sale(2, "a", "1"), sale(3, "a", "1"), sale(4, "b", "1"), sale(5, "b", "1")}
	must(f, off.openAndWrite(rows[:2]...))
	must(f, on.openAndWrite(rows[2]))
	f.sql("CREATE TABLE years_new PARTITION OF years DEFAULT", "")
	must(f, off.openAndWrite(rows[3]))
	if err := on.write(rows[4]); !errors.Is(err, sink.ErrConflict) {
		f.Fatalf("a commit after another writer's: %v", err)
	}
	must(f, on.openAndWrite(rows[4]))
	must(f, on.openAndWrite())
	f.sql("DELETE FROM petiole_sinks WHERE name = 'years'", "")
	must(f, on.openAndWrite(rows...))
	f.wantRows(on, "1 2 4")

	f.sql("DELETE FROM years WHERE seq = 4", "") // the refill has added no row, but must know the newest
	must(f, on.openAndWrite(sale(6, "b", "1")))
	f.wantRows(on, "1 2 6")
	f.sql("SELECT kind FROM petiole_sink_events WHERE name = 'years'", "refill\nmissing")
}

// The table's key no longer finds a row whose time was edited.
func testEditedTime(f fixture) {
	for _, across := range []bool{false, true} {
		w := f.writer(Options{Table: fmt.Sprint("edited_", across), Deduplicate: true, AcrossEdges: across})
		rows := []sink.Row{sale(1, "a", "1"), sale(2, "b", "1")}
		must(f, w.openAndWrite(rows...))
		f.sql("UPDATE "+w.options.Table+" SET time = time - interval '1 day' WHERE seq = 1", "")
		must(f, w.write(rows...))
		f.wantRows(w, "1 2")
	}
}

// A duplicate meets no constraint, and is found although the table has refused the first payload.
func testRefusedDuplicates(f fixture) {
	w := f.writer(Options{Table: "strict", Deduplicate: true})
	must(f, w.open())
	f.sql("ALTER TABLE strict ADD n int GENERATED ALWAYS AS ((data->>'n')::int) STORED, ADD UNIQUE (headers)", "")
	deep := func(seq uint64) sink.Row {
		r := sale(seq, "c", strings.Repeat("[", 200_000)+strings.Repeat("]", 200_000))
		r.JSON = true
		return r
	}
	must(f, w.write(sale(1, "a", "1"), sale(2, "a", "1"), sale(3, "b", `{"n":"x"}`), deep(4)))
	must(f, w.write(sale(5, "b", `{"n":"x"}`)))
	must(f, w.write(deep(6)))
	f.wantRows(w, "1 3 4")
	if latest := w.position.State.Latest; len(latest) != 1 || latest[0].Count != 2 {
		f.Error(latest)
	}
}

func testIndexRemedies(f fixture) {
	remedy := func(w *writer, cause string) string {
		err := w.open()
		wantError(f, err, cause)
		_, sql, _ := strings.Cut(fmt.Sprint(err), " run ")
		return sql
	}
	must(f, f.writer(Options{Table: "owned"}).openAndWrite(sale(1, "a", "1"), sale(2, "a", "1")))
	f.sql("ALTER TABLE owned OWNER TO postgres; GRANT ALL ON owned TO "+pgtest.User+"; CREATE VIEW viewed AS SELECT * FROM owned", "")
	wantError(f, f.writer(Options{Table: "viewed", Deduplicate: true}).open(), "a view")
	w := f.writer(Options{Table: "owned", Deduplicate: true})
	create := remedy(w, "may not create")
	if _, err := f.server.SQL("shop", strings.Replace(create, "INDEX", "UNIQUE INDEX CONCURRENTLY", 1)); err == nil {
		f.Fatal("the concurrent build has not failed")
	}
	f.sql(remedy(w, "unfinished")+";"+create, "")
	must(f, w.openAndWrite(sale(3, "a", "1")))
	f.wantRows(w, "1 2")
}

// The build waits for a writer, but not for a reader. Two nodes build one index.
func testIndexBuild(f fixture) {
	o := Options{Table: "busy", Deduplicate: true}
	w, second, user := f.writer(o), f.writer(o), f.writer(Options{Table: "busy"})
	must(f, user.openAndWrite(sale(1, "a", "1")))
	must(f, user.conn.Exec(w.ctx, "BEGIN; SELECT FROM busy; SAVEPOINT reading; DELETE FROM busy").Close())
	ended, cancel := context.WithCancel(w.ctx)
	cancel()
	for _, node := range []*writer{w, second} {
		must(f, node.prepare(w.ctx))
		must(f, node.findIndex(w.ctx))
		_, _, err := node.Open(ended)
		wantError(f, err, "is building")
	}
	f.wantRows(w, "1")
	must(f, user.conn.Exec(w.ctx, "ROLLBACK TO reading").Close())
	must(f, second.open())
	must(f, w.openAndWrite(sale(2, "a", "1")))
	user.Close()

	f.sql("DROP INDEX busy_deduplicate", "")
	wantError(f, w.write(sale(3, "a", "1")), "is gone")
	must(f, w.openAndWrite(sale(3, "a", "1")))
	f.wantRows(w, "1")

	f.sql("ALTER TABLE busy RENAME TO idle", "")
	must(f, f.writer(Options{Table: "idle", Deduplicate: true}).open())
	must(f, w.open())
	f.sql("SELECT tablename, indexname FROM pg_indexes WHERE indexname ~ '^(busy|idle)_dedup' ORDER BY 1", "busy|busy_deduplicate1\nidle|busy_deduplicate")
}

// A trigger refuses the build if any time limit of this server is in force.
func testIndexTimeLimits(f fixture) {
	const limits = `FROM pg_settings WHERE name ~ '^(statement|lock|transaction)_timeout$'`
	w := f.writer(Options{Table: "limited", Deduplicate: true})
	must(f, w.prepare(w.ctx))
	must(f, w.conn.Exec(w.ctx, "SELECT set_config(name, '1h', false) "+limits).Close())
	f.sql(`CREATE FUNCTION unlimited() RETURNS event_trigger LANGUAGE plpgsql AS $$
		BEGIN ASSERT (SELECT bool_and(setting = '0') `+limits+`); END $$;
		CREATE EVENT TRIGGER unlimited ON ddl_command_end WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION unlimited()`, "")
	defer f.sql("DROP EVENT TRIGGER unlimited", "")
	must(f, w.findIndex(w.ctx))
	must(f, w.open())
}

// Many rows share an ID, and the statistics say that the table is empty. A search still reads few entries.
func testSearchCost(f fixture) {
	w := f.writer(Options{Table: "reused", Deduplicate: true})
	must(f, w.open())
	f.sql("CREATE INDEX ON reused (edge, subject); VACUUM ANALYZE reused", "")
	const n = 400
	var rows []sink.Row
	for i := range uint64(2 * n) {
		r := sale(i+1, "a", fmt.Sprint(i%n/20))
		r.Edge = fmt.Sprint(i % 20)
		rows = append(rows, r)
	}
	must(f, w.write(rows[:n]...))
	must(f, w.write(rows[n:]...))
	must(f, w.conn.Exec(w.ctx, "SELECT pg_stat_force_next_flush()").Close())
	var read int
	_, err := w.query(w.ctx, &read, "SELECT to_json(seq_tup_read + idx_tup_fetch) FROM pg_stat_user_tables WHERE relname = 'reused'")
	if err != nil || read < n || read > 6*n || w.position.Repeated != n {
		f.Errorf("the server has read %d rows to skip %d: %v", read, w.position.Repeated, err)
	}
}
