package postgres

import (
	"fmt"
	"slices"
	"time"

	"petiole/hub/sink"
	"petiole/internal/fleet/book"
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

	rest := book.Interval{Since: rows[0].Time.Add(time.Nanosecond), Until: rows[6].Time}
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
