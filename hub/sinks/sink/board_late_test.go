package sink

import (
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

// A writer that is late for each demand still serves a request that is repeated.
func TestRepeatedRequestJoinsItsDemand(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("hull", 3)
		c.table.delay.Store(int64(DemandPatience + time.Second))
		defer c.table.delay.Store(0)
		for i, want := range []string{LateProblem, ""} {
			if _, problem := c.Periods(c.Context(), completeness.Request{Fresh: true, ID: 7}); problem != want {
				c.Errorf("request %d: %q", i, problem)
			}
		}
		if _, problem := c.Periods(c.Context(), completeness.Request{Fresh: true, ID: 8}); problem != LateProblem {
			c.Errorf("another request has got an earlier confirmation: %q", problem)
		}
	})
}
