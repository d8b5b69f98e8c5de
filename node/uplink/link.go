package uplink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"syscall"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/httpproxy"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/budget"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transfer"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
)

// hubLink is the link to the hub under one configuration.
type hubLink struct {
	*link.Edge
	uplink   *Uplink
	unfollow func() // stops the synchronization of accounts that followHub has started
	unwatch  func() // stops the watch on the exported streams that watchParts has started
	live     liveEdge
	imports  importsEdge
	meter    *budget.Meter
	unmeter  func() // stops passing changes of the link settings to the meter
	unreport func() // stops the reports on how clients log in
	finished bool   // the node stops or gives the link up, so no link follows this one
}

// checkUnlinked returns an error if an edge without a hub has entries that need one.
func checkUnlinked(c *config.Config) error {
	var entries string
	switch {
	case len(c.Exports) > 0:
		entries = "exports"
	case len(c.Link.Imports) > 0:
		entries = "imports"
	case len(c.Link.Live) > 0:
		entries = "live subjects"
	default:
		return nil
	}
	return fmt.Errorf("the edge has %s but no hub: run `edge join`, or add a `hub` block", entries)
}

// startLink is [node.Hooks.StartLink]. It connects to the hub in the background, so the node is
// ready without a hub.
func (u *Uplink) startLink() (*node.Link, error) {
	u.applyLogPolicy() // a reload may have changed both the hub and the consent
	u.reviewCopies()
	c := u.node.Config()
	u.showUnlinked()
	incomplete := u.checkOwnFile(c)
	u.awaitsFile = incomplete != nil
	if c.HubUnknown != "" { // the saved hub is unreadable, so its exports are unknown too; leave all streams unchanged
		return brokenLink{u, errors.New(c.HubUnknown), time.Now(), c.Exports}.hooks(), nil
	}
	if incomplete != nil {
		u.node.Log.Error("cannot connect to the hub; clients of this edge are still served", "err", incomplete)
		return brokenLink{u, incomplete, time.Now(), c.Exports}.hooks(), nil
	}
	exports, choices := exportsOf(c)
	for i := range choices {
		choices[i].Denier = u.denierOf(&choices[i])
	}
	if u.settled != c || u.cluster() != nil { // only the holder can settle
		u.stopConsumers(c) // before a new capture stream listens
		u.settleExports(c)
	}
	u.settled = nil
	exports = u.withoutForeignReceipts(c, exports)
	if c.Uplink == nil {
		u.endLive()
		u.deleteImports(c)
		if err := u.joinFailure.Load(); err != nil {
			return brokenLink{u, *err, time.Now(), c.Exports}.hooks(), nil
		}
		if err := checkUnlinked(c); err != nil {
			return brokenLink{u, err, time.Now(), c.Exports}.hooks(), nil
		}
		return nil, nil
	}
	if u.node.Engine == nil {
		u.node.Log.Warn("JetStream is off: there is nothing to export, so the edge does not connect to the hub")
		return nil, nil
	}
	if tz := plan.UnknownZone(); tz != "" {
		u.node.Log.Warn("TZ names no time zone, so schedules follow UTC; set a name such as Europe/Berlin", "tz", tz)
	}
	if u.standsBy() {
		u.endLive()
		u.plans.offer.Store(nil) // the holder may get later ones
		return u.cluster().Standby(), nil
	}
	return u.connect(c, exports, choices)
}

