package registry

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"petiole/internal/base/treap"
)

// Shared stores the registry's entries for all nodes of a cluster. A node computes a change from
// one version of the entries, and the change applies only if that version is still the latest. So
// an invitation can be used only once in the whole cluster.
type Shared interface {
	// Sync waits until this node has all changes that were made before the call.
	Sync(context.Context) error
	// Version returns the version of the entries that this node has. It is 0 before the first
	// change.
	Version() uint64
	// Entries returns the entries that this node has, and their version. A result that is made from the
	// previous one saves work. Calls do not overlap.
	Entries() (*treap.Map[[]byte], uint64)
	// Swap applies the changes atomically. It returns [ErrConflict] if version is not the latest.
	Swap(ctx context.Context, version uint64, changes []Entry) error
}

// ErrConflict means that another node has changed the registry meanwhile.
var ErrConflict = errors.New("another node has changed the invited edges")

// These timeouts limit how long the registry waits for a majority of the cluster. Both are shorter
// than an edge's handshake timeout.
const (
	changeTimeout = 8 * time.Second
	syncTimeout   = 2 * time.Second
)

// adoptedKey is the key prefix of a marker entry. The marker records that the entries of a former
// single hub have been copied into the cluster. A hash of those entries follows the prefix.
const adoptedKey = "adopted/"

// SharedOptions configure the registry of a cluster's node.
type SharedOptions struct {
	Shared Shared
	// Former is the store that the node used as a single hub. Its entries apply on this node at
	// once, and on all nodes after [Registry.Adopt].
	Former Store
	// Changed is called when the public key, the rights or the revocation of devices have changed.
	// It is called once for each account that those devices had before the change. It must not
	// block.
	Changed func(account string)
	// Joined is called with the name of each new device. It must not block, and may be nil.
	Joined func(name string)
	// Require returns an error while some node is older than that version of the cluster protocol. It may be nil.
	Require func(protocol int) error
	Log     *slog.Logger
}

// replica is a registry's local copy of the shared entries.
type replica struct {
	SharedOptions
	former  []Entry // the entries from the node's time as a single hub, followed by the entry that marks them as copied into the cluster
	writing chan struct{}

	mu      sync.Mutex
	entries *treap.Map[[]byte] // the registry entries from which the in-memory state was built
	view    view
}

// view is the registry at one version.
type view struct {
	state     *state
	version   uint64
	unadopted []Entry // entries from the node's time as a single hub that are included in the field state, but not yet copied into the cluster
}

// OpenShared returns the registry of a cluster's node. It works without a majority.
func OpenShared(o SharedOptions) (*Registry, error) {
	r := &replica{SharedOptions: o, writing: make(chan struct{}, 1), view: view{state: emptyState()}}
	sum := sha256.New()
	if err := o.Former.Load(func(e Entry) {
		r.former = append(r.former, e)
		fmt.Fprintf(sum, "%q%q", e.Key, e.Value)
	}); err != nil {
		return nil, fmt.Errorf("invited edges: %w", err)
	}
	if len(r.former) > 0 {
		r.former = append(r.former, entry(fmt.Sprintf("%s%x", adoptedKey, sum.Sum(nil)[:12]), true))
	}
	b := &Registry{replica: r, now: time.Now}
	if _, err := b.refresh(); err != nil {
		return nil, err
	}
	return b, nil
}

// Refresh updates the in-memory registry with the changes that have reached this node from the
// cluster.
func (r *Registry) Refresh() error {
	_, err := r.refresh()
	return err
}

// CatchUp applies all changes that were made before the call, and reports whether it succeeded.
// Without a majority it gives up after syncTimeout.
func (r *Registry) CatchUp() bool {
	if r.replica == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), syncTimeout)
	defer cancel()
	if err := errors.Join(r.replica.Shared.Sync(ctx), r.Refresh()); err != nil {
		r.replica.Log.Debug("this node may not know all invited edges", "error", err)
		return false
	}
	return true
}

