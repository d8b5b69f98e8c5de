package hub

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/hub/fleet/admission"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/hub/host"
	"petiole/hub/sinks"
	"petiole/hub/site"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/link"
	"petiole/sync/live"
	"petiole/sync/session"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
)

// listener runs a [host.Listener].
type listener struct {
	*host.Listener
	hub      *assembly
	services []host.LinkService
	stops    []func()      // end what runs beside the links
	tracking chan struct{} // is closed when the listener has its scope
}

// keptForRestart holds what passes from a listener to the next one in a reload, so that live messages wait
// for the edges' next connections. It is zero at other times.
type keptForRestart struct {
	live    *live.Hub
	invited *registry.Registry // live uses it
}

// suspendTime is how long a reload waits for the live messages that are under way.
const suspendTime = 5 * time.Second

// startListener is [node.Hooks.StartListener].
func (a *assembly) startListener() (*node.Link, error) {
	c := a.Config()
	if c.Edges == nil {
		if c.Cluster == nil && c.Uplink == nil {
			a.Log.Info("no edge can connect without the block `edges`: `hub init` writes a configuration")
		}
		return a.closedLink(), nil
	}
	if a.Engine == nil {
		return nil, node.Exit(node.ExitConfig, fmt.Errorf("edges: a hub stores exports in JetStream, which is off: turn jetstream on"))
	}
	l, err := a.newListener()
	if err != nil {
		return nil, err
	}
	if err := l.listen(); err != nil {
		return nil, err
	}
	a.kept = keptForRestart{}
	l.start()
	return &node.Link{
		Describe: l.describe,
		Fleet:    a.overview(l).Report,
		Orphans:  l.Live.Orphans,
		Command:  runFrom(a.edgeCommands(l)),
		Edges:    l.Listener,
		Probe:    l.probe,
		Review:   func() { l.Review() },
		Suspend:  l.suspend,
		Finish:   l.Live.Finish,
		Close:    l.close,
	}, nil
}

// newListener returns a listener with its stores and services. It starts nothing.
func (a *assembly) newListener() (*listener, error) {
	stores, err := a.openStores()
	if err != nil {
		return nil, node.Exit(node.ExitStorage, err)
	}
	l := &listener{Listener: &host.Listener{Stores: stores, Live: a.kept.live}, hub: a}
	if l.Live == nil {
		l.Live = a.newLive(l.Registry)
	}
	for _, f := range a.features {
		if f, ok := f.(host.LinkFeature); ok {
			l.services = append(l.services, f.OpenService(l.Registry))
		}
	}
	return l, nil
}

// listen opens the ports, and the scope.
func (l *listener) listen() (err error) {
	a := l.hub
	l.tracking = make(chan struct{})
	o := l.linkOptions()
	if l.Hub, err = link.NewHub(o); err != nil {
		return node.Exit(node.ExitConfig, fmt.Errorf("edges: %w", err))
	}
	if err := l.Start(); err != nil {
		if listed, ok := errors.AsType[*link.TCPError](err); ok {
			return node.ListenError(listed.Addr, "edges { tcp }", err)
		}
		return node.ListenError(o.Config.Listen, "edges { listen }", err)
	}
	if c := a.Config(); !a.Clustered() && len(c.Edges.Users) == 0 && c.Operator == nil && len(l.Registry.List()) == 0 {
		a.Log.Info("no edge may connect yet: `hub invite NAME` lets one in")
	}
	urls, err := l.advertise()
	if err != nil {
		l.Close()
		return node.Exit(node.ExitConfig, fmt.Errorf("edges { advertise }: %w", err))
	}
	a.OpenScope(l.Listener, urls)
	close(l.tracking)
	return nil
}

// linkOptions returns the options of the link.
func (l *listener) linkOptions() link.HubOptions {
	a, c := l.hub, l.hub.Config()
	o := link.HubOptions{
		Config:    linkConfig(c, a.Broker),
		Targets:   a.deliver.Answerable(tracker.Guard(l.Targets), l.Live),
		Delivers:  func(account, stream string) bool { return a.Config().Deliver.Overlaps(account, stream, ">") },
		Rights:    admission.Rights(a.Config, invitedToken(l.Registry, a.Names)),
		Devices:   site.Tiered(a.Host, l.Registry.Edges()),
		Admit:     a.admit,
		Describe:  l.describeEdge,
		Limits:    a.EdgeLimits,
		Copied:    l.noteCopy,
		Observe:   a.ObserveEdge,
		Respond:   a.AnswerEdge,
		Services:  []func(*session.Session, *auth.Identity){l.attach},
		Transport: &quic.Transport{Network: a.Machine().Network, Log: a.Log},
		Software:  node.Version,
		Log:       a.Log,
	}
	o.Config.Clustered, o.Config.Advertises = a.Clustered(), advertises(c.Edges)
	o.MostUsed = func(ctx context.Context, id *auth.Identity) fleet.Use {
		if !l.awaitScope(ctx) {
			return fleet.Use{}
		}
		return l.Scope.MostUsed(l.hardwareOf(id))
	}
	if c.Operator != nil {
		o.Login = admission.Login(a.Node)
	}
	if !c.Edges.NoTCP {
		o.TCP = &tcp.Transport{Network: a.Machine().Network}
	}
	if m := a.Member(); m != nil {
		o.CountOlder, o.Obstacles = m.Edges.CountOlder, m.Edges.Obstacles
	}
	return o
}

