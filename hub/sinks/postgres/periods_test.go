package postgres

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/internal/testkit/pgtest"
)

func (w *writer) writePeriods(all sink.Periods) error {
	stored, err := w.ReadPeriods(w.ctx)
	if err != nil {
		return err
	}
	p, err := w.WritePeriods(w.ctx, w.position, all, stored)
	if err == nil {
		w.position = p
	}
	return err
}

func testPeriods(f fixture) {
	const odd = `O'Hara "{periods}" \ $1`
	at := morning.Add(time.Microsecond)
	all := sink.Periods{"ely": {{State: completeness.Waiting}}, odd: {
		{Until: at, State: completeness.Closed, Cause: completeness.SinkGap, Missing: new(uint64(12)), By: "admin", At: at, Reason: "');--"},
		{Since: at, State: completeness.Waiting},
	}}
	w, other := f.writer(Options{Table: "days"}), f.writer(Options{Table: "other days"})
	for _, each := range []*writer{w, other} {
		must(f, each.openAndWrite(row(1, "1")))
		must(f, each.writePeriods(all))
	}
	f.sql("SELECT * FROM petiole_periods WHERE name = 'days' AND edge <> 'ely' ORDER BY since",
		"days|"+odd+"|-infinity|2010-12-01 08:26:00.000001+00|closed|sink_gap|12|admin|2010-12-01 08:26:00.000001+00|');--\n"+
			"days|"+odd+"|2010-12-01 08:26:00.000001+00|infinity|waiting|||||")

	stale := w.position
	all["ely"] = []completeness.Period{{State: completeness.Complete}}
	must(f, w.writePeriods(all))
	f.sql("SELECT count(*), count(DISTINCT xmin::text) FROM petiole_periods GROUP BY name ORDER BY name", "3|2\n3|1")
	must(f, w.write(row(2, "2")))

	wantConflict := func(p sink.Position) {
		f.Helper()
		if _, err := w.WritePeriods(w.ctx, p, nil, all); !errors.Is(err, sink.ErrConflict) {
			f.Errorf("got %v, want a conflict", err)
		}
	}
	wantConflict(stale)
	f.sql("TRUNCATE days", "")
	wantConflict(w.position)
	must(f, w.conn.Exec(w.ctx, "SET TIME ZONE 'Asia/Kathmandu'").Close())
	if got, err := w.ReadPeriods(w.ctx); err != nil || !reflect.DeepEqual(got, all) {
		f.Errorf("read %v, %v; want %v", got, err, all)
	}
}

// A mark and a question about one day read no old rows, and each edit of that day shows.
func testOldPeriods(f fixture) {
	const shops, days = 100, 100
	day := func(n int) time.Time { return morning.AddDate(0, 0, n) }
	markedAt := func(mark time.Time) sink.Periods {
		var list []completeness.Period
		var since time.Time
		for n := 1; n <= days; n++ {
			list = append(list, completeness.Period{Since: since, Until: day(n), State: completeness.States[n%2]})
			since = day(n)
		}
		list[days-1].Until = mark
		list = append(list, completeness.Period{Since: mark, State: completeness.Waiting})
		all := sink.Periods{}
		for shop := range shops {
			all[fmt.Sprint("shop-", shop)] = list
		}
		return all
	}
	f.sql("CREATE SCHEMA aged AUTHORIZATION "+pgtest.User, "")
	w := f.writer(Options{Schema: "aged", Table: "sales"})
	must(f, w.openAndWrite(row(1, "1")))
	stored, all := markedAt(day(days+2)), markedAt(day(days+3))
	must(f, w.writePeriods(stored))
	f.sql("ANALYZE aged.petiole_periods", "")
	has := func(want bool) {
		f.Helper()
		got, err := w.HasPeriods(w.ctx, all, completeness.Interval{Since: day(days + 1), Until: day(days + 2)})
		if err != nil || got != want {
			f.Fatalf("HasPeriods gives %v, %v", got, err)
		}
	}
	visited := func() (rows int) {
		must(f, w.conn.Exec(w.ctx, "SELECT pg_stat_force_next_flush()").Close())
		const sum = `SELECT to_json(seq_tup_read + idx_tup_fetch) FROM pg_stat_user_tables WHERE relid = 'aged.petiole_periods'::regclass`
		_, err := w.query(w.ctx, &rows, sum)
		must(f, err)
		return rows
	}

	before := visited()
	var err error
	w.position, err = w.WritePeriods(w.ctx, w.position, all, stored)
	must(f, err)
	has(true)
	if n := visited() - before; n < 3*shops || n > 4*shops {
		f.Errorf("the server has visited %d rows for %d shops", n, shops)
	}
	f.sql("SELECT count(*) FROM aged.petiole_periods GROUP BY xmin::text ORDER BY 1", fmt.Sprint(2*shops, "\n", (days-1)*shops))

	for _, edit := range []string{
		"UPDATE aged.petiole_periods SET state = 'gap' WHERE edge = 'shop-1'",
		"UPDATE aged.petiole_periods SET until = '-infinity' WHERE edge = 'shop-1' AND until < 'infinity'",
		"DELETE FROM aged.petiole_periods WHERE edge = 'shop-1'",
		"INSERT INTO aged.petiole_periods SELECT * FROM aged.petiole_periods WHERE edge = 'shop-1'",
		"INSERT INTO aged.petiole_periods VALUES ('sales', 'other', '-infinity', 'infinity', 'complete')",
		"DROP TABLE aged.petiole_periods",
	} {
		f.sql(edit, "")
		has(false)
		must(f, w.writePeriods(all))
		if got, err := w.ReadPeriods(w.ctx); err != nil || !got.Equal(all) {
			f.Fatalf("%s: the periods are not fixed: %v", edit, err)
		}
	}
}