// connect starts the link to the hub that c names.
func (u *Uplink) connect(c *config.Config, exports []transfer.Export, choices []export.SubjectExport) (*node.Link, error) {
	var (
		home     Home
		states   export.StateStore
		sources  export.Sources
		mqttLoss = u.node.MQTTLoss
	)
	if cluster := u.cluster(); cluster != nil {
		home = cluster.Home()
		states, sources = home.Open()
		mqttLoss = home.MQTTLoss
	} else {
		states, sources = export.Meta(u.node.Engine.Meta()), export.SubjectSources(u.node.Engine, choices, byName(exports))
	}
	device, err := u.store().key(states, u.node.Log)
	if errors.Is(err, auth.ErrDeviceKey) {
		u.node.Log.Error("cannot connect to the hub; clients of this edge are still served", "err", err)
		return brokenLink{u, err, time.Now(), c.Exports}.hooks(), nil
	}
	if errors.Is(err, storage.ErrFailed) || errors.Is(err, syscall.EIO) {
		return nil, node.Exit(node.ExitStorage, fmt.Errorf("device key: %w", err))
	}
	if err != nil {
		return nil, node.Exit(node.ExitCannotStore, fmt.Errorf("device key: %w", err))
	}
	id, err := device.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("device key: %w", err)
	}
	for i := range exports {
		exports[i].Prefix = config.ExpandPrefix(exports[i].Prefix, u.nameAtHub(id))
		if exports[i].Reduce != "" { // other hardware may have sent values between two joins
			exports[i].Audience = config.ExpandPrefix(exports[i].Audience, u.nameAtHub(id)) + " " + c.Uplink.JoinID
		}
	}
	lc := link.EdgeConfig{
		URLs:      c.Uplink.URLs,
		Transport: c.Link.Transport,
		Proxy:     proxyOf(c.Link.Proxy, u.node.Log),
		Name:      u.nameAtHub(id),
		Site:      u.site != nil, Clustered: c.Cluster != nil,
		JoinID: c.Uplink.JoinID,
		Auth:   auth.Login{User: c.Uplink.User, Password: c.Uplink.Password, NKeyFile: c.Uplink.NkeySeedFile, Credentials: c.Uplink.Credentials},
		TLS:    auth.ClientTLS{CAFile: c.Uplink.CAFile, Pinned: c.Uplink.Pinned, ServerName: c.Uplink.ServerName},

		NoResend:  c.Uplink.NoResend,
		KeepAlive: c.Link.KeepAlive,
		Linger:    transfer.Linger{Link: c.Link.Linger, Hub: c.Uplink.Linger},
		Exports:   u.partsOf(exports),
	}
	token := u.tokenAtHub(id)
	u.hubState.set(token, false)
	cache := u.node.AccountCache()
	live, err := u.newLive(device, home)
	if err != nil {
		return nil, err
	}
	imports := u.newImports(c, live.Write, states, exports)
	live.GuardBuckets(imports.GuardRemoval)
	live.RefuseReadOnly(imports.ReadOnly)
	meter := budget.New(states, u.node.Log)
	clients := u.newKnownClients(c, home)
	via := u.node.Machine().Network
	edge, err := link.NewEdge(link.EdgeOptions{
		Config:   lc,
		Device:   device,
		Sources:  sources,
		States:   states,
		Software: node.Version,
		Respond:  handleAccountUpdates(cache),
		Refused:  handleRefusal(cache),
		Retired:  u.node.Dispatchers.Retired,
		Linked:   func(up bool) { u.hubState.set(token, up) },
		Pins:     func(pins []string) { u.notePins(c.Uplink, pins) },
		Services: []func(*session.Session){
			meter.Attach, live.Attach, imports.Attach, u.logService(meter.Fleet),
			u.planService(c), clients.attach, u.upgrades.attach(c, meter.Fleet),
		},
		Live:    live.Fleet,
		Imports: imports.Fleet,
		Origins: imports.Origins,
		Copies:  imports.FailingCopy,

		SharesLog:      func() bool { return u.node.Config().Consent().Logs },
		Detail:         func(text string) string { return logPolicy(u.node.Config()).Detail(text) },
		Unstored:       u.node.Unstored,
		ResidualCopies: u.residualCopies,
		TakesEdges:     func() bool { return u.node.Edges() != nil },

		Budget:    meter.Fleet,
		Urgent:    meter.Urgent,
		Traffic:   meter.Traffic,
		Network:   via,
		Transport: &quic.Transport{Network: via, Log: u.node.Log, Count: meter.Count},
		Disk:      u.node.Disk,
		MQTTLoss:  mqttLoss,
		TCP:       &tcp.Transport{Network: via, Count: meter.Count},
		Log:       u.node.Log,

		Below:      cmp.Or(u.site, &Site{}).Below,
		Conditions: u.conditionsForHub(home), Acknowledge: u.node.AcceptAcks, BeforeHello: u.beforeHello(home),
	})
	if err != nil {
		meter.Close()
		if errors.Is(err, export.ErrNewOwner) {
			return brokenLink{u, err, time.Now(), c.Exports}.hooks(), nil
		}
		return nil, node.Exit(node.ExitConfig, fmt.Errorf("hub: %w", err))
	}
	unmeter := u.followSettings(meter.Set)
	live.stop = u.followSettings(live.Set)
	imports.unfollow = u.followSettings(imports.Set)
	unreport := clients.start()
	l := &hubLink{
		Edge: edge, uplink: u, live: live, imports: imports, meter: meter,
		unfollow: followHub(cache, edge), unwatch: u.watchParts(exports, lc.Exports), unmeter: unmeter, unreport: unreport,
	}
	u.link.Store(l)
	edge.Start()
	hooks := &node.Link{
		Describe: l.describe, Fleet: l.report, AwaitInterest: live.AwaitInterest, Flush: live.Flush, BeforeBackup: l.beforeBackup, Suspend: l.suspend, BeforeFinish: live.VerifyRetained, Finish: l.finish, Close: l.close, Recount: l.Recount,
		Problems: func() health.List {
			return slices.Concat(strandedExports(u.node.Config()), u.stoppedConsumers(), u.limitedEntries(), imports.problems(), l.rivals(), l.heldRetained(), u.waitingSessions(), l.ClockConditions())
		},
		Exports:   len(exports) > 0,
		AcksEnded: l.AcksEnded,
		Review:    live.Refresh, // a reload may have changed max_payload
		Sources:   l.Watches().List,
	}
	if u.site != nil { // its edges go on selling
		hooks.AcksEnded = nil
	}
	if home != nil { // and so do the other nodes, so a stop only hands the link over
		l.Restarting()
		hooks.Exports, hooks.Flush, hooks.Recount = false, nil, nil
	}
	return hooks, nil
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

