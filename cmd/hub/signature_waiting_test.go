package main

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestWaitingTimeGetsACommand(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2027, 1, 5, hour, 0, 0, 0, time.UTC) }
	shop := func(name string, since int, d book.Delay) book.Shop {
		waits := book.Period{Interval: book.Interval{Since: at(since), Until: at(10).Add(time.Millisecond)}, State: book.Waiting}
		return book.Shop{Edge: name, Delay: d, Periods: []book.Period{waits}}
	}
	away := book.Delay{Since: at(-4)}
	shops := []book.Shop{
		shop("bath", 8, book.Delay{Text: "messages wait at the edge"}),
		shop("ely", 8, book.Delay{Since: at(-4), Gap: true}),
		shop("hull", -30, away),
		shop("leeds", 9, away),
		shop("st ives", 8, away),
	}
	r := &book.Report{Interval: book.Interval{Since: at(0), Until: at(24)}, Blocks: []book.Block{{Shops: shops}, {Shops: shops}}}
	var out strings.Builder
	for _, w := range absentWaits(r, time.UTC) {
		w.write(&out, book.Request{Sink: "sales"}, "a holiday", time.UTC)
	}
	for _, want := range []string{
		"`hub reconcile hull --from 2027-01-05T00:00:00Z --to 2027-01-05T10:00:01Z --sink sales --close 'a holiday'`",
		"`hub reconcile leeds 'st ives' --from 2027-01-05T08:00:00Z --to 2027-01-05T10:00:01Z --sink sales --close 'a holiday'`",
	} {
		if got := out.String(); !strings.Contains(got, want) || strings.Count(got, "--close") != 2 {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
