package main

import (
	"context"
	"errors"
	"fmt"

	"petiole/hub/devices"
	hubedges "petiole/hub/edges"
	"petiole/hub/node"
	"petiole/internal/app"
	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
	"petiole/internal/ops/monitor"
	"petiole/sync/auth"
	"petiole/sync/carrier/tcp"
	"petiole/sync/feed"
	"petiole/sync/link"
	"petiole/sync/live"
	"petiole/sync/session"
)

// edges is the hub's end of the connections from all its edges.
type edges struct {
	*link.Hub
	node    *app.Node
	invited *devices.Registry
	live    *live.Hub
	feeds   *feed.Hub
	scope   node.EdgeScope
	unwatch func()
	untune  func()
}

var (
	_ app.Reviewer  = edges{}
	_ monitor.Edges = edges{}
)

// startLink listens for edges.
func startLink(n *app.Node) (app.Link, error) {
	c := n.Config()
	if c.Edges == nil {
		return nil, nil
	}
	if n.Engine == nil {
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges: a hub stores exports in JetStream, which is off: turn jetstream on"))
	}
	lc := node.LinkConfig(c, n.Broker)
	lc.Clustered = clusterNode(n) != nil
	var credentials func(context.Context, *auth.JWTLogin) (*auth.Grant, error)
	if c.Operator != nil {
		credentials = node.EdgeLogin(n.Broker)
	}
	sink, invited, err := openStores(n)
	if err != nil {
		return nil, app.Exit(app.ExitStorage, err)
	}
	if !lc.Clustered {
		invited.Announce(n.Names)
	}
	var countOlder func(link.Seniority) int
	var obstacles func(context.Context, string, []string) link.Obstacles
	if lc.Clustered {
		countOlder, obstacles = clusterNode(n).Edges.CountOlder, clusterNode(n).Edges.Obstacles
	}
	liveHub := node.Live(n.Broker, invited, n.Names, clusterNode(n), n.Retained(), n.LostAtLink, n.UnsureAtLink, n.Engine.Meta(), n.Log)
	feeds := node.Feeds(n.Engine, clusterNode(n), n.Log)
	describe := func(id *auth.Identity, e *fleet.Edge) {
		liveHub.Describe(id, e)
		e.Imports = feeds.Fleet(id)
	}
	var overTCP *tcp.Carrier
	if !c.Edges.NoTCP {
		overTCP = &tcp.Carrier{}
	}
	hub, err := link.NewHub(link.HubOptions{
		Config:     lc,
		Sink:       hubedges.Guard(sink),
		Login:      credentials,
		Rights:     node.EdgeRights(n.Config, node.Invited(invited, n.Names)),
		Devices:    invited.Edges(),
		Admit:      node.AdmitEdge(n.Engine, n.FindAccount),
		Describe:   describe,
		Limits:     n.EdgeLimits,
		CountOlder: countOlder,
		Obstacles:  obstacles,
		Observe:    n.ObserveEdge,
		Respond:    n.AnswerEdge,
		Services:   []func(*session.Session, *auth.Identity){liveHub.Attach, feeds.Attach},
		TCP:        overTCP,
		Software:   app.Version,
		Log:        n.Log,
	})
	if err != nil {
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges: %w", err))
	}
	if err := hub.Start(); err != nil {
		if listed, ok := errors.AsType[*link.TCPError](err); ok {
			return nil, app.ListenError(listed.Addr, "edges { tcp }", err)
		}
		return nil, app.ListenError(lc.Listen, "edges { listen }", err)
	}
	if !lc.Clustered && len(c.Edges.Users) == 0 && c.Operator == nil && len(invited.List()) == 0 {
		n.Log.Info("no edge may connect yet: `hub invite NAME` lets one in")
	}
	e := edges{Hub: hub, node: n, invited: invited, live: liveHub, feeds: feeds}
	if e.scope, err = e.openScope(); err != nil {
		hub.Close()
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges { advertise }: %w", err))
	}
	n.Names.OnInvited(func(names []string) { go hub.ReviewNamesakes(names...) })
	e.unwatch, e.untune = node.WatchLogins(n.Broker, hub), tuneGC(hub.Links, hub.Crowded)
	return e, nil
}

// Describe implements app.Link.
func (e edges) Describe(st *admin.Status) {
	s := e.Status()
	st.Edges, st.LiveEdges = &s, e.live.Links()
	st.Feeds = e.feeds.Status()
}

// Close implements app.Link.
func (e edges) Close(ctx context.Context) error {
	e.unwatch()
	e.untune()
	e.node.Names.OnInvited(nil)
	return app.CloseWithin(ctx, "link to the edges", func() error {
		e.scope.Close() // save the edges' state while they are still connected, so that the next start expects them to reconnect
		defer e.invited.Close()
		defer e.live.Save()
		return e.Hub.Close()
	})
}
