package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/sinks/sink"
)

func (f fixture) wantPresence(w *writer, rows []sink.Row, want ...sink.Presence) {
	f.Helper()
	got, err := w.LookUp(w.ctx, rows)
	if must(f, err); !slices.Equal(got, want) {
		f.Fatalf("got %+v, want %+v", got, want)
	}
}

func testLookUp(f fixture) {
	w := f.writer(Options{Table: "counted", Deduplicate: true})
	rows := []sink.Row{sale(1, "a", "1"), sale(2, "a", "1"), sale(3, "b", "\xff"), sale(4, "c", "4"), sale(5, "c", "4"), sale(6, "d", "6"), sale(7, "e", "7")}
	must(f, w.openAndWrite(rows...))
	f.sql("DELETE FROM counted WHERE seq = 4; UPDATE counted SET data = '{}' WHERE seq = 6", "")
	rows[6].Seq = 9 // as after a restore of the hub
	f.wantPresence(w, rows, sink.Presence{Row: true, Seq: 1}, sink.Presence{Duplicate: true}, sink.Presence{Row: true, Seq: 3, NoData: true},
		sink.Presence{}, sink.Presence{}, sink.Presence{Row: true, Seq: 6}, sink.Presence{Row: true, Seq: 7})

	var err error
	w.position, err = w.Commit(w.ctx, &sink.Batch{Rows: rows[3:5], Position: w.position, Refill: true})
	must(f, err)
	f.wantPresence(w, rows[3:5], sink.Presence{Row: true, Seq: 4}, sink.Presence{Duplicate: true})
	f.sql("DELETE FROM counted WHERE seq = 7", "")
	if err := w.write(); !errors.Is(err, sink.ErrConflict) {
		f.Fatalf("after a refill, the loss of the newest row gives %v", err)
	}
}

func testLookUpInPartitions(f fixture) {
	f.sql("SET ROLE petiole; CREATE TABLE months"+rowsShape.definition()+"PARTITION BY RANGE (time);"+
		"CREATE TABLE months_old PARTITION OF months FOR VALUES FROM (MINVALUE) TO ('2010-12-01');"+
		"CREATE TABLE months_new PARTITION OF months FOR VALUES FROM ('2010-12-01') TO (MAXVALUE)", "")
	w, rows := f.writer(Options{Table: "months"}), []sink.Row{row(1, "1"), row(2, "2")}
	rows[0].Time = morning.AddDate(0, -1, 0)
	must(f, w.openAndWrite(rows...))
	f.sql("DROP TABLE months_old", "")
	f.wantPresence(w, rows, sink.Presence{}, sink.Presence{Row: true, Seq: 2})
	_, err := w.Commit(w.ctx, &sink.Batch{Rows: rows[:1], Position: w.position, Refill: true})
	wantError(f, err, "partition")
	must(f, w.openAndWrite(row(3, "3")))
}

func testHiddenRows(f fixture) {
	w := f.writer(Options{Table: "hidden"})
	must(f, w.openAndWrite(row(1, "1")))
	f.sql("ALTER TABLE hidden OWNER TO postgres, ENABLE ROW LEVEL SECURITY; GRANT SELECT, INSERT ON hidden TO petiole;"+
		"CREATE POLICY shops ON hidden FOR SELECT USING (edge = current_user)", "")
	_, remedy, found := strings.Cut(fmt.Sprint(w.open()), "; run ")
	if !found {
		f.Fatalf("hidden rows give the events %v", w.events)
	}
	f.sql(remedy, "")
	if must(f, w.open()); len(w.events) > 0 || !w.position.Latest.Equal(row(1, "1").Time) {
		f.Fatalf("events: %v; the latest row is of %v", w.events, w.position.Latest)
	}
	must(f, w.write(row(2, "2")))
	f.sql("TRUNCATE hidden", "")
	if must(f, w.open()); len(w.events) != 1 {
		f.Fatalf("events: %v", w.events)
	}
}
