package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"syscall"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/access/resolver"
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
	"petiole/internal/protocol/httpproxy"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/budget"
	"petiole/sync/carrier/quic"
	"petiole/sync/carrier/tcp"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transfer"
)

// uplink is the edge's link to its hub.
type uplink struct {
	*link.Edge
	node     *Node
	unfollow func() // stops the synchronization of accounts that followHub has started
	unwatch  func() // stops the watch on the exported streams that watchParts has started
	live     liveEdge
	imports  importsEdge
	meter    *budget.Meter
	unmeter  func() // stops passing changes of the link settings to the meter
}

// byName returns a predicate that reports whether an export names a stream, as opposed to selecting
// its messages by subject.
func byName(exports []transfer.Export) export.Named {
	return func(account, stream, to string) bool {
		return slices.ContainsFunc(exports, func(x transfer.Export) bool {
			return cmp.Or(x.Account, accounts.Global) == account && x.Stream == stream && x.To == to
		})
	}
}

// settleExports configures the edge's streams to store and retain the messages that configuration c
// exports. It does nothing if the edge was started without a configuration, so that such a start
// does not end existing exports.
func (n *Node) settleExports(c *config.Config) {
	if n.Engine != nil && c.HubUnknown == "" && (c.Path != "" || c.Uplink != nil) {
		exports, choices := exportsOf(c)
		for i := range exports {
			if choice, bySubject := exports[i].BySubject(); !bySubject {
				export.InheritBacklog(n.Engine, exports[i].Stream, &choice, choices, byName(exports), n.Log)
			}
		}
		export.Settle(n.Engine, choices, byName(exports), n.Log)
	}
}

// Uplink is the edge's [Program.Link]. It connects to the hub in the background, so the edge is
// ready without a hub.
func Uplink(n *Node) (Link, error) {
	c := n.Config()
	if c.HubUnknown != "" { // the saved hub is unreadable, so its exports are unknown too; leave all streams unchanged
		return noUplink{n, errors.New(c.HubUnknown), time.Now(), c.Exports}, nil
	}
	exports, choices := exportsOf(c)
	named := byName(exports)
	if n.settled.Swap(nil) != c {
		n.settleExports(c)
	}
	if c.Uplink == nil {
		n.deleteImports(c)
		return nil, nil
	}
	if n.Engine == nil {
		n.Log.Warn("JetStream is off: there is nothing to export, so the edge does not connect to the hub")
		return nil, nil
	}
	states := export.Meta(n.Engine.Meta())
	device, err := auth.LoadDevice(c.JetStream.StoreDir, states, n.Log)
	if errors.Is(err, auth.ErrDeviceKey) {
		n.Log.Error("cannot connect to the hub; clients of this edge are still served", "err", err)
		return noUplink{n, err, time.Now(), c.Exports}, nil
	}
	if errors.Is(err, storage.ErrFailed) || errors.Is(err, syscall.EIO) {
		return nil, Exit(ExitStorage, fmt.Errorf("device key: %w", err))
	}
	if err != nil {
		return nil, Exit(ExitCannotStore, fmt.Errorf("device key: %w", err))
	}
	id, err := device.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("device key: %w", err)
	}
	for i := range exports {
		exports[i].Prefix = config.ExpandPrefix(exports[i].Prefix, n.nameAtHub(id))
	}
	lc := link.EdgeConfig{
		URLs:    c.Uplink.URLs,
		Carrier: c.Link.Carrier,
		Proxy:   proxyOf(c.Link.Proxy, n.Log),
		Name:    n.nameAtHub(id),
		Auth:    auth.Login{User: c.Uplink.User, Password: c.Uplink.Password, NKeyFile: c.Uplink.NkeySeedFile, Credentials: c.Uplink.Credentials},
		TLS:     auth.ClientTLS{CAFile: c.Uplink.CAFile, Pinned: c.Uplink.Pinned, ServerName: c.Uplink.ServerName},

		KeepAlive: c.Link.KeepAlive,
		Linger:    c.Uplink.Linger,
		Exports:   partsOf(n.Engine, exports),
	}
	var cache *resolver.Cache
	if n.operator != nil {
		cache = n.operator.cache
	}
	live, err := n.newLive(device)
	if err != nil {
		return nil, err
	}
	imports := n.newImports(c, live.Write, states)
	live.GuardBuckets(imports.GuardRemoval)
	meter := budget.New(states, n.Log)
	edge, err := link.NewEdge(link.EdgeOptions{
		Config:   lc,
		Device:   device,
		Sources:  export.SubjectSources(n.Engine, choices, named),
		States:   states,
		Software: Version,
		Respond:  handleAccountUpdates(cache),
		Services: []func(*session.Session){meter.Attach, live.Attach, imports.Attach, n.planService(c)},
		Live:     live.Fleet,
		Imports:  imports.Fleet,
		Origins:  imports.Origins,
		Budget:   meter.Fleet,
		Traffic:  meter.Traffic,
		Carrier:  &quic.Carrier{Log: n.Log, Count: meter.Count},
		Disk:     n.Disk,
		MQTTLoss: n.mqttLoss,
		TCP:      &tcp.Carrier{Count: meter.Count},
		Log:      n.Log,
	})
	if err != nil {
		meter.Close()
		return nil, Exit(ExitConfig, fmt.Errorf("hub: %w", err))
	}
	unmeter := n.FollowSettings(meter.Set)
	live.stop = n.FollowSettings(live.Set)
	imports.unfollow = n.FollowSettings(imports.Set)
	edge.Start()
	return uplink{edge, n, followHub(cache, edge), n.watchParts(exports, lc.Exports), live, imports, meter, unmeter}, nil
}