// Adopt copies the entries of the former single hub into the cluster, unless that has been done.
func (r *Registry) Adopt(ctx context.Context) error {
	if v, err := r.refresh(); err != nil || len(v.unadopted) == 0 {
		return err
	}
	return r.changeShared(ctx, func(*state, time.Time) ([]Entry, error) { return nil, nil })
}

func (r *Registry) refresh() (view, error) {
	rep := r.replica
	rep.mu.Lock()
	defer rep.mu.Unlock()
	if r.state.Load() != nil && rep.Shared.Version() == rep.view.version {
		return rep.view, nil
	}
	entries, version := rep.Shared.Entries()
	entries, unadopted := rep.withFormer(entries)
	before := rep.view.state
	next, err := before.apply(difference(rep.entries, entries))
	if err != nil {
		return view{}, fmt.Errorf("invited edges: %w", err)
	}
	rep.entries, rep.view = entries, view{next, version, unadopted}
	r.setState(next)
	changed := map[string]bool{}
	for _, name := range next.devices.changedSince(before.devices) {
		was, known := before.devices.lookup(name)
		switch {
		case !known && rep.Joined != nil:
			rep.Joined(name)
		case known && !changed[was.Account] && !reflect.DeepEqual(next.devices.get(name), was):
			changed[was.Account] = true
			rep.Changed(was.Account)
		}
	}
	return rep.view, nil
}

// withFormer adds to entries those entries from the node's time as a single hub that are not yet
// copied into the cluster, and returns the added ones.
func (r *replica) withFormer(entries *treap.Map[[]byte]) (_ *treap.Map[[]byte], added []Entry) {
	if len(r.former) == 0 || entries.Get(r.former[len(r.former)-1].Key) != nil {
		return entries, nil
	}
	for _, e := range r.former {
		if has := entries.Get(e.Key); has == nil {
			entries, added = entries.With(e.Key, e.Value), append(added, e)
		} else if !bytes.Equal(has, e.Value) {
			r.Log.Warn("the cluster has an invited edge of the same name as this node had alone, and keeps its own; invite the other one under a new name", "entry", e.Key)
		}
	}
	return entries, added
}

// difference returns the changes that turn one set of entries into another.
func difference(from, to *treap.Map[[]byte]) (changes []Entry) {
	for _, key := range treap.Changed(from, to, bytes.Equal) {
		changes = append(changes, Entry{key, to.Get(key)})
	}
	return changes
}

// changeShared is the cluster's variant of the method change. If another node has changed the
// registry meanwhile, it calls decide again.
func (r *Registry) changeShared(ctx context.Context, decide func(*state, time.Time) ([]Entry, error)) error {
	rep := r.replica
	deadline := time.Now().Add(changeTimeout)
	await := func(step func(context.Context) error) error {
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
		return step(ctx)
	}
	if err := await(rep.lockWriting); err != nil {
		return unconfirmed(err)
	}
	defer func() { <-rep.writing }()
	for first := true; ; first = false {
		if err := await(rep.Shared.Sync); err != nil {
			return unconfirmed(err)
		}
		v, err := r.refresh()
		if err != nil {
			return err
		}
		began := time.Now()
		changes := v.unadopted
		if len(changes) == 0 {
			if changes, err = decide(v.state, r.now().Round(0)); err != nil || len(changes) == 0 {
				return err
			}
		}
		if first {
			// A busy node needs long to decide on a large change, and that is no wait for the cluster.
			// Later decisions count, so conflicts end.
			deadline = deadline.Add(time.Since(began))
		}
		swap := func(ctx context.Context) error { return rep.Shared.Swap(ctx, v.version, changes) }
		switch err := await(swap); {
		case err == nil && len(v.unadopted) == 0:
			r.CatchUp()
			return nil
		case err != nil && !errors.Is(err, ErrConflict):
			return unconfirmed(err)
		}
	}
}

// lockWriting waits until this node makes no other change.
func (r *replica) lockWriting(ctx context.Context) error {
	select {
	case r.writing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func unconfirmed(err error) error {
	return fmt.Errorf("the cluster has not confirmed the change (%w): try again when `hub status` shows a majority of its nodes", err)
}
