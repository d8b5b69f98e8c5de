package pool

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/tracker"
)

// One node runs the tracker of edge health: the most senior one that responds. The other nodes call
// that node.
//
// A tracker writes whole records from its memory, so two would undo each other's work. A node
// therefore puts a claim into the meta state before it reads the buckets, and writes only while that
// claim stands. A node that finds its claim replaced was frozen or cut off. It drops its tracker, and
// becomes the most junior node, so that the role does not return to it.

// claimKey is the key of the latest claim in the meta state.
const claimKey = "edges/tracker"

const (
	// ownerCheckInterval is how often a node checks whether it is the one that should run the tracker.
	ownerCheckInterval = 2 * time.Second
	// bucketPatience is how long a tracker waits for a bucket that it cannot read. It then opens without it.
	bucketPatience = 5 * time.Second
)

var errNotOwner = errors.New("another node tracks the edges")

// trackerOwner records which node runs the tracker of edge health. If that is this node, it also
// holds the tracker.
type trackerOwner struct {
	name atomic.Pointer[string] // the name of the node that ran the tracker when this node last checked
	hung atomic.Pointer[timeout]

	lock    chan struct{} // guards the next four fields
	tracker *tracker.Tracker
	buckets *buckets // those of the tracker
	periods *buckets
	waiting time.Time // since when the tracker waits for a bucket

	mu    sync.Mutex // guards the fields below; never held during I/O
	claim string     // this node's claim, or ""
	since time.Time  // when this node began to listen, or last lost its claim
}

// timeout records a call that a node did not respond to.
type timeout struct {
	node string
	at   time.Time
}

// standing returns this node's claim if it still stands, and the time from which its seniority counts.
func (l *Listener) standing() (claim string, since time.Time) {
	k := &l.owner
	k.mu.Lock()
	defer k.mu.Unlock()
	if latest, _ := l.m.o.Cluster.Value(claimKey); k.claim != "" && k.claim != string(latest) {
		k.claim, k.since = "", time.Now()
	}
	return k.claim, k.since
}

func (l *Listener) seniority() time.Time {
	_, since := l.standing()
	return since
}

// holds reports whether a claim of this node still stands, as far as this node knows.
func (l *Listener) holds(claim string) bool {
	current, _ := l.standing()
	return current == claim
}

// claim returns this node's claim. If none stands, it makes one, which fences all earlier trackers.
func (l *Listener) claim(ctx context.Context) (string, error) {
	c := l.m.o.Cluster
	if claim, _ := l.standing(); claim != "" {
		return claim, nil
	}
	claim := l.m.o.Mesh.Name() + " " + rand.Text()
	if err := c.Put(ctx, meta.Change{Key: claimKey, Value: []byte(claim)}); err != nil {
		return "", err
	}
	if err := c.Sync(ctx); err != nil {
		return "", err
	}
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	l.owner.claim = claim
	return claim, nil
}

// ownerName returns the name of the node that should run the tracker of edge health.
func (l *Listener) ownerName() string {
	name, since := l.m.o.Mesh.Name(), l.seniority()
	for node, t := range callAll[time.Time](l, serviceSince, nil) {
		if t.Before(since) || t.Equal(since) && node < name {
			name, since = node, t
		}
	}
	l.owner.name.Store(&name)
	return name
}

// callOwner calls a service on the node that runs the tracker of edge health. The call's timeout is
// short, because `hub status` waits for it.
func callOwner[A any](l *Listener, service string, req any) (A, error) {
	ctx, cancel := context.WithTimeout(l.work.ctx, 2*callTimeout)
	defer cancel()
	if name := l.owner.name.Load(); name != nil {
		resp, err := routes.CallJSON[A](ctx, l.m.o.Mesh, *name, service, req)
		if ctx.Err() != nil {
			l.owner.hung.Store(&timeout{*name, time.Now()})
		}
		if err == nil || ctx.Err() != nil {
			return resp, err
		}
	}
	return routes.CallJSON[A](ctx, l.m.o.Mesh, l.ownerName(), service, req)
}

// runTracker keeps the tracker of edge health open for as long as this node is the one that should
// run it.
func (l *Listener) runTracker() {
	tick := time.NewTicker(ownerCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-l.work.ctx.Done():
			l.closeTracker((*tracker.Tracker).Close)
			return
		case <-tick.C:
		}
		switch {
		case (leaders{Options: l.m.o}).Isolated(): // the other nodes choose one among themselves
			l.ownerName()
			l.closeTracker((*tracker.Tracker).Abandon)
			continue
		case l.ownerName() != l.m.o.Mesh.Name():
			l.closeTracker((*tracker.Tracker).Close) // this writes only if the claim stands
			continue
		case l.bucketHasReturned():
			l.closeTracker((*tracker.Tracker).Close)
		}
		if _, err := l.openTracker(l.work.ctx); err != nil {
			l.m.o.Log.Debug("the edge tracker is not open yet", "error", err)
		}
	}
}

// bucketHasReturned reports whether the tracker has opened without a bucket that can be read now.
func (l *Listener) bucketHasReturned() bool {
	k := &l.owner
	k.lock <- struct{}{}
	b, periods := k.buckets, k.periods
	<-k.lock
	return b != nil && (b.canReadMore(l.work.ctx) || periods.canReadMore(l.work.ctx))
}

// openTracker returns the tracker of edge health. If it is not open yet and this node should run it,
// openTracker first claims the role, and reads the key-value buckets from their leaders.
func (l *Listener) openTracker(ctx context.Context) (*tracker.Tracker, error) {
	k := &l.owner
	select {
	case k.lock <- struct{}{}:
		defer func() { <-k.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	switch {
	case l.work.ctx.Err() != nil:
		return nil, errNoListener
	case k.tracker != nil && l.holds(k.buckets.claim):
		return k.tracker, nil
	case k.tracker != nil:
		k.tracker.Abandon()
		k.tracker, k.buckets = nil, nil
	}
	if l.ownerName() != l.m.o.Mesh.Name() {
		return nil, errNotOwner
	}
	b, err := l.fetchBuckets(ctx, edgesBucket)
	if err != nil {
		return nil, err
	}
	periods, err := l.fetchBuckets(ctx, completenessBucket)
	if err != nil {
		return nil, err
	}
	unread := len(b.unread)+len(periods.unread) > 0
	if unread && k.waiting.IsZero() {
		k.waiting = time.Now()
	}
	if unread && time.Since(k.waiting) < bucketPatience {
		return nil, errUnread
	}
	o := l.trackerOptions(b)
	o.Completeness.Buckets, o.Completeness.Ready = periods, func() error { return l.completenessReady(periods) }
	k.tracker, k.buckets, k.periods, k.waiting = tracker.Open(o), b, periods, time.Time{}
	return k.tracker, nil
}

func (l *Listener) closeTracker(how func(*tracker.Tracker)) {
	k := &l.owner
	k.lock <- struct{}{}
	defer func() { <-k.lock }()
	if k.tracker != nil {
		how(k.tracker)
	}
	k.tracker, k.buckets, k.waiting = nil, nil, time.Time{}
}
