package uplink

import (
	"context"
	"errors"
	"io/fs"
	"reflect"
	"slices"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/imports"
	"petiole/sync/live/traffic"
	"petiole/sync/report"
)

// ErrOwnToken is the error of [Site.CheckToken] for an invitation that the hub has made itself.
var ErrOwnToken = errors.New("this hub has made that invitation, and cannot join itself: run the command at the site, where the token is still valid")

// Site is what a hub supplies to its uplink. A site is a hub that has joined another, its head office.
type Site struct {
	// Check returns why the hub may not be a site. It runs before each join and each connection.
	Check func() error
	// CheckToken returns why the hub may not use an invitation.
	CheckToken func(*invite.Token) error
	// Deliver takes the deliverers of the imports, because the hub has its own too.
	Deliver func([]deliver.Spec)
	// Exporting takes the exports of streams that a join or a plan has added. A restart does not repeat the call.
	Exporting func(added []config.Export)
	// Below describes the hub's own edges.
	Below *report.Below
	// ResidualCopies joins the answers of the edges that fill each of these streams. An entry is nil if none does. It may block.
	ResidualCopies func(exported []completeness.ExportedStream) []*fleet.ResidualCopies
	// Cluster is nil at a single hub, which keeps everything where an edge does.
	Cluster Cluster
}

// Cluster keeps a clustered site's files for all nodes, and lets one node hold the link.
type Cluster interface {
	// ReadFile returns [fs.ErrNotExist] for a missing file. WriteFile removes the file if text is nil.
	ReadFile(name string) ([]byte, error)
	WriteFile(name string, text []byte) error
	// Key returns the key in [auth.SiteFile], and creates it at first use.
	Key() (nkeys.KeyPair, error)
	// Limits returns what the cluster refuses of a plan with these exports.
	Limits(c *config.Config, exports []config.Export) *plan.Cluster
	// AwaitTurn waits until this node leads the cluster or has a head office, or until ctx ends.
	AwaitTurn(ctx context.Context)
	// Home returns nil unless this node holds the link. That changes only within [node.Node.Reconfigure].
	Home() Home
	// Standby returns a link that only describes the link leader's.
	Standby() *node.Link
}

// Home gives the link leader of a cluster's link what an edge has in its store.
type Home interface {
	// Settle is [export.Settle]. It runs before each link of the link leader, and after the site has left.
	Settle([]export.SubjectExport, export.Named)
	// Open returns the link's states and streams.
	Open() (export.StateStore, export.Sources)
	// Editor changes the streams of exports by subject, and Mirrors those of imports.
	Editor() export.Editor
	Mirrors() imports.Mirrors
	// LiveRecords returns the place for what the next link leader must know about live messages.
	LiveRecords() traffic.Meta
	// SessionLeader is a [petiole/sync/live/flight.SessionLeader].
	SessionLeader(account string) (node string, exists bool)
	// MQTTLoss is the sum of [node.Node.MQTTLoss] on all nodes.
	MQTTLoss() *fleet.MQTTLoss
	// OtherLogins returns the [node.Node.Logins] of the other nodes.
	OtherLogins() []logins.Login
	// ForgetLogins is [node.Node.ForgetLogins] on the other nodes. It does not wait for them.
	ForgetLogins(addr string)
	// Confirm returns an error unless a majority still regards this node as the link leader.
	Confirm(context.Context) error
	// WithOtherNodes adds the conditions that only other nodes have.
	WithOtherNodes(health.List) health.List
}

// NewSite returns the uplink of the hub n. It does nothing until the hub joins another.
func NewSite(n *node.Node, s Site) *Uplink {
	u := New(n)
	u.site = &s
	return u
}

// SiteHooks is [Uplink.Hooks] for a hub, which adds its own.
func (u *Uplink) SiteHooks() node.Hooks {
	h := u.Hooks()
	h.Complete = u.complete
	h.Commands = map[string]admin.Command{JoinCommand: u.joinCommand, LeaveCommand: u.leaveCommand, PlanCommand: u.command, AcceptPlanCommand: u.command, SiteWhyCommand: u.command}
	return h
}

// complete is [node.Hooks.Complete].
func (u *Uplink) complete(c *config.Config) {
	c.ClearJoined()
	if u.hasSiteKey() {
		u.store().addTo(c)
	}
}

// hasSiteKey reports whether this hub has ever tried to join. Without that key, joined.conf is an edge's.
func (u *Uplink) hasSiteKey() bool {
	if !u.node.Config().JetStream.Enabled {
		return false
	}
	_, err := u.store().readFile(auth.SiteFile)
	return !errors.Is(err, fs.ErrNotExist)
}

// FollowLocked applies a site's files. It restarts the link if restart is set, or if the change needs that.
// Call it within [node.Node.Reconfigure].
func (u *Uplink) FollowLocked(restart bool) error {
	cur := u.node.Config()
	next := *cur
	u.complete(&next)
	if !reflect.DeepEqual(cur.Uplink, next.Uplink) || cur.HubUnknown != next.HubUnknown {
		restart = true
		u.joinFailure.Store(nil)
	}
	if cur.Uplink == nil {
		u.node.Engine.TakeRefusals() // those before the join concern no export
	}
	defer u.reviewPlan()
	return u.adopt(&next, restart)
}

// announceExports calls [Site.Exporting] for the streams that the saved plan exports, and that before does not.
func (u *Uplink) announceExports(before *config.Config) {
	if u.site == nil {
		return
	}
	saved := *before
	u.complete(&saved)
	added := slices.DeleteFunc(slices.Clone(saved.Exports), func(x config.Export) bool {
		return x.Stream == "" || slices.ContainsFunc(before.Exports, func(y config.Export) bool { return x.Account == y.Account && x.Stream == y.Stream })
	})
	if len(added) > 0 {
		u.site.Exporting(added)
	}
}

func (u *Uplink) program() config.Program {
	if u.site != nil {
		return config.Hub
	}
	return config.Edge
}

// cluster returns nil unless the node belongs to a cluster.
func (u *Uplink) cluster() Cluster {
	if u.site == nil {
		return nil
	}
	return u.site.Cluster
}

// home returns nil unless the node holds a cluster's link.
func (u *Uplink) home() Home {
	if c := u.cluster(); c != nil {
		return c.Home()
	}
	return nil
}

// standsBy reports whether the link is another node's task.
func (u *Uplink) standsBy() bool { return u.cluster() != nil && u.home() == nil }

// shapesStreams reports whether the uplink creates and deletes the streams of exports and imports in its own engine.
func (u *Uplink) shapesStreams() bool {
	return u.node.Engine != nil && (u.site == nil || u.cluster() == nil && u.hasSiteKey())
}

// awaitTurn lets only one node of a cluster use the token that all have.
func (u *Uplink) awaitTurn(ctx context.Context) {
	if c := u.cluster(); c != nil {
		c.AwaitTurn(ctx)
	}
}

// beforeHello returns the link's check before each connection. home is nil outside a cluster.
func (u *Uplink) beforeHello(home Home) func(context.Context) error {
	if u.site == nil {
		return nil
	}
	return func(ctx context.Context) error {
		if err := u.site.Check(); err != nil {
			return frame.ErrorOf(err, frame.CodeDenied) // the status shows the reason of a refusal
		}
		if home == nil {
			return nil
		}
		return home.Confirm(ctx)
	}
}
