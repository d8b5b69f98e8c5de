// Package planning serves the commands that give edges their plans: invite, replace, set and those of the fleet file.
package planning

import (
	"context"
	"log/slog"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/config"
	"petiole/node/ops/admin"
)

// Planner runs the commands.
type Planner struct {
	Node    Node
	Engine  Engine
	Link    commands.Link
	Scope   Scope
	Streams Streams
	// URLs completes the given addresses, or returns this node's. guess is true if they are those of its interfaces.
	URLs func(given []string) (urls []string, guess bool, err error)

	Registry *registry.Registry
	Impact   *impact.Monitor
	Guard    Guard
	// HasLog reports whether the hub has lines of a device's log.
	HasLog func(device string) bool
	Log    *slog.Logger

	offline change.OfflinePlans
}

// Node is the running hub.
type Node interface {
	Config() *config.Config
	FindAccount(key string)
}

// Engine is the hub's JetStream.
type Engine interface {
	Domain() string
	Serves(account string) bool
}

// Scope reaches the edges of all nodes. pool.Listener documents the methods.
type Scope interface {
	commands.Periods
	Sync(context.Context) error
	URLs() []string
}

// Streams looks up the streams of all nodes and clusters.
type Streams interface {
	Outline(account, stream string) (_ tracker.Outline, known bool)
	TargetWarning(ctx context.Context, account, stream string) string
}

const (
	inviteCommand       = "invite"
	inviteDryRunCommand = "invite-dry-run"
	setCommand          = "set"
	setDryRunCommand    = "set-dry-run"
)

// Commands lists the package's admin commands.
func (p *Planner) Commands() commands.Table {
	t := commands.Table{}
	t.Add(admin.Viewer, commands.Typed(p.planOf), PlanCommand)
	t.Add(admin.Viewer, p.fleetCommand, FleetShowCommand, FleetDiffCommand)
	t.Add(admin.Admin, p.fleetCommand, FleetApplyCommand, FleetUndoCommand, FleetUndoDryRunCommand)
	t.Add(admin.Admin, commands.Typed(p.hasSecret), HasSecretCommand)
	t.Add(admin.Admin, p.serveInvite, inviteCommand, inviteDryRunCommand)
	t.Add(admin.Admin, p.serveSet, setCommand, setDryRunCommand)
	return t
}

func (p *Planner) serveInvite(ctx context.Context, name string, request []byte) (any, error) {
	req := &InviteRequest{DryRun: name == inviteDryRunCommand}
	if err := commands.Decode(request, req); err != nil {
		return nil, err
	}
	return p.invite(ctx, req)
}

func (p *Planner) serveSet(ctx context.Context, name string, request []byte) (any, error) {
	req := &SetRequest{DryRun: name == setDryRunCommand}
	if err := commands.Decode(request, req); err != nil {
		return nil, err
	}
	return p.set(ctx, req)
}
