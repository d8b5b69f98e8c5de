package planning

import (
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet/plan"
)

// oneStream is a hub whose streams all have one subject.
type oneStream struct {
	emptyHub
	subject string
}

func (s oneStream) Outline(_, _ string) (edges.Outline, bool) {
	return edges.Outline{Subjects: []string{s.subject}}, true
}

func TestDeliveriesAreCheckedBeforeTheFirstEdge(t *testing.T) {
	for _, c := range []struct{ edge, subject, filter, prefix, want string }{
		{"*", "*.cmd.>", "{name}.cmd.>", "", "give it a prefix"},
		{"s-*", "*.cmd.>", "", "s{n}", "give it a prefix"},
		{"*", "*.cmd.>", "{name}.cmd.>", "{name}", ""},
		{"york", "york.cmd.>", "", "{name}", ""},
	} {
		g := devices.Group{Edges: []string{c.edge}}
		g.Imports = []plan.Import{{Stream: "CMD", Filter: c.filter, Prefix: c.prefix, Deliver: true}}
		change := &fleetChange{req: &FleetRequest{}}
		change.req.Groups = []devices.Group{g}
		change.groupOf = devices.GroupFinder(change.req.Groups, nil)
		change.Planner, change.Proposal = &Planner{Streams: oneStream{subject: c.subject}}, &devices.Proposal{}
		got := strings.Join(change.idleWarnings(), "\n")
		if !strings.Contains(got, c.want) || strings.Contains(got, "will refuse") != (c.want != "") {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
