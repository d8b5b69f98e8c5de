package erase

import (
	"slices"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

func TestJudgeCopies(t *testing.T) {
	const day = 24 * time.Hour
	sold := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	stored, now := sold.Add(day), sold.Add(5*day)
	export := func(to string, r *fleet.ResidualCopies) fleet.Export {
		return fleet.Export{To: to, ResidualCopies: r}
	}
	shop := func(exports ...fleet.Export) fleet.Edge {
		return fleet.Edge{Name: "york", Online: true, Exports: exports}
	}
	with := func(e fleet.Edge, change func(*fleet.Edge)) fleet.Edge {
		change(&e)
		return e
	}
	revoke := func(e *fleet.Edge) { e.Revoked = now }
	gone := export("SALES", &fleet.ResidualCopies{GoneBefore: sold.Add(time.Microsecond), Keep: 7 * day})
	// The message itself may have that time, because its row has only microseconds.
	kept := export("SALES", &fleet.ResidualCopies{GoneBefore: sold.Add(999), Keep: 7 * day})
	for name, c := range map[string]struct {
		edges []fleet.Edge
		want  CopyState
		due   time.Time
	}{
		"overwritten":            {[]fleet.Edge{shop(gone)}, Gone, time.Time{}},
		"kept from its delivery": {[]fleet.Edge{shop(kept)}, Expiring, stored.Add(8 * day)},
		"time alone is no proof": {[]fleet.Edge{shop(export("SALES", &fleet.ResidualCopies{Keep: day}))}, Overdue, stored.Add(2 * day)},
		"no maximum age":         {[]fleet.Edge{shop(export("SALES", &fleet.ResidualCopies{Stay: "why"}))}, Staying, time.Time{}},
		"too old to say":         {[]fleet.Edge{shop(export("SALES", nil))}, Unknown, time.Time{}},
		"another stream":         {[]fleet.Edge{shop(export("STOCK", gone.ResidualCopies))}, Unknown, time.Time{}},
		"a feeder has them":      {[]fleet.Edge{shop(gone, export("NORTH", kept.ResidualCopies))}, Expiring, stored.Add(8 * day)},
		"forgotten":              {nil, Yours, time.Time{}},
		"another account":        {[]fleet.Edge{with(shop(gone), func(e *fleet.Edge) { e.Account = "B" })}, Yours, time.Time{}},
		"revoked":                {[]fleet.Edge{with(shop(kept), revoke)}, Yours, time.Time{}},
		"revoked, never said":    {[]fleet.Edge{with(shop(export("SALES", nil)), revoke)}, Yours, time.Time{}},
		"revoked afterwards":     {[]fleet.Edge{with(shop(gone), revoke)}, Gone, time.Time{}},
		"one of two is revoked":  {[]fleet.Edge{with(shop(kept), revoke), shop(kept)}, Expiring, stored.Add(8 * day)},
		"a site got them later":  {[]fleet.Edge{with(shop(gone), func(e *fleet.Edge) { e.Site = true })}, Expiring, stored.Add(8 * day)},
		"two computers":          {[]fleet.Edge{shop(gone), shop(kept)}, Expiring, stored.Add(8 * day)},
	} {
		table := Table{
			Account: accounts.Global, Feeders: []string{"SALES", "NORTH"},
			Edges: []sink.EdgeCopies{{}, {Edge: "york", Latest: sold, Stored: stored}},
		}
		got := JudgeCopies(&table, time.Time{}, c.edges, now)
		if len(got) != 1 || got[0].State != c.want || !got[0].Due.Equal(c.due) {
			t.Errorf("%s: got %+v, want %s by %v", name, got, c.want, c.due)
		}
	}
}

func TestImporters(t *testing.T) {
	edges := []fleet.Edge{
		{Imports: []fleet.Import{{Stream: "PRICES"}, {Stream: "NORTH"}}},
		{Imports: []fleet.Import{{Stream: "SALES"}}, Account: "B"},
	}
	got := Importers(&Table{Account: accounts.Global, Feeders: []string{"SALES", "NORTH"}}, edges)
	if len(got) != 1 || got[0] != "the edges that import NORTH" {
		t.Errorf("got %q", got)
	}
}

func TestEachExporterMustReport(t *testing.T) {
	changed := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	shop := func(name, to string, goneBefore time.Time) fleet.Edge {
		report := fleet.ExportReport{To: to, ResidualCopies: &fleet.ResidualCopies{GoneBefore: goneBefore}}
		return fleet.Edge{Name: name, Exports: []fleet.Export{{ExportReport: report}}}
	}
	site := shop("north", "SALES", changed.Add(-time.Hour))
	site.Site = true
	edges := []fleet.Edge{shop("bath", "SALES", changed.Add(time.Second)), shop("ely", "STOCK", time.Time{}), shop("york", "SALES", changed), site}
	var got []string
	for _, c := range JudgeCopies(&Table{Account: accounts.Global, Feeders: []string{"SALES"}}, changed, edges, changed) {
		got = append(got, c.Edge+" "+string(c.State))
	}
	if want := []string{"north expiring", "york expiring", "bath gone"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
