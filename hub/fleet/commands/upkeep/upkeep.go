// Package upkeep serves the commands about edges that change no plan, such as revoke, pause and history.
package upkeep

import (
	"context"
	"log/slog"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/node/ops/admin"
	"petiole/sync/imports"
	"petiole/sync/link"
)

// Service runs the commands.
type Service struct {
	Link  commands.Link
	Scope Scope

	Registry *registry.Registry
	Impact   *impact.Monitor
	Feeds    *imports.Hub
	Log      *slog.Logger
}

// Scope reaches the edges of all nodes. pool.Listener documents the methods.
type Scope interface {
	commands.Periods
	RefusedEdges() []fleet.Edge
	Sync(context.Context) error
	AskSources(ctx context.Context, node string, c link.SourcesCall) ([]byte, error)
	ForgetAddress(ctx context.Context, node string, c link.ForgetCall) (logins.ForgetResult, error)
	Forget(name string) (int, error)
	Acknowledge(tracker.AckRequest) (tracker.AckResult, error)
}

// Commands lists the package's admin commands.
func (s *Service) Commands() commands.Table {
	t := commands.Table{}
	t.Add(admin.Viewer, commands.Typed(s.history), HistoryCommand)
	t.Add(admin.Viewer, commands.Typed(s.listSources), admin.SourcesCommand)
	t.Add(admin.Admin, commands.Typed(s.forgetSources), admin.ForgetSourcesCommand)
	t.Add(admin.Admin, s.editProfiles, LabelCommand, PauseCommand, ResumeCommand)
	t.Add(admin.Admin, commands.Typed(s.accept), AcceptCommand)
	t.Add(admin.Admin, commands.Typed(s.acknowledge), AckCommand)
	t.Add(admin.Admin, commands.Typed(s.collect), CollectCommand)
	t.Add(admin.Admin, commands.Typed(s.revoke), RevokeCommand)
	t.Add(admin.Admin, commands.Typed(s.revokeSigned), RevokeSignedCommand)
	t.Add(admin.Admin, commands.Typed(s.forget), ForgetCommand)
	t.Add(admin.Admin, commands.Typed(s.forgetAddress), ForgetAddressCommand)
	return t
}
