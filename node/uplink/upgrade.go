package uplink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"

	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/formats"
	"petiole/node"
	"petiole/node/ops/launcher"
	"petiole/node/ops/upgrader"
	"petiole/sync/session"
	"petiole/sync/upgrade"
)

// AcceptUpgradeCommand is the admin command that accepts a release which waits for the edge's owner.
// The request is its version or "", and the response its version.
const AcceptUpgradeCommand = "accept-upgrade"

// UpgradableEdge is [Edge] in a process that the hub may upgrade.
func UpgradableEdge(process upgrader.Process) node.Program {
	p := Edge()
	p.Hooks = func(n *node.Node) node.Hooks {
		u := New(n)
		u.upgrades.process = process
		return u.Hooks()
	}
	if trial := process.Trial(); trial != nil {
		p.Limit = formats.NewLimit(trial.Fallback.Formats)
	}
	return p
}

// upgrades connects an upgrader to the node and to its links.
type upgrades struct {
	process  upgrader.Process // nil in an embedded edge
	service  upgrade.Edge
	upgrader *upgrader.Upgrader // nil without a store

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// prepareUpgrades runs when the node holds the store's lock.
func (u *Uplink) prepareUpgrades() {
	g, machine := &u.upgrades, u.node.Machine()
	if g.process == nil {
		g.process = launcher.Embedded(node.Version)
	}
	g.upgrader = upgrader.New(upgrader.Options{
		Store: launcher.Store{FS: machine.Disk, Root: u.node.Config().JetStream.StoreDir},
		Hub:   &g.service, Process: g.process, Edge: upgradedEdge{u}, Now: machine.Now, Log: u.node.Log,
	})
}

func (g *upgrades) start() {
	if g.upgrader != nil {
		ctx, cancel := context.WithCancel(context.Background())
		g.cancel = cancel
		g.running.Go(func() { g.upgrader.Run(ctx) })
	}
}

func (g *upgrades) stop() {
	if g.cancel != nil {
		g.cancel()
		g.running.Wait()
	}
}

func (g *upgrades) review() {
	if g.upgrader != nil {
		g.upgrader.Review()
	}
}

func (g *upgrades) onTrial() bool { return g.upgrader != nil && g.upgrader.OnTrial() }

// planVersion says which settings the edge takes. On trial those are its fallback's, because a rollback
// must find a plan that it can read.
func (g *upgrades) planVersion() plan.Version {
	if !g.onTrial() {
		return plan.Latest
	}
	return plan.Oldest
}

func (g *upgrades) checkReload() error {
	if g.upgrader == nil {
		return nil
	}
	return g.upgrader.CheckReload(context.Background())
}

// attach returns the link's service. It runs without consent too, because a reload may bring that.
func (g *upgrades) attach(c *config.Config, budget func() *fleet.Budget) func(*session.Session) {
	return func(s *session.Session) {
		if c.Joined() && g.upgrader != nil {
			g.service.Attach(s, budget, g.upgrader.Order)
		}
	}
}

// status returns nil unless the owner has allowed upgrades, or a release is missing.
func (g *upgrades) status() *fleet.Upgrade {
	if g.upgrader == nil {
		return nil
	}
	if st := g.upgrader.Status(); st.State != fleet.UpgradeOff || st.Missing != "" {
		return &st
	}
	return nil
}

func (g *upgrades) accept(ctx context.Context, request []byte) (string, error) {
	var version string
	if err := json.Unmarshal(request, &version); err != nil {
		return "", node.Exit(node.ExitUsage, err)
	}
	if g.status() == nil {
		return "", errors.New("this edge takes no upgrades from a hub; `edge allow --upgrades KEY` changes that")
	}
	return g.upgrader.Accept(ctx, version)
}

// upgradedEdge implements [upgrader.Edge].
type upgradedEdge struct{ *Uplink }

func (e upgradedEdge) Consent() (keys []string, ask bool) {
	c := e.node.Config()
	if !c.Joined() {
		return nil, true
	}
	return c.Link.Upgrades, c.Link.Plan != plan.Accept
}

// Unapplied compares keys, and not the files that they name: a renewed certificate needs no reload.
func (e upgradedEdge) Unapplied() error {
	next, err := e.node.NextConfig()
	if _, mistaken := errors.AsType[*config.Error](err); mistaken { // its text may quote a new password
		return upgrader.ErrInvalid
	}
	if err != nil {
		return fmt.Errorf("%w: %w", upgrader.ErrInvalid, err)
	}
	if err := e.node.ProbeStart(next); err != nil {
		return fmt.Errorf("%w: %w", upgrader.ErrNoStart, err)
	}
	cur := e.node.Config()
	if keys := config.ChangedKeys(cur, next); len(keys) > 0 {
		return errors.New(strings.Join(keys, ", "))
	}
	if !next.Joined() || !reflect.DeepEqual(cur.Link, next.Link) {
		return fmt.Errorf("%s or %s", config.LinkFile, config.JoinedFile)
	}
	return e.sameHub(cur)
}

func (e upgradedEdge) Disclose(r launcher.Reason) string {
	if r.Detail == "" {
		return r.Phrase
	}
	return reasonForHub(e.node.Config(), r.Phrase, r.Detail)
}

func (e upgradedEdge) Alive()                               { e.node.Broker.Stats() }
func (e upgradedEdge) WithReserve(write func() error) error { return e.node.Engine.WithReserve(write) }
func (e upgradedEdge) Restart()                             { e.node.Restart() }

func (e upgradedEdge) Confirmed() {
	if err := e.node.Engine.LiftLimit(); err != nil {
		e.node.Log.Warn("cannot switch to this version's store formats; the next start does", "error", err)
	}
	e.plans.changedOnTrial.Store(false)
	e.reviewPlan() // it may have been too new
}
