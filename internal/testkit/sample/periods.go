package sample

import (
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
)

// Periods returns the fleet's periods at [Start], for a table and a directory. The first six edges have a past.
func (f *Fleet) Periods(within completeness.Interval) *completeness.Report {
	midnight := Start.UTC().Truncate(24 * time.Hour)
	at := func(day, hour int) time.Time { return midnight.Add(time.Duration(24*day+hour) * time.Hour) }
	pasts := []completeness.Period{
		{Until: at(-19, 9), State: completeness.Unknown},
		{Since: at(-12, 3), Until: at(-8, 3), State: completeness.Assumed},
		{
			Since: at(-4, 10), Until: at(-4, 11), State: completeness.Closed, Cause: completeness.SinkGap, Missing: new(uint64(12)),
			By: "admin", At: at(-3, 9), Reason: "<b>training</b> `sales`",
		},
		{Since: at(-2, 17), State: completeness.Waiting},
		{Since: at(-3, 16), Until: at(-3, 20), State: completeness.Gap, Cause: completeness.Replaced},
		{
			Since: at(-3, 17), Until: at(-1, 8), State: completeness.Closed,
			By: "admin", At: at(-30, 9), Reason: completeness.OutsideHours,
		},
	}
	var shops []completeness.Shop
	for i := range f.first.Edges {
		shop := completeness.Shop{Edge: f.first.Edges[i].Name}
		findings := []completeness.Finding{{Since: Start.Truncate(15 * time.Minute), State: completeness.Waiting}}
		if i < len(pasts) {
			findings = append(findings, completeness.Finding{Period: pasts[i]})
			if pasts[i].State == completeness.Waiting {
				shop.Delay = completeness.Delay{Text: "no link", Since: pasts[i].Since.Add(7 * time.Minute)}
			}
		}
		shop.Periods = slices.DeleteFunc(completeness.Periods([]completeness.Statement{{Findings: findings}}), func(p completeness.Period) bool { return !p.Overlaps(within) })
		shops = append(shops, shop)
	}
	r := &completeness.Report{Time: Start, Interval: within}
	if len(shops) > 0 {
		r.Blocks = []completeness.Block{
			{Stream: "SALES", Sink: "SALES", Label: "table sales", Shops: shops},
			{Stream: "SALES", Sink: "archive", Label: "directory /srv/sales", Shops: shops, Problem: "the sink has not caught up yet: try again, or see `hub status`"},
		}
	}
	return r
}
