package hub

import (
	"cmp"
	"context"
	"sync"
	"time"

	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/site"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/sync/auth"
	"petiole/sync/imports"
	"petiole/sync/live"
	"petiole/sync/session"
)

// openStores returns the stores for a new listener.
func (a *assembly) openStores() (_ host.Stores, err error) {
	if a.Clustered() {
		return a.Stores(), nil
	}
	invited := a.kept.invited
	if invited == nil {
		if invited, err = registry.Open(registry.Meta(a.Engine.Meta(), a.Log)); err != nil {
			return host.Stores{}, err
		}
		invited.Announce(a.Names)
	}
	revoked := func(edge string) bool {
		_, err := invited.Find(edge)
		return err != nil
	}
	a.Engine.RequireOrigin(needsOrigin(a.Node))
	return host.Stores{
		Registry: invited,
		Targets:  ingest.New(ingest.Options{Engine: a.Engine, Revoked: revoked, Refilled: site.ReportRefill(a.Host), Log: a.Log}),
		Imports:  imports.NewHub(imports.HubOptions{Engine: a.Engine, Accepted: invited, RecordEvent: a.RecordEvent, Log: a.Log}),
	}, nil
}

// needsOrigin returns the function that reports whether exports to a stream get origin headers. Buckets and object
// stores go without, unless `deliver` or head office needs the name of the edge.
func needsOrigin(n *node.Node) func(account, stream string) bool {
	return func(account, stream string) bool {
		c := n.Config()
		return !plan.HasKeys(stream) || c.Uplink != nil || c.Deliver.Overlaps(account, stream, ">")
	}
}

// newLive returns the hub's end of the live subjects, which forward core NATS messages between edges
// and hub.
func (a *assembly) newLive(invited *registry.Registry) *live.Hub {
	n := a.Node
	o := live.HubOptions{
		Broker: n.Broker, Log: n.Log, Meta: n.Engine.Meta(), Names: n.Names, Site: n.Engine,
		Retained: n.Retained(), MQTTLost: n.LostAtLink, MQTTUnsure: n.UnsureAtLink,
		Invited: invitedToken(invited, n.Names), Replaced: invited.Replaced, SharesToken: invited.SharesToken, Key: invited.ReplyKey,
		Delivers: func(account, stream, pattern string) bool {
			return n.Config().Deliver.Overlaps(account, stream, pattern)
		},
		Revoked: func(key string) bool {
			name, _ := invited.Revoked(key)
			return name != ""
		},
		RightsOf: invited.RightsOf,
	}
	m := a.Member()
	if m == nil {
		return live.NewHub(o)
	}
	o.Nodes = m.Mesh
	o.SessionLeader = func(account string) (string, bool) { return m.Cluster.Leader(account, api.MQTTQueue) }
	h := live.NewHub(o)
	m.SetLive(h)
	return h
}

// invitedToken returns the function that reports whether a token stands for an invited edge of an account,
// in this cluster or another.
func invitedToken(invited *registry.Registry, known *names.Directory) func(account, token string) bool {
	return func(account, token string) bool {
		return known.Invited(cmp.Or(account, accounts.Global), token) || invited.HasToken(account, token)
	}
}

// attach registers the services with the session of an edge. An edge's old device gets only its imports, because the
// shop's name belongs to the new one.
func (l *listener) attach(s *session.Session, id *auth.Identity) {
	if !id.Collected() {
		l.Live.Attach(s, id)
	}
	l.Imports.Attach(s, id, l)
	if !id.Collected() {
		for _, service := range l.services {
			service.Attach(s, id)
		}
	}
	l.announce(s, id)
}

// announce tells all nodes and clusters of an edge's link.
func (l *listener) announce(s *session.Session, id *auth.Identity) {
	s.Register(session.Service{Start: func() {
		context.AfterFunc(s.Context(), l.hub.Names.Link(cmp.Or(id.Account, accounts.Global), id.Token(), id.EdgeID).Release)
	}})
	if m := l.hub.Member(); m != nil {
		m.AnnounceLink(s, id)
	}
}

// describeEdge is [link.HubOptions.Describe].
func (l *listener) describeEdge(id *auth.Identity, e *fleet.Edge) {
	for _, s := range l.services {
		s.Describe(id, e)
	}
	l.Live.Describe(id, e)
	e.Imports = l.Imports.Fleet(id)
}

// noteCopy is [link.HubOptions.Copied].
func (l *listener) noteCopy(id *auth.Identity) {
	if err := l.Registry.NoteStray(registry.Stray{Code: health.StoreCopied, Key: id.EdgeID, Name: id.Name, Addr: id.Addr}); err != nil {
		l.hub.Log.Warn("cannot record that an edge's store is copied, so `hub edges` does not show it yet", "name", id.Name, "error", err)
	}
}

// stopOrphans keeps the push consumers of invited edges within their creators' rights, until ctx ends.
func (l *listener) stopOrphans(ctx context.Context) {
	for ctx.Err() == nil {
		changed, edited := l.Registry.Changed(), l.Registry.Edited()
		l.Live.StopOrphans()
		select {
		case <-changed:
			retry.SleepOrWake(ctx, time.Second, edited) // each round wakes all push consumers, and a whole fleet may join
		case <-ctx.Done():
		}
	}
}

// convertRetry is the pause between two attempts of convertDefaults.
const convertRetry = 5 * time.Second

// convertDefaults repeats [registry.Registry.ConvertDefaults] until it succeeds, because a cluster may lack its majority.
func (l *listener) convertDefaults(ctx context.Context) {
	converted, err := l.Registry.ConvertDefaults(ctx)
	for err != nil && retry.Sleep(ctx, convertRetry) {
		converted, err = l.Registry.ConvertDefaults(ctx)
	}
	if converted && err == nil {
		l.Review()
	}
}

// inBackground runs work in a goroutine. stop cancels its context, and waits for it.
func inBackground(work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
