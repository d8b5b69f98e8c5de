package hub

import "petiole/internal/ops/admin"

// remoteRoles is [app.Hooks.RemoteRoles]. A command that is missing here works only on the admin socket.
//
// A viewer's command must change nothing, whatever its request says, and must return no token. No
// command here may take the name of a file: the caller has no rights on the hub's machine.
var remoteRoles = map[string]admin.Role{
	EdgesCommand:   admin.Viewer,
	LogsCommand:    admin.Viewer,
	PlanCommand:    admin.Viewer,
	HistoryCommand: admin.Viewer,

	OtherClustersCommand: admin.Viewer,

	admin.StatusCommand: admin.Viewer,
	admin.AckCommand:    admin.Admin,
	AckCommand:          admin.Admin,
	AcceptCommand:       admin.Admin,

	FleetShowCommand:       admin.Viewer,
	FleetDiffCommand:       admin.Viewer,
	FleetApplyCommand:      admin.Admin,
	FleetUndoCommand:       admin.Admin,
	FleetUndoDryRunCommand: admin.Admin,
	LabelCommand:           admin.Admin,
	PauseCommand:           admin.Admin,
	ResumeCommand:          admin.Admin,

	invite05Command:     admin.Admin,
	inviteDryRunCommand: admin.Admin,
	set05Command:        admin.Admin,
	setDryRunCommand:    admin.Admin,
	inviteCommand:       admin.Admin,
	invitePlanCommand:   admin.Admin,
	inviteExpectCommand: admin.Admin,
	inviteReduceCommand: admin.Admin,
	setCommand:          admin.Admin,
	setExpectCommand:    admin.Admin,
	setReduceCommand:    admin.Admin,
	CollectCommand:      admin.Admin,
	RevokeCommand:       admin.Admin,
	ForgetCommand:       admin.Admin,

	UpgradeProgressCommand: admin.Viewer,
	upgradeCheckCommand:    admin.Admin,
	upgradeUploadCommand:   admin.Admin,
	upgradeCommand:         admin.Admin,
	UpgradeStopCommand:     admin.Admin,
	UpgradeResumeCommand:   admin.Admin,
}
