// Package rollout runs upgrades of edges on one node of a hub. Package waves decides, and the registry
// stores the decisions. Each node serves the edges that are linked to it, so a rollout has no leader.
package rollout

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/waves"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/upgrade"
)

const (
	// retryPause follows a failed change of the registry, or a failed search for a program.
	retryPause = 10 * time.Second
	// relinkTime is how long edges have to report after this node's start, or after it had no majority.
	// No trial expires meanwhile.
	relinkTime = 5 * time.Minute
)

// Options configure a Driver.
type Options struct {
	Registry *registry.Registry
	Disk     vfs.FS
	StoreDir string
	Version  string // this program's
	Peers    Peers  // may be nil
	Log      *slog.Logger
}

// Driver is one node's part in rollouts. It is safe for concurrent use.
type Driver struct {
	o        Options
	programs *programs
	edges    sync.Map // the *upgrade.Hub of each linked edge that takes upgrades, by *auth.Identity

	granting semaphore // so that one free place leads to one probe, not to one of each ready edge
	writing  semaphore
	stock    atomic.Pointer[stock]
	restock  chan struct{} // a program has turned out missing or damaged

	running atomic.Bool // from Start to Close
	stop    context.CancelFunc
	wg      sync.WaitGroup
}

// New returns a driver that is not started.
func New(o Options) *Driver {
	d := &Driver{
		o: o, programs: newPrograms(o.Disk, o.StoreDir),
		granting: newSemaphore(), writing: newSemaphore(), restock: make(chan struct{}, 1),
	}
	d.stock.Store(&stock{superseded: make(chan struct{})})
	return d
}

// Start starts the background work. Call Close after the link has ended.
func (d *Driver) Start() {
	ctx, stop := context.WithCancel(context.Background())
	d.stop = stop
	d.running.Store(true)
	d.wg.Go(func() { d.expireTrials(ctx) })
	d.wg.Go(func() { d.keepPrograms(ctx) })
}

// Close ends the background work.
func (d *Driver) Close() {
	d.running.Store(false)
	d.stop()
	d.wg.Wait()
}

// Describe adds a linked edge's status to its entry in the fleet view.
func (d *Driver) Describe(id *auth.Identity, e *fleet.Edge) {
	if link, ok := d.edges.Load(id); ok {
		e.Upgrade = new(link.(*upgrade.Hub).Status())
		r, _ := d.o.Registry.Rollout()
		e.Upgrade.Unserved = d.stock.Load().lacks(r) && r.Wants(waves.Edge{Name: id.Name, Key: id.EdgeID, Upgrade: *e.Upgrade})
	}
}

// Progress describes the rollout, or returns nil if there is none. seen is the fleet view of all nodes.
func (d *Driver) Progress(seen []fleet.Edge) *fleet.Rollout {
	r, _ := d.o.Registry.Rollout()
	if r.ID == "" {
		return nil
	}
	byKey := map[string]*fleet.Edge{}
	for i := range seen {
		byKey[seen[i].ID] = &seen[i]
	}
	var edges []*fleet.Edge
	for _, device := range d.o.Registry.List() {
		switch e := byKey[device.Key]; {
		case !device.Revoked.IsZero():
		case e != nil && e.Name == device.Name:
			edges = append(edges, e)
		default:
			edges = append(edges, &fleet.Edge{Name: device.Name, ID: device.Key, Site: device.Site})
		}
	}
	edges = append(edges, withLogins(seen, edges)...)
	slices.SortStableFunc(edges, func(a, b *fleet.Edge) int { return strings.Compare(a.Name, b.Name) })
	p := r.Progress(edges)
	if cause := d.shortage(r, edges); cause != "" && r.Halt == "" && p.Waiting > 0 {
		p.Trouble = fmt.Sprintf("The upgrade to %s waits: %s. Repeat `%s`, or give it up with --stop.", p.Version, cause, command(r.Order))
	}
	if i := slices.IndexFunc(p.Edges, func(e fleet.RolloutEdge) bool { return e.Reason == upgrade.Outdated }); i >= 0 && r.Halt == "" {
		p.Trouble = fmt.Sprintf("The upgrade to %s may have been stopped: %s has seen a later start or stop, as after the hub's return from a disk image. "+
			"Give it up with --stop, or repeat `%s`.", p.Version, p.Edges[i].Name, command(r.Order))
	}
	return p
}

