package planning

import (
	"context"

	"petiole/hub/fleet/commands"
)

const (
	inviteCommand       = "invite"
	inviteDryRunCommand = "invite-dry-run"
	setCommand          = "set"
	setDryRunCommand    = "set-dry-run"
)

// addNamesOf08 adds the names under which the command line of 0.8 sends these commands. A handler sees the plain name.
func addNamesOf08(t commands.Table) {
	releases := []string{"0.5", "0.6", "0.7", "0.8"}
	for name, suffixes := range map[string][]string{
		inviteCommand:          append([]string{"plan", "expect", "reduce"}, releases...),
		setCommand:             append([]string{"expect", "reduce"}, releases...),
		inviteDryRunCommand:    releases,
		setDryRunCommand:       releases,
		FleetDiffCommand:       releases,
		FleetApplyCommand:      releases,
		FleetUndoCommand:       releases,
		FleetUndoDryRunCommand: releases,
	} {
		c := t[name]
		run := func(ctx context.Context, _ string, request []byte) (any, error) { return c.Run(ctx, name, request) }
		for _, suffix := range suffixes {
			t.Add(c.Role, run, name+"-"+suffix)
		}
	}
}