// rivals reports a running copy of this edge's store. Both machines do, so the hub hears it from either.
func (l *hubLink) rivals() (list health.List) {
	if l.HasRival() {
		list.Add(health.StoreCopied.Plain())
	}
	return list
}

func (l *hubLink) describe(st *admin.Status) {
	s := l.Status()
	s.BytesSent, s.BytesReceived = l.meter.Traffic()
	if _, err := httpproxy.Choose(l.uplink.node.Config().Link.Proxy); err != nil {
		s.ProxyError = err.Error()
	}
	st.Hub, st.Live, st.Plan = &s, l.live.status(), l.uplink.planStatus()
	st.Imports, st.Upgrade = l.imports.Status(), l.uplink.upgrades.status()
}

// handOverWithin is how long a holder that gives up the link waits for its last live messages.
const handOverWithin = time.Second

// suspend prepares a restart of the link. Live messages wait meanwhile, if next leads to the same hub.
func (l *hubLink) suspend(ctx context.Context, next *config.Config) {
	l.Restarting()
	if l.uplink.standsBy() { // they cannot wait for another node
		ctx, cancel := context.WithTimeout(ctx, handOverWithin)
		defer cancel()
		l.finish(ctx)
	} else if cur := l.uplink.node.Config(); reflect.DeepEqual(cur.Uplink, next.Uplink) && cur.Link.Account == next.Link.Account {
		l.live.Suspend(ctx)
	}
}

func (l *hubLink) beforeBackup(ctx context.Context) error {
	return errors.Join(l.live.SettleRetained(ctx), l.SavePositions())
}

func (l *hubLink) finish(ctx context.Context) {
	l.finished = true
	l.live.Finish(ctx)
}

func (l *hubLink) close(ctx context.Context) error {
	defer l.Disconnect() // also if the disk stalls; see [node.Link.Close]
	err := node.CloseWithin(ctx, "link to the hub", func() error {
		l.unwatch()
		l.unfollow()
		l.unreport()
		l.live.stop()
		l.live.Close()
		l.imports.close()
		l.unmeter()
		defer l.meter.Close()
		return l.Shutdown(ctx)
	})
	if err != nil {
		return err
	}
	l.uplink.link.Store(nil)
	if l.finished {
		l.live.Save()
	}
	return nil
}

// brokenLink stands in for the link of an edge that cannot connect, because it has no hub, or its
// device key or its saved hub is unreadable. It only reports that error in the status.
type brokenLink struct {
	uplink  *Uplink
	err     error
	since   time.Time
	exports []config.Export
}

func (l brokenLink) hooks() *node.Link {
	return &node.Link{
		Describe: func(st *admin.Status) { st.Hub = l.status() },
		Fleet:    l.report,
		Close:    func(context.Context) error { return nil },
	}
}

func (l brokenLink) status() *link.EdgeStatus {
	s := link.EdgeStatus{LastError: l.err.Error(), LastErrorTime: l.since, Exports: []transfer.ExportStatus{}}
	for _, e := range l.exports {
		s.Exports = append(s.Exports, transfer.ExportStatus{Account: e.Account, Stream: e.Stream, Subjects: e.Subjects, To: cmp.Or(e.To, e.Stream), Failing: true, LastError: s.LastError, LastErrorTime: l.since})
	}
	return &s
}
