package main

import (
	"strings"
	"testing"

	"petiole/hub/fleet/commands/overview"
	"petiole/internal/fleet"
)

func TestListHasAllClusters(t *testing.T) {
	shop := func(name, stale string) fleet.Report {
		return fleet.Report{Edges: []fleet.Edge{{
			Name: name, State: fleet.InStep, Imports: []fleet.Import{{Stream: "P", Current: true, Stale: stale}},
		}}}
	}
	list := &overview.EdgeList{Report: shop("oslo", ""), Others: []overview.ClusterEdges{
		{Cluster: "east", Silent: "it is not connected"}, {Cluster: "south", Report: new(shop("rome", "no origin"))},
	}}
	const want = `P: 1 current, 0 not current, 0 without this import
EDGE  STATE    IMPORT   LACKS  OLDEST  PENDING  PROBLEM
oslo  in step  current  -      -       -        -

cluster east: its edges are not listed, because it is not connected

cluster south: P: 0 current, 1 not current, 0 without this import
EDGE  STATE    IMPORT  LACKS  OLDEST  PENDING  PROBLEM
rome  in step  stale   -      -       -        no origin
`
	var out strings.Builder
	if err := writeClusters(&out, list, selection{stream: "P"}); err != nil || out.String() != want {
		t.Errorf("got %v and\n%s", err, &out)
	}
	if r := reportOn(list, "rome"); len(r.Edges) != 1 || r.Edges[0].Name != "rome" {
		t.Errorf("rome is shown as %+v", r.Edges)
	}
}
