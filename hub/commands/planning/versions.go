package planning

import (
	"context"

	"petiole/hub/commands"
	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
)

// An older hub would silently ignore the fields that it does not know, but it refuses an unknown command.
// So a request with a newer setting adds that setting's release to the command's name, as in "set-0.5".

const (
	inviteCommand       = "invite"
	inviteDryRunCommand = "invite-dry-run"
	setCommand          = "set"
	setDryRunCommand    = "set-dry-run"

	// Releases before 0.5 added a word instead.
	invitePlanCommand   = "invite-plan"
	inviteExpectCommand = "invite-expect"
	inviteReduceCommand = "invite-reduce"
	setExpectCommand    = "set-expect"
	setReduceCommand    = "set-reduce"
)

// plainUpTo lists the commands whose requests may have newer settings, each with the last version that its plain name serves.
var plainUpTo = map[string]plan.Version{
	inviteCommand:          plan.Version04,
	setCommand:             plan.Version04,
	inviteDryRunCommand:    plan.Version05,
	setDryRunCommand:       plan.Version05,
	FleetDiffCommand:       plan.Version05,
	FleetUndoCommand:       plan.Version05,
	FleetUndoDryRunCommand: plan.Version05,
	FleetApplyCommand:      plan.Version05,
}

// versioned returns the name of a command whose request needs version v.
func versioned(command string, v plan.Version) string {
	if plain, ok := plainUpTo[command]; !ok || v <= plain {
		return command
	}
	return command + "-" + v.Release().Name
}

// addVersions adds all versioned names to t. A handler sees only the plain name.
func addVersions(t commands.Table) {
	for name, plain := range plainUpTo {
		c := t[name]
		run := func(ctx context.Context, _ string, request []byte) (any, error) { return c.Run(ctx, name, request) }
		for v := plain + 1; v <= plan.Latest; v++ {
			t.Add(c.Role, run, versioned(name, v))
		}
	}
}

// needs returns the first version that knows an edit and an expectation, which may be nil.
func needs(e *devices.Edit, expect *plan.Expect) plan.Version {
	if expect != nil && expect.Open {
		return max(e.Needs(), plan.Version07)
	}
	if expect != nil && expect.Days != "" {
		return max(e.Needs(), plan.Version05)
	}
	return e.Needs()
}
