package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/pgtest"
	"petiole/internal/testkit/testwait"
)

func (f fixture) defaultWriter(table string) *writer {
	w := f.writer(Options{Table: table, Deduplicate: true, DeduplicateByDefault: true})
	must(f, w.open())
	return w
}

// awaitIndex calls Index until the work in the background has ended.
func (f fixture) awaitIndex(w *writer, surveyed bool) (survey *sink.Survey, err error) {
	testwait.Until(f, "the index", func() bool {
		survey, err = w.Index(w.ctx, surveyed)
		return !errors.Is(err, sink.ErrIndexing)
	})
	return survey, err
}

// daily returns a sale of york, whose till begins each day with the same ID.
func daily(seq uint64, payload string) sink.Row {
	r := sale(seq, "1", payload)
	r.Edge, r.ReusesIDs = "york", true
	return r
}

func testDefaultIndex(f fixture) {
	must(f, f.writer(Options{Table: "upgraded"}).openAndWrite(sale(1, "a", "1"), sale(2, "a", "1"), daily(3, "1"), daily(4, "2")))
	w := f.defaultWriter("upgraded")
	survey, err := w.Index(w.ctx, false)
	if err != nil || !slices.Equal(survey.Reusers, []string{"york"}) {
		f.Fatalf("the survey is %+v, %v", survey, err)
	}
	_, err = w.Index(w.ctx, true)
	must(f, err)
	must(f, w.write(sale(5, "a", "1"), daily(6, "1"), sale(7, "b", "1")))
	f.wantRows(w, "1 2 3 4 6 7")

	forgetful := f.defaultWriter("upgraded") // its position lacks the survey
	survey, err = forgetful.Index(w.ctx, false)
	if err != nil || !slices.Equal(survey.Reusers, []string{"york"}) {
		f.Fatalf("the survey of a table with the index is %+v, %v", survey, err)
	}

	f.sql("CREATE VIEW upgraded_view AS SELECT * FROM upgraded; GRANT ALL ON upgraded_view TO "+pgtest.User, "")
	view := f.defaultWriter("upgraded_view")
	if survey, err := view.Index(view.ctx, false); survey != nil || err != nil {
		f.Errorf("a view: %+v, %v", survey, err)
	}
}

// Rows flow while the partitions get their indexes.
func testDefaultIndexOfALargeTable(f fixture) {
	f.sql("SET ROLE petiole; CREATE TABLE large"+rowsShape.definition()+"PARTITION BY RANGE (time);"+
		"CREATE TABLE large_old PARTITION OF large FOR VALUES FROM (MINVALUE) TO ('2010-12-01 08:26:03');"+
		"CREATE TABLE large_new PARTITION OF large DEFAULT; ALTER TABLE large ALTER raw SET STORAGE EXTERNAL", "")
	bulk := row(1, strings.Repeat("x", smallTable+1<<20))
	must(f, f.writer(Options{Table: "large"}).openAndWrite(bulk, sale(2, "a", "1"), sale(3, "b", "1")))
	w, user := f.defaultWriter("large"), f.writer(Options{Table: "large"})
	if survey, err := f.awaitIndex(w, false); err != nil || len(survey.Reusers) > 0 {
		f.Fatalf("the survey is %+v, %v", survey, err)
	}

	must(f, user.connect(w.ctx))
	must(f, user.conn.Exec(w.ctx, "BEGIN; LOCK large IN ROW EXCLUSIVE MODE").Close()) // the build waits for this writer
	if _, err := w.Index(w.ctx, true); !errors.Is(err, sink.ErrIndexing) {
		f.Fatalf("the build begins with %v", err)
	}
	must(f, w.write(sale(4, "c", "1")))
	user.Close()
	_, err := f.awaitIndex(w, true)
	must(f, err)
	must(f, w.write(sale(5, "a", "1"), sale(6, "c", "1"), sale(7, "d", "1")))
	f.wantRows(w, "1 2 3 4 7")
}

func testDefaultIndexWithNarrowRights(f fixture) {
	must(f, f.writer(Options{Table: "narrow"}).openAndWrite(sale(1, "a", "1")))
	f.sql("ALTER TABLE narrow OWNER TO postgres; GRANT SELECT, INSERT ON narrow TO "+pgtest.User, "")
	w := f.defaultWriter("narrow")
	_, err := w.Index(w.ctx, false)
	must(f, err)
	_, err = w.Index(w.ctx, true)
	if !errors.Is(err, sink.ErrNoIndex) {
		f.Fatalf("got %v", err)
	}
	must(f, w.write(sale(2, "b", "1")))

	_, remedy, _ := strings.Cut(fmt.Sprint(err), " run ")
	f.sql(remedy, "")
	_, err = w.Index(w.ctx, true)
	must(f, err)
	must(f, w.write(sale(3, "a", "1"), sale(4, "c", "1")))
	f.wantRows(w, "1 2 4")
}
