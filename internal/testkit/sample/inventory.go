package sample

import (
	"context"
	"strings"

	"petiole/internal/fleet"
	"petiole/node/ops/page"
)

// Inventory is [page.Options.Inventory]. The region south answers, and west does not.
func (f *Fleet) Inventory(_ context.Context, region string) page.Inventory {
	inv := page.Inventory{Regions: []string{"north", "south", "west"}, Streams: []page.Stream{
		{Name: "KV_PRICES", Msgs: 18_204, Bytes: 2_400_000, Readers: []string{fleet.Number(uint64(len(f.first.Edges))) + " edges"}},
		{Name: "OBJ_MANUALS", Msgs: 310, Bytes: 39_000_000},
		{Name: "AUDIT", Unknown: true},
	}}
	for _, s := range f.first.Hub.Streams {
		inv.Streams = append(inv.Streams, page.Stream{Stream: s, Readers: []string{"the sink " + s.Name, "the consumer billing"}})
	}
	for _, prefix := range []string{"Filiale ", "Boutique ", "Shop ", "Werk "} {
		g := page.Group{Patterns: []string{prefix + "*"}}
		for i := range f.first.Edges {
			if name := f.first.Edges[i].Name; strings.HasPrefix(name, prefix) {
				g.Edges = append(g.Edges, name)
			}
		}
		inv.Groups = append(inv.Groups, g)
	}
	switch region {
	case "south":
		r := fleet.Report{Time: Start, Edges: []fleet.Edge{rare("Negozio Roma", "blocked"), rare("Negozio Bari", "")}}
		r.Judge()
		inv.Edges = r.Edges
	case "west":
		inv.Silent = "it is not connected: see `hub status`, or run `hub edges` there"
	}
	return inv
}
