package hub

import (
	"context"
	"errors"
	"maps"
	"os/user"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/commands/explain"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/site"
	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/ops/admin"
)

// addCommands sets the hooks of the admin commands. Those that need a listener come with it; see [assembly.edgeCommands].
func (a *assembly) addCommands(h *node.Hooks) {
	all := commands.Table{}
	for _, f := range a.features {
		maps.Copy(all, f.Commands())
	}
	for name := range all {
		h.Commands[name] = runFrom(all)
	}
	h.Command = a.commandWithoutEdges

	// The roles hold also while the hub accepts no edges.
	h.RemoteRoles = map[string]admin.Role{admin.StatusCommand: admin.Viewer, admin.AckCommand: admin.Admin}
	for _, table := range []commands.Table{all, a.edgeCommands(&listener{Listener: &host.Listener{}})} {
		for name, command := range table {
			if command.Role != 0 {
				h.RemoteRoles[name] = command.Role
			}
		}
	}
}

// runFrom returns the command that runs those of a table.
func runFrom(t commands.Table) admin.Command {
	return func(ctx context.Context, name string, request []byte) (any, error) {
		command, ok := t[name]
		if !ok {
			return nil, node.UnknownCommand(name)
		}
		return command.Run(withUserName(ctx), name, request)
	}
}

// edgeCommands lists the commands about edges.
func (a *assembly) edgeCommands(l *listener) commands.Table {
	planner := &planning.Planner{
		Node: a, Engine: a.Engine, Link: l.Hub, Scope: l.Scope, Streams: a.Streams(), URLs: l.urls,
		Registry: l.Registry, Impact: l.Impact, Guard: a.orders, HasLog: a.logs.HasLines, Log: a.Log,
	}
	keeper := &upkeep.Service{Link: l.Hub, Scope: l.Scope, Registry: l.Registry, Impact: l.Impact, Feeds: l.Imports, Log: a.Log}
	explainer := a.explainer()
	explainer.Scope, explainer.Deliverers = l.Scope, a.Deliverers
	t := commands.Table{
		admin.WhyCommand:              {Run: a.whyCommand(explainer.Why)},
		overview.EdgesCommand:         {Role: admin.Viewer, Run: a.listEdges},
		overview.OtherClustersCommand: {Role: admin.Viewer, Run: commands.Typed(a.overview(l).OtherClusters)},
	}
	maps.Copy(t, planner.Commands())
	maps.Copy(t, keeper.Commands())
	maps.Copy(t, a.featureCommands(l.Listener))
	return t
}

func (a *assembly) featureCommands(l *host.Listener) commands.Table {
	t := commands.Table{}
	for _, f := range a.features {
		maps.Copy(t, f.EdgeCommands(l))
	}
	return t
}

func (a *assembly) overview(l *listener) *overview.Builder {
	return &overview.Builder{
		Link: l.Hub, Scope: l.Scope, Registry: l.Registry, Impact: l.Impact, Rollout: a.rollout.Progress, Names: a.Names, Gateway: a.Gateway(),
	}
}

func (a *assembly) explainer() *explain.Explainer {
	return &explain.Explainer{Node: a, Streams: a.Streams(), Sinks: a.sinks.Status}
}

func (a *assembly) listEdges(ctx context.Context, _ string, _ []byte) (any, error) {
	list, _ := overview.List(ctx, a, a.Gateway())
	return list, nil
}

func (a *assembly) whyCommand(why func(admin.WhyRequest) ([]admin.Path, error)) admin.Command {
	return func(ctx context.Context, _ string, request []byte) (any, error) {
		q, err := node.ParseWhy(request)
		if err != nil {
			return nil, err
		}
		paths, err := why(q)
		if _, unknown := errors.AsType[explain.UnknownEdgeError](err); unknown {
			return nil, node.Exit(node.ExitUsage, err)
		}
		if err == nil && a.Config().Joined() {
			paths = site.WithHeadOffice(ctx, a.Host, request, paths)
		}
		return paths, err
	}
}

// commandWithoutEdges runs an admin command at a hub that accepts no edges.
func (a *assembly) commandWithoutEdges(ctx context.Context, name string, request []byte) (any, error) {
	t := a.featureCommands(nil)
	t[admin.WhyCommand] = commands.Command{Run: a.whyCommand(a.explainer().WithoutEdges)}
	if _, known := t[name]; known {
		return runFrom(t)(ctx, name, request)
	}
	if name == overview.EdgesCommand {
		if list, ok := overview.List(ctx, a, a.Gateway()); ok { // other nodes accept edges
			return list, nil
		}
	}
	return nil, node.Exit(node.ExitConfig, errors.New("this hub accepts no edges: add `edges { listen: \"0.0.0.0:7423\" }` to its configuration, and reload or restart it"))
}

// withUserName adds the name of the socket's peer to a command's context. The history stores the name,
// because a user ID means nothing on another node or after the user has left.
func withUserName(ctx context.Context) context.Context {
	by := admin.CallerOf(ctx)
	if by.UID == "" {
		return ctx
	}
	if u, err := user.LookupId(by.UID); err == nil {
		by.User = u.Username
	}
	return admin.WithCaller(ctx, by)
}

// sharedAcks is [node.Hooks.SharedAcks].
func (a *assembly) sharedAcks() node.AckStore {
	if invited := a.Registry(); invited != nil {
		return ackStore{invited}
	}
	return nil
}

type ackStore struct{ *registry.Registry }

func (s ackStore) Acknowledge(ctx context.Context, events health.List) error {
	return s.Registry.Acknowledge(events, admin.CallerOf(withUserName(ctx)))
}
