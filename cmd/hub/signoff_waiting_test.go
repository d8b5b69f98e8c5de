package main

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestWaitingTimeGetsACommand(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2027, 1, 5, hour, 0, 0, 0, time.UTC) }
	shop := func(name string, since int, d completeness.Delay) completeness.Shop {
		waits := completeness.Period{Since: at(since), Until: at(10).Add(time.Millisecond), State: completeness.Waiting}
		return completeness.Shop{Edge: name, Delay: d, Periods: []completeness.Period{waits}}
	}
	away := completeness.Delay{Since: at(-4)}
	shops := []completeness.Shop{
		shop("bath", 8, completeness.Delay{Text: "messages wait at the edge"}),
		shop("ely", 8, completeness.Delay{Since: at(-4), Gap: true}),
		shop("hull", -30, away),
		shop("leeds", 9, away),
		shop("st ives", 8, away),
	}
	r := &completeness.Report{Since: at(0), Until: at(24), Blocks: []completeness.Block{{Shops: shops}, {Shops: shops}}}
	var out strings.Builder
	for _, w := range absentWaits(r, time.UTC) {
		w.write(&out, completeness.Request{Sink: "sales"}, "a holiday", time.UTC)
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
