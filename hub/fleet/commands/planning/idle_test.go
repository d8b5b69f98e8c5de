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

func (s oneStream) Outline(_, _ string) (tracker.Outline, bool) {
	return tracker.Outline{Subjects: []string{s.subject}}, true
}

func TestDeliveriesAreCheckedBeforeTheFirstEdge(t *testing.T) {
	for _, c := range []struct{ edge, subject, filter, prefix, want string }{
		{"*", "*.cmd.>", "{name}.cmd.>", "", "give it a prefix"},
		{"s-*", "*.cmd.>", "", "s{n}", "give it a prefix"},
		{"*", "*.cmd.>", "{name}.cmd.>", "{name}", ""},
		{"york", "york.cmd.>", "", "{name}", ""},
	} {
		g := registry.Group{
			Edges:   []string{c.edge},
			Imports: []plan.Import{{Stream: "CMD", Filter: c.filter, Prefix: c.prefix, Deliver: true}},
		}
		change := &fleetChange{req: &FleetRequest{}}
		change.req.Groups = []registry.Group{g}
		change.groupOf = registry.GroupFinder(change.req.Groups, nil)
		change.Planner, change.Proposal = &Planner{Streams: oneStream{subject: c.subject}}, &registry.Proposal{}
		got := strings.Join(change.idleWarnings(), "\n")
		if !strings.Contains(got, c.want) || strings.Contains(got, "will refuse") != (c.want != "") {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
