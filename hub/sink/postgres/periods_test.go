package postgres

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"petiole/hub/sink"
	"petiole/internal/fleet/book"
	"petiole/internal/testkit/pgtest"
)

func (w *writer) writePeriods(all sink.Periods, changed ...string) error {
	if _, err := w.ReadPeriods(w.ctx); err != nil {
		return err
	}
	p, err := w.WritePeriods(w.ctx, w.position, all, changed)
	if err == nil {
		w.position = p
	}
	return err
}

func testPeriods(f fixture) {
	const odd = `O'Hara "{periods}" \ $1`
	at := morning.Add(time.Microsecond)
	all := sink.Periods{"ely": {{State: book.Waiting}}, odd: {
		{Interval: book.Interval{Until: at}, State: book.Closed, Cause: book.SinkGap, Missing: new(uint64(12)), Signature: book.Signature{By: "admin", At: at, Reason: "');--"}},
		{Interval: book.Interval{Since: at}, State: book.Waiting},
	}}
	w, other := f.writer(Options{Table: "days"}), f.writer(Options{Table: "other days"})
	for _, each := range []*writer{w, other} {
		must(f, each.openAndWrite(row(1, "1")))
		must(f, each.writePeriods(all, all.Edges()...))
	}
	f.sql("SELECT * FROM petiole_periods WHERE name = 'days' AND edge <> 'ely' ORDER BY since",
		"days|"+odd+"|-infinity|2010-12-01 08:26:00.000001+00|closed|sink_gap|12|admin|2010-12-01 08:26:00.000001+00|');--\n"+
			"days|"+odd+"|2010-12-01 08:26:00.000001+00|infinity|waiting|||||")

	stale := w.position
	all["ely"] = []book.Period{{State: book.Complete}}
	must(f, w.writePeriods(all, "ely"))
	f.sql("SELECT count(*), count(DISTINCT xmin::text) FROM petiole_periods GROUP BY name ORDER BY name", "3|2\n3|1")
	must(f, w.write(row(2, "2")))

	wantConflict := func(p sink.Position) {
		f.Helper()
		if _, err := w.WritePeriods(w.ctx, p, nil, all.Edges()); !errors.Is(err, sink.ErrConflict) {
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

// The rows go on through each refusal, and its remedy works.
func testRefusedPeriods(f fixture) {
	f.sql("CREATE USER clerk PASSWORD '"+pgtest.Password+"'; CREATE SCHEMA tight; GRANT ALL ON SCHEMA tight TO clerk", "")
	o := Options{URL: strings.Replace(f.server.URL("shop"), pgtest.User, "clerk", 1), Schema: "tight", Table: "sales"}
	w, all := f.writer(o), sink.Periods{"ely": {{State: book.Waiting}}}
	must(f, w.open())
	refused := func(cause string) (remedy string) {
		f.Helper()
		err := w.writePeriods(all, "ely")
		wantError(f, err, sink.ErrNoPeriods.Error(), cause)
		must(f, w.write(row(w.position.Sequence+1, "1")))
		_, remedy, _ = strings.Cut(fmt.Sprint(err), "; run ")
		return remedy
	}
	f.sql("REVOKE CREATE ON SCHEMA tight FROM clerk", "")
	f.sql(refused("may not create"), "")
	must(f, w.writePeriods(all, "ely"))
	f.sql("REVOKE INSERT ON tight.petiole_periods FROM clerk", "")
	f.sql(refused("permission denied"), "")
	must(f, w.writePeriods(all, "ely"))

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
	all := sink.Periods{"ely": {{State: book.Waiting}}}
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
			err := w.writePeriods(all, "ely")
			wantError(f, err, sink.ErrNoPeriods.Error(), `"reports"; first at each subscriber, run CREATE TABLE`)
			f.sql("SELECT to_regclass('"+schema+".petiole_periods')", "")
			must(f, w.write(row(2, "2")))
			_, remedy, _ := strings.Cut(fmt.Sprint(err), "database, run ")
			f.sql(remedy, "")
		}
		must(f, w.writePeriods(all, "ely"))
		f.sql("SET client_min_messages = error; DROP PUBLICATION reports; DROP SCHEMA "+schema+" CASCADE", "")
	}
}
