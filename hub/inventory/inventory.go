// Package inventory lists a hub's groups, streams and regions for its page.
package inventory

import (
	"cmp"
	"context"
	"slices"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/hub/host"
	"petiole/hub/readers"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/page"
)

// Of returns [node.Hooks.Inventory].
func Of(h *host.Host) func(context.Context, string) page.Inventory {
	return func(ctx context.Context, region string) (inv page.Inventory) {
		var targets []registry.Target
		if reg := h.Registry(); reg != nil {
			var groups []registry.Group
			groups, targets = reg.Fleet()
			inv.Groups = groupMembers(groups, targets)
		}
		if h.Engine != nil {
			inv.Streams = listStreams(h, plannedReaders(h, targets))
		}
		if g := h.Gateway(); g != nil {
			inv.Regions = append([]string{h.Config().ClusterName()}, g.Known()...)
			if slices.Contains(inv.Regions[1:], region) {
				other := overview.AskForEdges(ctx, g, region)
				inv.Silent = other.Silent
				if other.Report != nil {
					inv.Edges = other.Edges
				}
			}
		}
		return inv
	}
}

func groupMembers(groups []registry.Group, targets []registry.Target) []page.Group {
	list, groupOf := make([]page.Group, len(groups)), registry.GroupFinder(groups, targets)
	for i := range groups {
		list[i].Patterns = groups[i].Edges
	}
	for i := range targets {
		if k := groupOf(targets[i].Name); k >= 0 {
			list[k].Edges = append(list[k].Edges, targets[i].Name)
		}
	}
	return list
}

// plannedReaders lists the readers that the configuration and the edges' plans name.
func plannedReaders(h *host.Host, targets []registry.Target) (list []tracker.Reader) {
	for _, c := range readers.Configured(h.Config()) {
		text := "the subscribers of its delivery"
		if c.Sink != "" {
			text = "the sink " + c.Sink
		}
		list = append(list, tracker.Reader{Account: c.Stream.Account, Stream: c.Stream.Name, Text: text})
	}
	if r, ok := h.UplinkReport(); ok {
		for _, x := range r.Edges[0].Exports {
			list = append(list, tracker.Reader{Account: h.Config().Link.Account, Stream: x.Stream, Text: "the export to " + x.To})
		}
	}
	importers := map[fleet.Stream]uint64{}
	for i := range targets {
		if t := &targets[i]; t.Key != "" {
			for _, im := range t.Imports {
				importers[namedStream(t.Account, im.Stream)]++
			}
		}
	}
	for s, count := range importers {
		text := fleet.Number(count) + " edges"
		if count == 1 {
			text = "1 edge"
		}
		list = append(list, tracker.Reader{Account: s.Account, Stream: s.Name, Text: text})
	}
	return list
}

// listStreams describes all streams of this cluster. A node that accepts no edges measures only those that it leads.
func listStreams(h *host.Host, planned []tracker.Reader) []page.Stream {
	var names []fleet.Stream
	for id := range h.Streams().All() {
		names = append(names, namedStream(id.Account, id.Name))
	}
	var sizes []fleet.Stream
	var readers []tracker.Reader
	if l := h.Listener(); l != nil {
		sizes, readers = l.Scope.Measure(names), l.Scope.Readers(names)
	} else {
		sizes, readers = tracker.Measure(h.Engine, names), tracker.Readers(h.Engine, names)
	}
	list, byName := make([]page.Stream, len(names)), map[fleet.Stream]*page.Stream{}
	for i, name := range names {
		list[i], byName[name] = page.Stream{Stream: name, Unknown: true}, &list[i]
	}
	for _, size := range sizes {
		if s := byName[namedStream(size.Account, size.Name)]; s != nil {
			s.Stream, s.Unknown = size, false
		}
	}
	slices.SortFunc(readers, func(a, b tracker.Reader) int { return cmp.Compare(a.Text, b.Text) })
	for _, r := range slices.Concat(planned, readers) {
		if s := byName[namedStream(r.Account, r.Stream)]; s != nil {
			s.Readers = append(s.Readers, r.Text)
		}
	}
	return list
}

func namedStream(account, name string) fleet.Stream {
	return fleet.Stream{Account: accounts.Short(account), Name: name}
}
