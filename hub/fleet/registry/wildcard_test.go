package registry

import (
	"fmt"
	"strings"
	"testing"
)

func TestEditsWithTopics(t *testing.T) {
	for _, c := range []struct{ before, added, rule, want, warning string }{
		{"plant.>=P", "topic +/events/rpc=S", "", "[plant.>=P *.events.rpc=S]", ""},
		{"topic #=ALL", "plant.>=P", "", "[>=ALL plant.>=P]", ""},
		{"plant.>=P", "topic #=P", "", "[>=P]", "its stream will answer"},
		{"*.events.rpc=S", "*.events.>=T", "", "[*.events.>=T]", ""},
		{"plant.>=P", "*.temp=T", "changes", "[plant.>=P *.temp=T]", "does not apply to plant.temp"},
		{"topic plant/#=P", "topic plant/#=P", "changes", "[plant.>=P]", ""},
		{"topic plant=Q", "topic plant/#=P", "changes", "[plant=Q plant.>=P]", ""},
	} {
		before, edit := exports(c.before), Edit{Entries: exports(c.added), Reduce: &c.rule}
		next, err := edit.Apply("gw", before)
		warnings := strings.Join(next.Warnings(&before), "\n")
		if err != nil || fmt.Sprint(next.Exports) != c.want || !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
			t.Errorf("%+v: got %v, %q, %v", c, next.Exports, warnings, err)
		}
	}
}
