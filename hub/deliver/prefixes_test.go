package deliver

import (
	"slices"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

func TestLongerPrefixesNeedWiderPatterns(t *testing.T) {
	for _, c := range []struct {
		written, prefix string
		want            []string
	}{
		{"*.pos.>", "york", nil},
		{"*.pos.>", "north.york", []string{"*.*.pos.>"}},
		{"*.*.pos.>", "north.york", nil},
		{"york.pos.>", "north.york", nil},
		{"york.*.sale", "north.york", nil}, // it names an edge
	} {
		var shop registry.Target
		shop.Exports = []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}
		shop.Exports[0].Prefix = c.prefix
		check := &prefixCheck{Stream: "SALES", selections: []*selection{{written: []string{c.written}}}}
		check.readPlans([]registry.Target{shop})
		var got []string
		for _, w := range check.widenings[c.prefix] {
			got = append(got, w.written)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s with the prefix %s: got %q, want %q", c.written, c.prefix, got, c.want)
		}
	}
}
