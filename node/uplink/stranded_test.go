package uplink

import (
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
)

func TestStrandedExports(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*config.Config)
		want   int
	}{
		"users in another account": {func(*config.Config) {}, 1},
		"export in their account":  {func(c *config.Config) { c.Exports[0].Account = "TILLS" }, 0},
		"only a domain":            {func(c *config.Config) { c.Exports, c.Link.HubAPI = nil, new(true) }, 1},
		"no logins":                {func(c *config.Config) { c.Auth.Users = nil }, 0},
		"fed by a remote":          {func(c *config.Config) { c.LeafNodes.Remotes = []config.LeafRemote{{}} }, 0},
	} {
		c := config.Default()
		c.Auth.Users = []config.User{{Account: "TILLS"}}
		c.Exports = []config.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}
		c.Plan = &plan.Plan{Budget: plan.Budget{Monthly: 1e9}} // a budget alone needs no users
		tt.change(c)
		if got := strandedExports(c); len(got) != tt.want || c.PlanWarning() != "" {
			t.Errorf("%s: the problems are %v, and the plan's warning %q", name, got, c.PlanWarning())
		}
	}
}
