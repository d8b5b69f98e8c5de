package sample

import (
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
)

// Periods returns the fleet's periods at [Start], for a table and a directory. The first six edges have a past.
func (f *Fleet) Periods(within book.Interval) *book.Report {
	midnight := Start.UTC().Truncate(24 * time.Hour)
	at := func(day, hour int) time.Time { return midnight.Add(time.Duration(24*day+hour) * time.Hour) }
	pasts := []book.Period{
		{Interval: book.Interval{Until: at(-19, 9)}, State: book.Unknown},
		{Interval: book.Interval{Since: at(-12, 3), Until: at(-8, 3)}, State: book.Assumed},
		{
			Interval: book.Interval{Since: at(-4, 10), Until: at(-4, 11)}, State: book.Closed, Cause: book.SinkGap, Missing: new(uint64(12)),
			Signature: book.Signature{By: "admin", At: at(-3, 9), Reason: "<b>training</b> `sales`"},
		},
		{Interval: book.Interval{Since: at(-2, 17)}, State: book.Waiting},
		{Interval: book.Interval{Since: at(-3, 16), Until: at(-3, 20)}, State: book.Gap, Cause: book.Replaced},
		{
			Interval: book.Interval{Since: at(-3, 17), Until: at(-1, 8)}, State: book.Closed,
			Signature: book.Signature{By: "admin", At: at(-30, 9), Reason: book.OutsideHours},
		},
	}
	var shops []book.Shop
	for i := range f.first.Edges {
		shop := book.Shop{Edge: f.first.Edges[i].Name}
		findings := []book.Finding{{Period: book.Period{Interval: book.Interval{Since: Start.Truncate(15 * time.Minute)}, State: book.Waiting}}}
		if i < len(pasts) {
			findings = append(findings, book.Finding{Period: pasts[i]})
			if pasts[i].State == book.Waiting {
				shop.Delay = book.Delay{Text: "no link", Since: pasts[i].Since.Add(7 * time.Minute)}
			}
		}
		shop.Periods = slices.DeleteFunc(book.Periods([]book.Statement{{Findings: findings}}), func(p book.Period) bool { return !p.Overlaps(within) })
		shops = append(shops, shop)
	}
	r := &book.Report{Time: Start, Interval: within}
	if len(shops) > 0 {
		r.Blocks = []book.Block{
			{Stream: "SALES", Sink: "SALES", Label: "table sales", Shops: shops},
			{Stream: "SALES", Sink: "archive", Label: "directory /srv/sales", Shops: shops, Problem: "the sink has not caught up yet: try again, or see `hub status`"},
		}
	}
	return r
}
