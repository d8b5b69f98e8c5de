package hub

import (
	"cmp"
	"context"
	"slices"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/page"
)

// inventory returns [node.Hooks.Inventory].
func inventory(n *node.Node) func(context.Context, string) page.Inventory {
	return func(ctx context.Context, region string) (inv page.Inventory) {
		var targets []registry.Target
		if reg := registryOf(n); reg != nil {
			var groups []registry.Group
			groups, targets = reg.Fleet()
			inv.Groups = groupMembers(groups, targets)
		}
		if n.Engine != nil {
			inv.Streams = listStreams(n, plannedReaders(n, targets))
		}
		if g := gatewayOf(n); g != nil {
			inv.Regions = append([]string{n.Config().ClusterName()}, g.Known()...)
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
func plannedReaders(n *node.Node, targets []registry.Target) (list []tracker.Reader) {
	for _, c := range configuredReaders(n.Config()) {
		text := "the subscribers of its delivery"
		if c.Sink != "" {
			text = "the sink " + c.Sink
		}
		list = append(list, tracker.Reader{Account: c.Stream.Account, Stream: c.Stream.Name, Text: text})
	}
	if r, ok := n.UplinkReport(); ok {
		for _, x := range r.Edges[0].Exports {
			list = append(list, tracker.Reader{Account: n.Config().Link.Account, Stream: x.Stream, Text: "the export to " + x.To})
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
func listStreams(n *node.Node, planned []tracker.Reader) []page.Stream {
	names := streamNames(n)
	var sizes []fleet.Stream
	var readers []tracker.Reader
	if e, ok := n.Edges().(edgeServer); ok {
		sizes, readers = e.scope.Measure(names), e.scope.Readers(names)
	} else {
		sizes, readers = tracker.Measure(n.Engine, names), tracker.Readers(n.Engine, names)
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

func streamNames(n *node.Node) (names []fleet.Stream) {
	if member := clusterNode(n); member != nil {
		for s := range member.Cluster.State().All() {
			names = append(names, namedStream(s.Account, s.Config.Name))
		}
		return names
	}
	for _, s := range n.Engine.Streams() {
		names = append(names, namedStream(s.Account(), s.Name()))
	}
	return names
}

func namedStream(account, name string) fleet.Stream {
	if account == accounts.Global {
		account = ""
	}
	return fleet.Stream{Account: account, Name: name}
}
