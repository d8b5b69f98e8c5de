// Package uplink links a node to a hub. It joins the hub, keeps the hub's plan, and runs exports,
// imports and live subjects over the link. [Edge] makes the program edge of it, and [NewSite] lets a hub join another.
//
// The package is a part of Petiole's programs, and its API may change. To embed an edge, use
// package leaf.
package uplink

import (
	"cmp"
	"context"
	"sync/atomic"

	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/imports"
	"petiole/sync/live"
	"petiole/sync/live/domain"
	"petiole/sync/logs"
)

// Uplink is the part of a node that links to a hub. It outlasts the links that it starts, because a
// reload or a plan may restart the link.
type Uplink struct {
	node *node.Node
	site *Site // nil at an edge
	logs *logs.Recorder
	link atomic.Pointer[hubLink] // nil unless a link runs

	joinFailure atomic.Pointer[error] // why JoinIfNew has failed

	hubState     hubState
	plans        planKeeper
	linkSettings settingsFeed
	upgrades     upgrades
	copies       deniedCopies

	// Only hooks that run under the node's lock for changes use these fields.
	liveService *live.Edge        // see newLive
	unrecorded  domain.Unrecorded // see findUnrecorded
	removals    imports.Removals  // the losses of removed imports that the last link could not save
	settled     *config.Config    // see prepareExports; the first link does not prepare the streams again
	files       ownFiles          // see noteOwnFile
	awaitsFile  bool              // checkOwnFile has kept the last link from starting
}

// Edge returns the program edge: a node with an uplink.
func Edge() node.Program {
	return node.Program{Program: config.Edge, Hooks: func(n *node.Node) node.Hooks { return New(n).Hooks() }}
}

// New returns the uplink of n. It starts nothing.
func New(n *node.Node) *Uplink { return &Uplink{node: n, logs: newRecorder(n)} }

// Hooks returns the calls that the node must make.
func (u *Uplink) Hooks() node.Hooks {
	hooks := node.Hooks{
		Log:         u.recordLog,
		Prepare:     u.prepare,
		MayBeDenied: func(stored []byte) bool { return u.copies.current.Load().Stored(stored) },
		BeforeCopy:  u.noteScheduledCopy,
		HoldWrites:  u.holdImportWrites,
		StartLink:   u.startLink,
		Started:     u.started,
		Run:         u.joinAtStart,
		Command:     u.command,
		CheckReload: u.checkReload,
		Reloaded:    u.reloaded,
		Stop:        u.stop,
		Ended:       u.logs.Close,
		Forwards:    u.forwards,
	}
	if u.site == nil { // a site shows its edges, and only one node of its cluster knows its own link
		hooks.Links = &u.hubState
	}
	return hooks
}

func (u *Uplink) prepare() {
	if u.node.Engine != nil {
		if u.site == nil {
			u.findUnrecorded()
			u.prepareUpgrades()
		}
		u.watchCopies()
	}
	u.showUnlinked()
	if u.site == nil {
		u.node.Broker.EachAccount(u.hubState.serve)
	}
	u.noteOwnFile()
	u.prepareExports()
	u.stopConsumers(u.node.Config())
}

func (u *Uplink) command(ctx context.Context, name string, request []byte) (answer any, err error) {
	switch name {
	case admin.WhyCommand, SiteWhyCommand:
		return u.why(request)
	case admin.SourcesCommand, admin.ForgetSourcesCommand:
		return u.sourcesCommand(name, request)
	case AcceptUpgradeCommand:
		return u.upgrades.accept(ctx, request)
	case LinkCommand:
		return u.linkJoined(ctx)
	case PlanCommand, AcceptPlanCommand:
		err = u.node.Reconfigure(func() (err error) {
			answer, err = u.planCommand(name, request)
			return err
		})
		return answer, err
	}
	return nil, node.UnknownCommand(name)
}

func (u *Uplink) started() {
	u.startDeliverers()
	u.upgrades.start()
}

func (u *Uplink) stop() {
	u.copies.stopped.Store(true)
	u.plans.stopRetry()
	u.upgrades.stop()
}

func (u *Uplink) reloaded() {
	u.noteOwnFile()
	u.applyWithdrawal()
	u.upgrades.review()
	u.publishSettings()
	u.linkIfComplete()
	u.reviewPlan() // the new configuration may permit more or less of the hub's plan
}

func (u *Uplink) checkReload(next *config.Config) error {
	return cmp.Or(u.upgrades.checkReload(), u.checkExceptions(next))
}
