package planning

import (
	"testing"
	"time"

	"petiole/hub/change"
	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

func TestOlderEdgeGetsItsPlanWithoutLinger(t *testing.T) {
	registry, err := devices.Open(emptyHub{})
	if err != nil {
		t.Fatal(err)
	}
	rights := func(keep, linger plan.Duration) devices.Rights {
		x := plan.Export{Subjects: []string{"pos.>"}, To: "SALES", ExportSettings: plan.ExportSettings{Keep: keep}}
		return devices.Rights{Plan: plan.Plan{Exports: []plan.Export{x}, Linger: linger}}
	}
	invited, err := registry.InviteMany("shop", 1, func(name string) (devices.Request, error) {
		return devices.Request{Name: name, Rights: rights("1d", ""), Valid: time.Hour}, nil
	})
	if err == nil {
		_, err = registry.Join("key", invited[0].Secret.String())
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		version          plan.Version
		keep, linger     plan.Duration
		changed, skipped int
	}{
		{plan.Version06, "1d", "", 0, 1},
		{plan.Version06, "2d", "", 1, 1},
		{plan.Version06, "2d", "", 0, 1},
		{plan.Version07, "2d", "1s", 1, 0}, // without --overwrite
		{plan.Version06, "2d", "", 1, 1},   // an older spare has joined
	} {
		c := &fleetChange{req: &FleetRequest{}, skipped: map[string]string{}}
		c.Planner = &Planner{Registry: registry, Engine: emptyHub{}, Streams: emptyHub{}}
		c.reports = map[string]*fleet.Edge{"key": {}}
		c.reports["key"].PlanVersion = step.version
		c.req.Groups = []devices.Group{{Edges: []string{"*"}, Rights: rights(step.keep, "1s")}}
		err := c.apply(t.Context(), devices.Update{Review: func(p *devices.Proposal) ([]devices.Harm, error) {
			c.Proposal, c.effects = p, change.Consequences(p, change.Facts{Reports: c.reports})
			return nil, c.decide(t.Context())
		}})
		if err != nil {
			t.Fatalf("%+v: %v %v", step, err, c.refusals)
		}
		if got := registry.Targets()[0]; got.Exports[0].Keep != step.keep || got.Linger != step.linger {
			t.Errorf("%+v: the plan is %v", step, got.Lines())
		}
		if r, lag := c.result(t.Context()), len(registry.Laggards()); len(r.Changes) != step.changed || len(r.Skipped) != step.skipped || lag != step.skipped {
			t.Errorf("%+v: %d laggards after %+v", step, lag, r)
		}
	}
}

func TestOlderHubRefusesLinger(t *testing.T) {
	edit := devices.Edit{Linger: new(plan.Duration("1s"))}
	if set, invite := (&SetRequest{Edit: edit}).Command(), (&InviteRequest{Options: edit}).Command(); set != "set-0.7" || invite != "invite-0.7" {
		t.Errorf("the commands are %s and %s", set, invite)
	}
}