// withLogins returns the edges of the fleet view that were not invited, each name once. They take no upgrades.
func withLogins(seen []fleet.Edge, invited []*fleet.Edge) (list []*fleet.Edge) {
	listed := map[string]bool{}
	for _, e := range invited {
		listed[e.Name] = true
	}
	for _, e := range seen {
		if !listed[e.Name] && !e.Stranger && e.Plan == nil && e.Revoked.IsZero() {
			listed[e.Name] = true
			unable := &fleet.Upgrade{State: fleet.UpgradeImpossible, Reason: "it has a login, and only an invited edge takes upgrades"}
			list = append(list, &fleet.Edge{Name: e.Name, Version: e.Version, Online: e.Online, Upgrade: unable})
		}
	}
	return list
}

// shortage says which node lacks the release's programs, or returns "". The edges of other nodes tell of those.
func (d *Driver) shortage(r *waves.Rollout, edges []*fleet.Edge) string {
	if s := d.stock.Load(); s.lacks(r) {
		return s.err.Error()
	}
	for _, e := range edges {
		if e.Online && e.Node != "" && e.Upgrade != nil && e.Upgrade.Unserved {
			return fmt.Sprintf("node %s lacks the release, and its log says why", e.Node)
		}
	}
	return ""
}

// command returns the command line that repeats an order.
func command(o waves.Order) string {
	line := fmt.Sprintf("hub edges upgrade '%s' FILE", strings.ReplaceAll(o.Pattern, "'", `'\''`))
	if o.Hours != "" {
		line += fmt.Sprintf(" --at '%s'", o.Hours)
	}
	return line
}

// advance stores a decision, and reports whether it has changed anything.
func (d *Driver) advance(ctx context.Context, decide func(*waves.Rollout, time.Time) waves.Change) (changed bool, _ error) {
	if err := d.writing.acquire(ctx); err != nil {
		return false, err
	}
	defer d.writing.release()
	c, err := d.o.Registry.AdvanceRollout(ctx, decide)
	if err != nil {
		return false, err
	}
	for _, t := range c.Trials {
		if t != nil && t.State == fleet.UpgradeFailed {
			d.o.Log.Warn("an edge's upgrade has failed; see `hub edges upgrade`", "edge", t.Name)
		}
	}
	if c.Order != nil {
		d.o.Log.Error("the upgrade of edges has stopped, because too many trials have failed; see `hub edges upgrade`", "version", c.Order.Manifest.Version)
	}
	return !c.Empty(), nil
}

// expireTrials applies [waves.Rollout.Expire] until ctx ends. Every node does, because the one that has
// granted a trial may be gone.
func (d *Driver) expireTrials(ctx context.Context) {
	relinked := time.Now().Add(relinkTime)
	var next time.Time
	expire := func(r *waves.Rollout, now time.Time) (c waves.Change) {
		if now.Before(relinked) {
			now = time.Time{} // before every deadline
		}
		c, next = r.Expire(now, d.admitted)
		return c
	}
	for ctx.Err() == nil {
		changed := d.o.Registry.Changed() // a revocation ends a trial too
		r, _ := d.o.Registry.Rollout()
		if !expire(r, time.Now()).Empty() {
			if _, err := d.advance(ctx, expire); err != nil {
				relinked = time.Now().Add(relinkTime)
			}
			retry.Sleep(ctx, time.Second)
			continue
		}
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(max(time.Until(next), time.Until(relinked)))
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-due:
		}
	}
}

func (d *Driver) admitted(key string) bool {
	device, _ := d.o.Registry.Find(key)
	return device != nil && device.Key == key && device.Revoked.IsZero()
}

// semaphore is a lock that may be held during waits and I/O.
type semaphore chan struct{}

func newSemaphore() semaphore { return make(semaphore, 1) }

func (s semaphore) release() { <-s }

func (s semaphore) acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
