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
	"petiole/hub/periods"
	"petiole/hub/sinks/erase"
	"petiole/internal/fleet/completeness"
	"petiole/node"
	"petiole/node/ops/admin"
)

// edgeCommands joins the packages that serve the operator's commands about edges.
type edgeCommands struct {
	node      *node.Node
	planner   planning.Planner
	upkeep    upkeep.Service
	overview  overview.Builder
	explainer explain.Explainer
	periods   periods.Service
	erasures  erase.Service
}

func newEdgeCommands(e edgeServer, sinks *sinks, desk *orderDesk) *edgeCommands {
	n := e.node
	return &edgeCommands{
		node: n,
		planner: planning.Planner{
			Node: n, Engine: n.Engine, Link: e.Hub, Scope: e.scope, Streams: streamsOf(n), URLs: e.urls,
			Registry: e.invited, Impact: e.impact, Logs: e.logs, Orders: desk.running, Log: n.Log,
		},
		upkeep: upkeep.Service{
			Link: e.Hub, Scope: e.scope, Registry: e.invited, Impact: e.impact, Feeds: e.feeds, Logs: e.logs, Rollout: e.rollout, Log: n.Log,
		},
		overview: overview.Builder{
			Link: e.Hub, Scope: e.scope, Registry: e.invited, Impact: e.impact, Rollout: e.rollout, Names: n.Names, Gateway: gatewayOf(n),
		},
		explainer: explain.Explainer{Node: n, Scope: e.scope, Streams: streamsOf(n), Deliverers: n.Deliverers},
		periods:   newReconciler(n, e, sinks),
		erasures:  erase.Service{Sinks: sinks.erase},
	}
}

func (c *edgeCommands) table() commands.Table {
	t := commands.Table{
		admin.WhyCommand:              {Run: whyCommand(c.node, c.explainer.Why)},
		overview.EdgesCommand:         {Role: admin.Viewer, Run: c.listEdges},
		overview.OtherClustersCommand: {Role: admin.Viewer, Run: commands.Typed(c.overview.OtherClusters)},
	}
	maps.Copy(t, c.planner.Commands())
	maps.Copy(t, c.upkeep.Commands())
	maps.Copy(t, c.periods.Commands())
	maps.Copy(t, c.erasures.Commands())
	return t
}

// run is [node.Link.Command].
func (c *edgeCommands) run(ctx context.Context, name string, request []byte) (any, error) {
	command, ok := c.table()[name]
	if !ok {
		return nil, node.UnknownCommand(name)
	}
	return command.Run(withUserName(ctx), name, request)
}

// remoteRoles returns [node.Hooks.RemoteRoles]. They hold also while the hub accepts no edges.
func remoteRoles() map[string]admin.Role {
	roles := map[string]admin.Role{admin.StatusCommand: admin.Viewer, admin.AckCommand: admin.Admin}
	table := new(edgeCommands).table()
	maps.Copy(table, new(orderDesk).commands())
	for name, command := range table {
		if command.Role != 0 {
			roles[name] = command.Role
		}
	}
	return roles
}

func (c *edgeCommands) listEdges(ctx context.Context, _ string, _ []byte) (any, error) {
	list, _ := overview.List(ctx, c.node, gatewayOf(c.node))
	return list, nil
}

func whyCommand(n *node.Node, why func(admin.WhyRequest) ([]admin.Path, error)) admin.Command {
	return func(ctx context.Context, _ string, request []byte) (any, error) {
		q, err := node.ParseWhy(request)
		if err != nil {
			return nil, err
		}
		paths, err := why(q)
		if _, unknown := errors.AsType[explain.UnknownEdgeError](err); unknown {
			return nil, node.Exit(node.ExitUsage, err)
		}
		if err == nil && n.Config().Joined() {
			paths = withHeadOffice(ctx, n, request, paths)
		}
		return paths, err
	}
}

// commandWithoutEdges runs an admin command at a hub that accepts no edges.
func commandWithoutEdges(ctx context.Context, n *node.Node, sinks *sinks, name string, request []byte) (any, error) {
	if name == admin.WhyCommand {
		e := explain.Explainer{Node: n, Streams: streamsOf(n)}
		return whyCommand(n, e.WithoutEdges)(ctx, name, request)
	}
	if (name == completeness.ReportCommand || name == periods.CountCommand) && clusterNode(n) != nil { // other nodes or clusters may accept edges
		s := newReconciler(n, edgeServer{}, sinks)
		return s.Commands()[name].Run(withUserName(ctx), name, request)
	}
	if name == erase.Command && clusterNode(n) != nil {
		s := erase.Service{Sinks: sinks.erase}
		return s.Commands()[name].Run(withUserName(ctx), name, request)
	}
	if name == overview.EdgesCommand {
		if list, ok := overview.List(ctx, n, gatewayOf(n)); ok { // other nodes accept edges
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