// The rows go on through each refusal, and its remedy works.
func testRefusedPeriods(f fixture) {
	f.sql("CREATE USER clerk PASSWORD '"+pgtest.Password+"'; CREATE SCHEMA tight; GRANT ALL ON SCHEMA tight TO clerk", "")
	o := Options{URL: strings.Replace(f.server.URL("shop"), pgtest.User, "clerk", 1), Schema: "tight", Table: "sales"}
	w, all := f.writer(o), sink.Periods{"ely": {{State: completeness.Waiting}}}
	must(f, w.open())
	refused := func(cause string) (remedy string) {
		f.Helper()
		err := w.writePeriods(all)
		wantError(f, err, sink.ErrNoPeriods.Error(), cause)
		must(f, w.write(row(w.position.Sequence+1, "1")))
		_, remedy, _ = strings.Cut(fmt.Sprint(err), "; run ")
		return remedy
	}
	f.sql("REVOKE CREATE ON SCHEMA tight FROM clerk", "")
	f.sql(refused("may not create"), "")
	must(f, w.writePeriods(all))
	f.sql("REVOKE INSERT ON tight.petiole_periods FROM clerk", "")
	f.sql(refused("permission denied"), "")
	must(f, w.writePeriods(all))

	locker := f.writer(o)
	must(f, locker.open())
	must(f, locker.conn.Exec(w.ctx, "BEGIN; LOCK tight.petiole_periods").Close())
	refused("lock timeout")
	locker.Close()
	f.sql("ALTER TABLE tight.petiole_periods DROP reason", "")
	refused("reason text")
}

// Only an upgrade under a publication that takes new tables withholds the periods.
func testPublishedPeriods(f fixture) {
	all := sink.Periods{"ely": {{State: completeness.Waiting}}}
	for i, c := range []struct {
		published, digest string
		withheld          bool
	}{
		{"ALL TABLES", "", true},
		{"ALL TABLES", sink.OldPosition, true},
		{"TABLES IN SCHEMA {schema}", sink.OldPosition, true},
		{"ALL TABLES", "new", false},
		{"TABLES IN SCHEMA public", sink.OldPosition, false},
		{"TABLE {schema}.sales", sink.OldPosition, false},
	} {
		schema := fmt.Sprint("published_", i)
		f.sql("CREATE SCHEMA "+schema+" AUTHORIZATION "+pgtest.User, "")
		w := f.writer(Options{Schema: schema, Table: "sales"})
		must(f, w.open())
		w.position.State.Periods.Digest = c.digest
		must(f, w.write(row(1, "1")))
		f.sql("SET client_min_messages = error; CREATE PUBLICATION reports FOR "+strings.ReplaceAll(c.published, "{schema}", schema), "")
		if c.withheld {
			err := w.writePeriods(all)
			wantError(f, err, sink.ErrNoPeriods.Error(), `"reports"; first at each subscriber, run CREATE TABLE`)
			f.sql("SELECT to_regclass('"+schema+".petiole_periods')", "")
			must(f, w.write(row(2, "2")))
			_, remedy, _ := strings.Cut(fmt.Sprint(err), "database, run ")
			f.sql(remedy, "")
		}
		must(f, w.writePeriods(all))
		f.sql("SET client_min_messages = error; DROP PUBLICATION reports; DROP SCHEMA "+schema+" CASCADE", "")
	}
}
