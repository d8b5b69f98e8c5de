package change

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/invite"
	"petiole/internal/nats/access/accounts"
)

func TestHarmsOfLeadingWildcards(t *testing.T) {
	target := func(exports string) (t registry.Target) {
		for text := range strings.FieldsSeq(exports) {
			x, _ := invite.ParseExport(text)
			t.Name, t.Exports = "gw", append(t.Exports, x)
		}
		return t
	}
	facts := Facts{Streams: map[accounts.StreamID]Use{accounts.StreamOf("", "READ"): {Reader: "a table"}}}
	for _, c := range []struct{ before, after, want string }{
		{"plant.>=READ", "plant.>=READ *.events.rpc=NEW", ""},
		{"plant.>=READ", "plant.>=READ >=NEW", ""},
		{"*.events.rpc=READ", "*.events.rpc=READ plant.>=NEW", "export_unread plant.events.rpc=NEW"},
		{"*.door=READ hall.>=OLD", "*.door=READ hall.>=NEW", ""},
		{"*.door=READ", "*.door=READ hall.temp=NEW", ""},
		{">=READ", ">=READ plant.>=NEW", "export_unread plant.>=NEW"},
		{"plant.>=READ >=NEW", ">=NEW", "export_unread plant.>=NEW"},
		{"$own.>=READ", ">=READ", "export_ended $own.>=READ"},
	} {
		before := []registry.Target{target(c.before)}
		p := &registry.Proposal{Targets: before, Updates: []registry.Updated{{Target: target(c.after), Before: before[0].Rights}}}
		riskyChanges, got := Consequences(p, facts)[0].RiskyChanges, ""
		for _, h := range riskyChanges {
			got += fmt.Sprint(h.Code, " ", h.Export)
		}
		if open, _ := Open(riskyChanges, before, facts, p.Time); got != c.want || len(open) > 0 {
			t.Errorf("%+v: got %q, and %v after an undo", c, got, open)
		}
	}
}
