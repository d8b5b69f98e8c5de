package planning

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// rotator returns a function that replaces a password in so many joined shops, and derives what each of them gets.
func rotator(tb testing.TB, shops int) (rotate func()) {
	reg, err := registry.Open(emptyHub{})
	if err != nil {
		tb.Fatal(err)
	}
	rights := registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}}
	invited, err := reg.InviteMany("shop", shops, func(name string) (registry.Request, error) {
		return registry.Request{Name: name, Rights: rights, Valid: time.Hour}, nil
	})
	for _, i := range invited {
		if err == nil {
			_, err = reg.Join("key of "+i.Name, i.Secret.String())
		}
	}
	if err != nil {
		tb.Fatal(err)
	}
	round := 0
	return func() {
		round++
		name := fmt.Sprint("secret", round)
		rights.Clients = &logins.Set{Users: []logins.User{{Name: "till", Passwords: []string{name}}}}
		c := &fleetChange{req: &FleetRequest{Force: true}}
		c.Planner = &Planner{Registry: reg, Engine: emptyHub{}, Streams: emptyHub{}, Guard: noOrders{}}
		c.req.Groups, c.req.Secrets = []registry.Group{{Edges: []string{"*"}, Rights: rights}}, map[string]string{name: strings.Repeat(name, 8)}
		err := c.apply(tb.Context(), registry.Update{Skip: c.skip, Review: func(p *registry.Proposal) ([]registry.RiskyChange, error) {
			c.Proposal, c.effects = p, change.Consequences(p, change.Facts{})
			return nil, c.decide(tb.Context())
		}})
		if err != nil || c.result(tb.Context()).Unchanged > 0 {
			tb.Fatalf("the password is not rotated: %v", err)
		}
		for _, i := range invited {
			if e, err := reg.Edges().Find("key of " + i.Name); err != nil || e.Plan.Clients.WithHashes(e.Name, e.Secrets).Hash("till", name) == "" {
				tb.Fatalf("%s gets no hash: %v", i.Name, err)
			}
		}
	}
}

func BenchmarkRotation(b *testing.B) {
	for _, shops := range []int{200, 2000} {
		b.Run(fmt.Sprint(shops), func(b *testing.B) {
			rotate := rotator(b, shops)
			rotate()
			for b.Loop() {
				rotate()
			}
		})
	}
}

func TestRotationGrowsLinearly(t *testing.T) {
	few, many := testing.AllocsPerRun(1, rotator(t, 50)), testing.AllocsPerRun(1, rotator(t, 500))
	if many > 15*few {
		t.Errorf("%.0f allocations for 50 shops, and %.0f for 500", few, many)
	}
}

// noOrders is the guard of a fleet that has none, and replaces no computer.
type noOrders struct{ Guard }

func (noOrders) Prepare(context.Context, *registry.Proposal, bool) error { return nil }
func (noOrders) Objections(context.Context, *registry.Proposal) (map[int]error, error) {
	return nil, nil
}
