package config

import (
	"errors"
	"runtime"
	"strings"
	"testing"
)

// The allocated bytes stand for the work, because they do not depend on the machine's speed.
func TestRepeatedTypoCostsLinearWork(t *testing.T) {
	for _, separator := range []string{"\n", ", "} {
		allocated := func(groups int) uint64 {
			path := write(t, "fleet.conf", "groups: ["+strings.Repeat("{ edges: [store], export: [] }"+separator, groups)+"]")
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, _, err := LoadFleet(path)
			runtime.ReadMemStats(&after)
			if all, ok := errors.AsType[*Error](err); !ok || len(all.Problems) != groups {
				t.Fatalf("%d groups: %.200v", groups, err)
			}
			return after.TotalAlloc - before.TotalAlloc
		}
		if few, many := allocated(100), allocated(1000); many > 20*few {
			t.Errorf("separator %q: 100 typos allocate %d bytes, and 1,000 allocate %d", separator, few, many)
		}
	}
}
