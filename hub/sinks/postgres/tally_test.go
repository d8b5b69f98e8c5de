package postgres

import (
	"fmt"
	"slices"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
)

func testTally(f fixture) {
	f.sql("CREATE TABLE tallied"+rowsShape.definition()+"PARTITION BY RANGE (time);"+
		"CREATE TABLE tallied_old PARTITION OF tallied FOR VALUES FROM (MINVALUE) TO ('2010-12-01 08:26:03Z');"+
		"CREATE TABLE tallied_new PARTITION OF tallied DEFAULT; GRANT SELECT, INSERT ON tallied TO petiole", "")
	w := f.writer(Options{Table: "tallied"})
	rows := []sink.Row{row(1, "1"), row(2, "\xff"), row(3, "3"), row(4, "4"), row(5, "5"), row(6, "6"), row(7, "7")}
	rows[3].Time, rows[4].Time = rows[2].Time, rows[2].Time
	rows[5].Edge = "plant / gw"
	must(f, w.openAndWrite(rows...))

	rest := completeness.Interval{Since: rows[0].Time.Add(time.Nanosecond), Until: rows[6].Time}
	var got []string
	for i := 0; i < len(rows) && rest.Since.Before(rest.Until); i++ {
		slice, err := w.tally(w.ctx, rest, 1)
		must(f, err)
		for _, t := range slice.Edges {
			got = append(got, fmt.Sprintf("%d: %q %d %d", i, t.Edge, t.Rows, t.NoData))
		}
		rest.Since = slice.Until
	}
	if want := []string{`0: "" 4 1`, `1: "plant / gw" 1 0`}; !slices.Equal(got, want) {
		f.Errorf("the slices are %q, want %q", got, want)
	}
}

// Each case changes the row of a sale. Then a till's message with its ID may come, an hour later.
func testTallyOfChanges(f fixture) {
	const (
		original = `{"total": 2, "customer": "C-1"}`
		reason   = `SET petiole.reason = 'void'; `
		correct  = `UPDATE sales SET data = jsonb_set(data, '{total}', '3'); `
		move     = `UPDATE sales SET time = time + '1 day'; `
		remove   = `DELETE FROM sales; `
		erase    = `UPDATE petiole_changes SET erased_at = now(); `
		addCopy  = `INSERT INTO petiole_changes (name, time, id, edge, change, changed_by, erased_at)
			SELECT name, time + '1 hour', gen_random_uuid(), edge, 'copy', 'anna', now() FROM petiole_changes; `
	)
	type figures struct {
		sink.RowTally
		vanished int
	}
	of := func(t sink.RowTally) figures { return figures{RowTally: t} }
	for i, c := range []struct {
		name, change, again string
		day, next           figures
	}{
		{name: "accident", change: remove},
		{
			name:   "another by hand",
			change: `INSERT INTO sales SELECT time, gen_random_uuid(), edge, subject, data, raw, headers, 0, stored FROM sales`,
			day:    of(sink.RowTally{Rows: 2, ByHand: 1}),
		},
		{name: "voided", change: reason + remove, day: of(sink.RowTally{Deleted: 1})},
		{name: "corrected twice", change: reason + correct + correct, day: of(sink.RowTally{Rows: 1, Corrected: 1})},
		{name: "corrected and voided", change: correct + reason + remove, day: of(sink.RowTally{Deleted: 1})},
		{name: "vanished", change: correct + remove, day: of(sink.RowTally{Corrected: 1})},
		{
			name:   "voided and put back",
			change: `CREATE TEMP TABLE saved AS TABLE sales; ` + reason + remove + `INSERT INTO sales TABLE saved`,
			day:    of(sink.RowTally{Rows: 1, Corrected: 1}),
		},
		{name: "moved", change: move, day: of(sink.RowTally{Deleted: 1}), next: of(sink.RowTally{Rows: 1, Moved: 1})},
		{name: "moved twice", change: move + `UPDATE sales SET time = time + '1 hour'`, day: of(sink.RowTally{Deleted: 1}), next: of(sink.RowTally{Rows: 1, Moved: 1})},
		{name: "moved and voided", change: move + reason + remove, day: of(sink.RowTally{Deleted: 1})},
		{name: "moved and lost", change: move + remove, day: of(sink.RowTally{Corrected: 1})},
		{name: "erased", change: correct + erase, day: of(sink.RowTally{Messages: 1, Rows: 1, Corrected: 1, Erased: 1})},
		{name: "erased with a copy", change: reason + remove + erase + addCopy, day: of(sink.RowTally{Messages: 2, Duplicates: 1, Deleted: 1, Erased: 1})},
		{
			name: "moved and erased", change: move + correct + erase,
			day: of(sink.RowTally{Messages: 1, Deleted: 1, Erased: 1}), next: of(sink.RowTally{Rows: 1, Corrected: 1, Moved: 1}),
		},
		{name: "erased and lost", change: correct + erase + remove, day: figures{sink.RowTally{Messages: 1, Corrected: 1, Erased: 1}, 1}},
		{name: "a copy", change: correct, again: original, day: of(sink.RowTally{Rows: 1, Corrected: 1})},
		{name: "doubled", change: correct, again: `{"total": "3"}`, day: of(sink.RowTally{Rows: 2, Corrected: 1, Doubled: 1})},
	} {
		script := []string{"", partitioned}[i%2]
		w := f.remembering("tally of "+c.name, script)
		must(f, w.write(sale(1, "a", original)))
		f.in(w, c.change, "")
		if c.again != "" {
			must(f, w.write(sale(3600, "a", c.again)))
		}
		for day, want := range []figures{c.day, c.next} {
			since := morning.AddDate(0, 0, day)
			slice, err := w.Tally(w.ctx, completeness.Interval{Since: since, Until: since.AddDate(0, 0, 1)})
			must(f, err)
			got := figures{vanished: len(slice.Vanished)}
			for _, t := range slice.Edges {
				got.Add(t)
			}
			if got != want || !slice.Remembered {
				f.Errorf("%s, day %d: got %+v, want %+v", c.name, day, got, want)
			}
		}
		w.Close()
	}
}

func testRecordDeleted(f fixture) {
	w := f.remembering("signed", partitioned)
	rows := []sink.Row{sale(1, "a", `{"total": 1}`), sale(2, "b", "\xff"), sale(3, "c", "3"), sale(4, "d", "4")}
	must(f, w.write(rows...))
	f.in(w, "UPDATE sales SET data = '7' WHERE seq = 3; DELETE FROM sales WHERE seq < 4", "")
	key := sink.Row{Time: rows[2].Time, ID: rows[2].ID, Edge: rows[2].Edge}
	must(f, w.RecordDeleted(w.ctx, []sink.Row{rows[0], rows[1], key}, "O'Hara", `it's "training"`))
	f.wantPresence(w, rows[:3], sink.Presence{Deleted: true}, sink.Presence{Deleted: true}, sink.Presence{Deleted: true})
	must(f, w.write(rows[0], rows[1], rows[2], sale(5, "a", `{"total":1}`), sale(6, "b", "\xff")))
	f.in(w, "SELECT seq FROM sales", "4")
	f.in(w, "SELECT changed_by, reason, count(*) FROM petiole_changes WHERE change = 'deleted' GROUP BY 1, 2", `O'Hara|it's "training"|3`)
}
