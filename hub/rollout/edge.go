package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/waves"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/upgrade"
)

const (
	// probeTimeout is how long an edge that does not answer delays the turns of this node's other edges.
	probeTimeout = 15 * time.Second
	// writePause bounds the changes of the registry that one edge can cause.
	writePause = time.Second
)

// Attach registers the upgrade service with the session of an invited edge. Sites and other edges take no upgrades.
func (d *Driver) Attach(s *session.Session, id *auth.Identity) {
	if !id.Invited() || id.Site {
		return
	}
	e := &linkedEdge{d: d, name: id.Name, key: id.EdgeID}
	r, _ := d.o.Registry.Rollout()
	upgrade.Serve(s, r.Awaits(e.key), e.open, func(link *upgrade.Hub) {
		e.link = link
		d.edges.Store(id, link)
		defer d.edges.Delete(id)
		e.run(s.Context())
	})
}

// linkedEdge drives one edge for the length of one connection.
//
// It probes the edge before each change of the registry. A connection can look alive after the shop has
// gone offline or moved to another node, and its last status must then neither take a turn nor end one.
type linkedEdge struct {
	d         *Driver
	name, key string
	link      *upgrade.Hub
}

func (e *linkedEdge) status() waves.Edge {
	return waves.Edge{Name: e.name, Key: e.key, Upgrade: e.link.Status()}
}

func (e *linkedEdge) run(ctx context.Context) {
	e.catchUp(ctx)
	for ctx.Err() == nil {
		r, changed := e.d.o.Registry.Rollout()
		e.link.SetStamp(r.Stamp) // before any turn, so that an edge which is ready can still refuse
		stock, st := e.d.stock.Load(), e.status()
		var err error
		switch {
		case !r.Observe(st, time.Now()).Empty():
			err = e.observe(ctx)
		case r.MayGo(st) && stock.complete(r):
			err = e.grant(ctx)
		default:
			e.order(r, st, stock)
			e.link.SetHalted(r.Halt != "")
			select {
			case <-ctx.Done():
			case <-changed:
			case <-stock.superseded:
			case <-e.link.Changed():
			}
		}
		if err != nil {
			e.d.o.Log.Debug("cannot advance an edge's upgrade; retrying", "edge", e.name, "err", err)
			retry.Sleep(ctx, retryPause)
		}
	}
}

// catchUp keeps a node that lags from replacing the order that the edge has from another node.
func (e *linkedEdge) catchUp(ctx context.Context) {
	registry := e.d.o.Registry
	if r, _ := registry.Rollout(); (e.link.Has() == "" || e.link.Has() == r.ID) && e.link.Stamp() <= r.Stamp {
		return
	}
	for !registry.CatchUp() && retry.Sleep(ctx, retryPause) {
	}
}

// order sends the order to an edge that needs it, or withdraws one that no longer covers the edge.
func (e *linkedEdge) order(r *waves.Rollout, st waves.Edge, s *stock) {
	switch wanted := r.Wants(st); {
	case e.link.Has() == r.ID, st.State == fleet.UpgradeTrying:
	case wanted && s.complete(r):
		signed, _ := json.Marshal(r.Signed) // cannot fail: only bytes and a string
		e.link.Order(upgrade.Order{ID: r.ID, Manifest: signed, Hours: string(r.Hours)})
	case !wanted && (r.Halt == "" || !r.Covers(e.name)):
		e.link.Order(upgrade.Order{})
	}
}

func (e *linkedEdge) observe(ctx context.Context) error {
	if err := e.link.Probe(ctx); err != nil {
		return err
	}
	_, err := e.d.advance(ctx, func(r *waves.Rollout, now time.Time) waves.Change { return r.Observe(e.status(), now) })
	retry.Sleep(ctx, writePause)
	return err
}

// grant says "go", if the registry has stored the edge's turn.
func (e *linkedEdge) grant(ctx context.Context) error {
	orderID, err := e.reserve(ctx)
	if orderID == "" {
		return err
	}
	err = e.link.Go(ctx, orderID)
	retry.Sleep(ctx, writePause)
	return err
}

// reserve stores the edge's turn, and returns its order's ID. That is empty if another edge was first.
func (e *linkedEdge) reserve(ctx context.Context) (orderID string, _ error) {
	if err := e.d.granting.acquire(ctx); err != nil {
		return "", err
	}
	defer e.d.granting.release()
	if r, _ := e.d.o.Registry.Rollout(); !r.MayGo(e.status()) {
		return "", nil
	}
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if err := e.link.Probe(probe); err != nil {
		return "", err
	}
	st := e.status()
	granted, err := e.d.advance(ctx, func(r *waves.Rollout, now time.Time) waves.Change { return r.Grant(st, now) })
	if !granted {
		return "", err
	}
	return st.Order, nil
}

// open is [upgrade.Opener].
func (e *linkedEdge) open(ctx context.Context, sum [sha256.Size]byte) (io.ReadCloser, error) {
	r, _ := e.d.o.Registry.Rollout()
	p, found := programOf(r.Manifest, hex.EncodeToString(sum[:]))
	if !found || !r.Covers(e.name) {
		return nil, frame.Errorf(frame.CodeDenied, "the hub has not ordered this program for this edge")
	}
	f, err := e.d.programs.open(ctx, p)
	if err != nil {
		if ctx.Err() == nil {
			e.d.checkStock()
		}
		return nil, frame.Errorf(frame.CodeBusy, "the hub's node lacks the program; see `hub status` there")
	}
	return &download{f, ctx, e.d, io.NewSectionReader(f, 0, p.Size)}, nil
}

// download reads a program for an edge. It waits while the rollout is halted, so that a bad release
// uses no more of the edges' budgets.
type download struct {
	io.Closer
	ctx     context.Context
	d       *Driver
	program io.Reader
}

func (dl *download) Read(p []byte) (int, error) {
	for dl.ctx.Err() == nil {
		r, changed := dl.d.o.Registry.Rollout()
		if r.Halt == "" {
			return dl.program.Read(p)
		}
		select {
		case <-changed:
		case <-dl.ctx.Done():
		}
	}
	return 0, dl.ctx.Err()
}