// awaitScope reports whether the listener has got its scope before ctx has ended.
func (l *listener) awaitScope(ctx context.Context) bool {
	select {
	case <-l.tracking:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l *listener) hardwareOf(id *auth.Identity) tracker.Hardware {
	return tracker.Hardware{Account: id.Account, Keys: append(l.Registry.Replaced(id.EdgeID), id.EdgeID)}
}

// Floors implements [petiole/sync/imports.Predecessors]. Only an import whose filter names the edge has commands for it.
// The consumers of another may build state, and need all messages.
func (l *listener) Floors(ctx context.Context, id *auth.Identity, stream, filter string) fleet.Handover {
	number := registry.NumberOf(id.Name)
	named := strings.Contains(filter, id.Token()) || number != "" && strings.Contains(filter, number)
	if !named || plan.HasKeys(stream) || !l.awaitScope(ctx) {
		return fleet.Handover{}
	}
	return l.Scope.Floors(tracker.FloorQuery{Hardware: l.hardwareOf(id), Stream: stream, Filter: filter})
}

// admit is [link.HubOptions.Admit].
func (a *assembly) admit(id *auth.Identity) error {
	if err := site.AdmitTier(a.Host, id.Site); err != nil {
		return err
	}
	return admission.CheckAccount(a.Node, id)
}

// start starts what runs beside the links.
func (l *listener) start() {
	a := l.hub
	for _, s := range l.services {
		s.Start()
	}
	a.Names.OnInvited(func(names []string) {
		go l.ReviewNamesakes(names...)
		go l.Registry.SaveDepartures()
	})
	l.stops = []func(){
		admission.Watch(a.Broker, l.Hub),
		inBackground(l.stopOrphans),
		inBackground(l.convertDefaults),
		func() { a.Names.OnInvited(nil) },
	}
	l.Impact = &impact.Monitor{Node: a, Scope: l.Scope, Streams: a.Streams(), Registry: l.Registry, SinkLabel: sinks.Label, Log: a.Log}
}

// closedLink stands in for the link of a single hub that has edges but no `edges` block. It only
// reports that. It returns nil if no edge has joined, and in a cluster, where other nodes may listen.
func (a *assembly) closedLink() *node.Link {
	if a.Engine == nil || a.Clustered() {
		return nil
	}
	invited, err := registry.Open(registry.Meta(a.Engine.Meta(), a.Log))
	if err != nil { // the hub needs no registry until it accepts edges
		a.Log.Warn("cannot tell whether edges have joined this hub", "error", err)
		return nil
	}
	joined := slices.DeleteFunc(invited.List(), func(d registry.Device) bool { return !d.Revoked.IsZero() })
	if len(joined) == 0 {
		return nil
	}
	closed := health.LinkSetup.New("edges such as %s have joined this hub, but cannot connect: add the `edges` block and reload; if they have left for good, then revoke them", joined[0].Name)
	return &node.Link{
		Describe: func(*admin.Status) {},
		Problems: func() health.List { return health.List{closed} },
		Close:    func(context.Context) error { return nil },
	}
}

// describe is [node.Link.Describe].
func (l *listener) describe(st *admin.Status) {
	s := l.Status()
	st.Edges, st.LiveEdges = &s, l.Live.Links()
	st.Feeds = l.Imports.Status()
}

// suspend is [node.Link.Suspend].
func (l *listener) suspend(ctx context.Context, next *config.Config) {
	l.Restarting()
	ctx, cancel := context.WithTimeout(ctx, suspendTime)
	defer cancel()
	if next.Edges == nil {
		l.Live.Finish(ctx)
		return
	}
	l.hub.kept = keptForRestart{l.Live, l.Registry}
	l.Live.Suspend(ctx)
}

// close is [node.Link.Close].
func (l *listener) close(ctx context.Context) error {
	for _, stop := range l.stops {
		stop()
	}
	final := l.hub.kept.live == nil
	defer l.Disconnect() // also if the disk stalls; see [node.Link.Close]
	return node.CloseWithin(ctx, "link to the edges", func() error {
		l.Scope.Close() // save the edges' state while they are still connected, so that the next start expects them to reconnect
		if final {
			defer l.Registry.Close()
		}
		for _, s := range slices.Backward(l.services) {
			defer s.Close()
		}
		if final {
			defer l.Live.Save()
		}
		return l.Hub.Close()
	})
}

// linkConfig returns the settings of the listener for edges. c.Edges must not be nil.
func linkConfig(c *config.Config, b *broker.Server) link.HubConfig {
	port := max(c.Edges.Port, 0) // with 0 the system chooses the port
	lc := link.HubConfig{
		Listen: net.JoinHostPort(c.Edges.Host, strconv.Itoa(port)),
		Name:   b.Name(),
		ID:     b.ID(),
		TLS:    auth.ServerTLS{Dir: c.JetStream.StoreDir},

		ListenTCP: c.Edges.TCPAddrs(), OtherPorts: c.OtherPorts(),
	}
	if c.Cluster != nil {
		lc.Identity = strings.TrimSpace("cluster " + c.Cluster.Name)
	} else {
		lc.Identity = c.ServerName + ":" + strconv.Itoa(port)
	}
	if t := c.Edges.TLS; t != nil {
		lc.TLS.CertFile, lc.TLS.KeyFile = t.CertFile, t.KeyFile
	}
	for _, u := range c.Edges.Users {
		if u.Nkey != "" {
			lc.NKeys = append(lc.NKeys, auth.NKey{Public: u.Nkey, Account: u.Account, Streams: u.Streams})
		} else {
			lc.Users = append(lc.Users, auth.User{Name: u.User, Password: u.Password, Account: u.Account, Streams: u.Streams})
		}
	}
	return lc
}