// proxyOf returns the configured proxy, or that of the environment, or nil. A variable that the edge
// cannot use is no error, because it may be meant for other programs.
func proxyOf(configured string, log *slog.Logger) *httpproxy.Proxy {
	proxy, err := httpproxy.Choose(configured)
	if err != nil {
		log.Warn("the link uses no proxy", "error", err)
	}
	return proxy
}

// partsOf splits the exports by source stream: it returns one export for each local stream that
// they take messages from.
func partsOf(e *jetstream.Engine, exports []transfer.Export) (parts []transfer.Export) {
	for _, x := range exports {
		choice, bySubject := x.BySubject()
		if !bySubject {
			parts = append(parts, x)
			continue
		}
		for _, subjects := range export.Parts(e, &choice) {
			x.Subjects = subjects
			parts = append(parts, x)
		}
	}
	return parts
}

// watchParts restarts the link when the set of local streams that the exports read from changes.
// That can happen when a stream is created or deleted. parts is the current result of partsOf.
func (n *Node) watchParts(exports, parts []transfer.Export) (stop func()) {
	if !slices.ContainsFunc(exports, func(x transfer.Export) bool { return len(x.Subjects) > 1 }) {
		return func() {}
	}
	changed, stopped := make(chan struct{}, 1), make(chan struct{})
	unwatch := n.Engine.WatchStreams(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})
	go func() {
		for {
			var same bool
			// Compare inside Engine.Place, which waits until no subjects are being moved from one
			// stream to another. Otherwise partsOf could see an intermediate state.
			n.Engine.Place(func(jetstream.Placer) { same = reflect.DeepEqual(partsOf(n.Engine, exports), parts) })
			if !same {
				break
			}
			select {
			case <-stopped:
				return
			case <-changed:
			}
		}
		if err := n.restartLink(); err != nil && !errors.Is(err, errStopping) {
			n.Log.Error("an export's subjects have moved to another stream, and the link cannot follow; restart this edge", "err", err)
		}
	}()
	return sync.OnceFunc(func() { // this function must not wait for the goroutine above, because that goroutine calls it through restartLink
		unwatch()
		close(stopped)
	})
}

// exportsOf returns the configured exports, and separately those that select messages by subject.
func exportsOf(c *config.Config) (list []transfer.Export, choices []export.SubjectExport) {
	for _, e := range c.Exports {
		x := transfer.Export{
			Account: e.Account, Stream: e.Stream, Subjects: e.Subjects, To: e.To, Keep: e.Keep, Outbox: e.Outbox, OnFull: export.OnFull(e.OnFull),
			Prefix: e.Prefix, Origin: e.Origin, Priority: e.Priority, Schedule: e.Schedule, Expect: e.Expect,
		}
		list = append(list, x)
		if choice, ok := x.BySubject(); ok {
			choices = append(choices, choice)
		}
	}
	return list, choices
}

// noUplink stands in for the link of an edge that cannot connect, because its device key or its
// saved hub is unreadable. It only reports that error in the status.
type noUplink struct {
	node    *Node
	err     error
	since   time.Time
	exports []config.Export
}

// Describe implements Link.
func (u noUplink) Describe(st *admin.Status) { st.Hub = u.status() }

func (u noUplink) status() *link.EdgeStatus {
	s := link.EdgeStatus{LastError: u.err.Error(), LastErrorTime: u.since, Exports: []transfer.ExportStatus{}}
	for _, e := range u.exports {
		s.Exports = append(s.Exports, transfer.ExportStatus{Account: e.Account, Stream: e.Stream, Subjects: e.Subjects, To: cmp.Or(e.To, e.Stream), Failing: true, LastError: s.LastError, LastErrorTime: u.since})
	}
	return &s
}

// Close implements Link.
func (u noUplink) Close(context.Context) error { return nil }

// Describe implements Link.
func (u uplink) Describe(st *admin.Status) {
	s := u.Status()
	s.BytesSent, s.BytesReceived = u.meter.Traffic()
	if _, err := httpproxy.Choose(u.node.Config().Link.Proxy); err != nil {
		s.ProxyError = err.Error()
	}
	st.Hub, st.Live, st.Plan = &s, u.live.status(), u.node.planStatus()
	st.Imports = u.imports.Status()
}

func (u uplink) awaitInterest(ctx context.Context) { u.live.AwaitInterest(ctx) }

func (u uplink) flush(ctx context.Context) { u.live.Flush(ctx) }

// Close implements Link.
func (u uplink) Close(ctx context.Context) error {
	return CloseWithin(ctx, "link to the hub", func() error {
		u.unwatch()
		u.unfollow()
		u.live.stop()
		u.live.Close()
		u.imports.close()
		u.unmeter()
		defer u.meter.Close()
		return u.Edge.Close()
	})
}
