package hub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"petiole/internal/app"
	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
)

// The admin commands of a hub that accepts edges, with their request and response.
const (
	EdgesCommand  = "edges"     // nothing; [EdgeList]
	PlanCommand   = "edge-plan" // an edge's name; [PlanView], or null
	RevokeCommand = "revoke"    // an edge's name; [Revocation]
	ForgetCommand = "forget"    // an edge's name; nothing
)

// The names that [InviteRequest.Command] and [SetRequest.Command] choose from. An older hub would
// silently ignore the fields that it does not know, but it refuses an unknown command.
const (
	inviteCommand       = "invite"
	invitePlanCommand   = "invite-plan"
	inviteExpectCommand = "invite-expect"
	inviteReduceCommand = "invite-reduce"
	invite05Command     = "invite-0.5"
	inviteDryRunCommand = "invite-dry-run"
	setCommand          = "set"
	setExpectCommand    = "set-expect"
	setReduceCommand    = "set-reduce"
	set05Command        = "set-0.5"
	setDryRunCommand    = "set-dry-run"
)

// Command is [app.Link.Command].
func (e edgeServer) Command(ctx context.Context, name string, request []byte) (any, error) {
	ctx = withUserName(ctx)
	switch name {
	case admin.WhyCommand:
		return e.why(request)
	case EdgesCommand:
		list, _ := listEdges(ctx, e.node)
		return list, nil
	case OtherClustersCommand:
		return decoding(e.otherClusters)(ctx, name, request)
	case setCommand, setExpectCommand, setReduceCommand, set05Command, setDryRunCommand:
		req := &SetRequest{Intent: Intent{DryRun: name == setDryRunCommand}}
		if err := decodeRequest(request, req); err != nil {
			return nil, err
		}
		return e.set(ctx, req)
	case AcceptCommand:
		return decoding(e.accept)(ctx, name, request)
	case AckCommand:
		return decoding(e.acknowledge)(ctx, name, request)
	case HistoryCommand:
		return decoding(e.history)(ctx, name, request)
	case PlanCommand:
		var edge string
		if err := decodeRequest(request, &edge); err != nil {
			return nil, err
		}
		return e.planOf(edge), nil
	case inviteCommand, inviteExpectCommand, invitePlanCommand, inviteReduceCommand, invite05Command, inviteDryRunCommand:
		i := &InviteRequest{Intent: Intent{DryRun: name == inviteDryRunCommand}}
		if err := decodeRequest(request, i); err != nil {
			return nil, err
		}
		return e.invite(ctx, i)
	case FleetShowCommand, FleetDiffCommand, FleetApplyCommand, FleetUndoCommand, FleetUndoDryRunCommand:
		return e.fleetCommand(ctx, name, request)
	case LabelCommand, PauseCommand, ResumeCommand:
		return e.editProfiles(ctx, name, request)
	case upgradeCheckCommand, upgradeUploadCommand, upgradeCommand, UpgradeProgressCommand, UpgradeStopCommand, UpgradeResumeCommand:
		return e.upgrade(ctx, name, request)
	case LogsCommand:
		var q fleet.LogRequest
		if err := decodeRequest(request, &q); err != nil {
			return nil, err
		}
		return e.logsOf(ctx, q)
	case RevokeCommand:
		var edge string
		if err := decodeRequest(request, &edge); err != nil {
			return nil, err
		}
		return e.revoke(edge, admin.CallerOf(ctx))
	case CollectCommand:
		return decoding(e.collect)(ctx, name, request)
	case ForgetCommand:
		var edge string
		if err := decodeRequest(request, &edge); err != nil {
			return nil, err
		}
		return struct{}{}, e.forget(edge, admin.CallerOf(ctx))
	}
	return nil, app.UnknownCommand(name)
}

// commandWithoutEdges runs an admin command at a hub that accepts no edges.
func commandWithoutEdges(n *app.Node, name string, request []byte) (any, error) {
	if name == admin.WhyCommand {
		return whyWithoutEdges(n, request)
	}
	if name == EdgesCommand {
		if list, ok := listEdges(context.Background(), n); ok { // other nodes accept edges
			return list, nil
		}
	}
	return nil, app.Exit(app.ExitConfig, errors.New("this hub accepts no edges: add `edges { listen: \"0.0.0.0:7423\" }` to its configuration, and reload or restart it"))
}

// decodeRequest decodes the JSON request of an admin command.
func decodeRequest(request []byte, to any) error {
	if err := json.Unmarshal(request, to); err != nil {
		return usage("invalid request: %v", err)
	}
	return nil
}

func usage(format string, args ...any) error {
	return app.Exit(app.ExitUsage, fmt.Errorf(format, args...))
}
