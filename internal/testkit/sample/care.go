package sample

import (
	"time"

	"petiole/internal/fleet"
)

// Rollout returns an upgrade of the edges that has stopped at the first of them.
func Rollout(edges []fleet.Edge) *fleet.Rollout {
	r := &fleet.Rollout{
		Version: "1.5.0", Pattern: "*", Started: Start.Add(-time.Hour), State: fleet.RolloutStopped,
		Trouble: "The upgrade to 1.5.0 has stopped: see `hub edges upgrade`.",
	}
	for i := range edges {
		part := fleet.RolloutEdge{Name: edges[i].Name, State: fleet.UpgradeReady, Running: edges[i].Version}
		if i == 0 {
			part.State, part.Reason = fleet.UpgradeFailed, "it crashed: <b>index</b> out of range"
		}
		r.Add(part)
	}
	return r
}

// Warnings returns the kept log of an edge, with text that a page must not interpret.
func Warnings(edge string) *fleet.Log {
	return &fleet.Log{Edge: edge, Lines: []fleet.LogLine{
		{Time: Start.Add(-3 * time.Hour), Level: "WARN", Text: "login refused user=<img src=x onerror=alert(1)> `run this` \u202eevil", Repeats: 41},
		{Time: Start.Add(-time.Hour), Level: fleet.LevelCrash, Text: "panic at " + edge + "\n\tpetiole/internal/jetstream/stream.(*Machine).Apply(0xc000123456)", Missing: 3},
	}}
}
