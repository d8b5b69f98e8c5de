package pool

import (
	"context"
	"errors"
	"maps"
	"slices"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/tracker"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// bucketWrite asks the node that leads a key-value bucket of edge health to store records in it.
type bucketWrite struct {
	Account string           `json:"account"`
	Records []tracker.Record `json:"records"`
}

// bucketKind names the stream of one of the tracker's buckets, and its services.
type bucketKind struct{ stream, read, write string }

var (
	edgesBucket        = bucketKind{tracker.Stream, "edges.bucket.read", "edges.bucket.write"}
	completenessBucket = bucketKind{tracker.CompletenessStream, "edges.books.read", "edges.books.write"}
)

func (m *Member) serveBuckets(kind bucketKind) {
	led := func(ctx context.Context, account string) (*jetstream.Stream, error) {
		st, ok := m.o.Engine.StreamOf(account, kind.stream)
		if !ok {
			return nil, api.ErrClusterNotAvail
		}
		return st, ingest.Confirm(ctx, st)
	}
	routes.ServeJSON(m.o.Mesh, kind.read, func(ctx context.Context, account string) ([]tracker.Record, error) {
		st, err := led(ctx, account)
		if err != nil {
			return nil, err
		}
		records, err := tracker.ReadBucket(st)
		if errors.Is(err, tracker.ErrForged) { // a client has written to the key-value bucket; do not fail the read, because a retry would fail in the same way
			m.o.Log.Warn("cannot read the saved state of some edges", "error", err)
			return nil, nil
		}
		return records, err
	})
	routes.ServeJSON(m.o.Mesh, kind.write, func(ctx context.Context, w bucketWrite) (struct{}, error) {
		st, err := led(ctx, w.Account)
		if err == nil {
			err = tracker.WriteBucket(m.o.Engine, st, w.Records)
		}
		if errors.Is(err, tracker.ErrForged) { // log the reason here, because the calling node sees only a failed call, which looks like a leader change
			m.o.Log.Warn("the fleet bucket is deleted", "account", w.Account, "reason", err)
		}
		return struct{}{}, err
	})
}

// buckets implements [tracker.Buckets] in a cluster, by calling the nodes that lead the key-value
// buckets. It needs no lock, because the tracker makes one call at a time.
type buckets struct {
	leaders
	bucketKind
	l       *Listener
	claim   string // the claim under which the buckets were read
	fetched map[string][]tracker.Record
	exists  map[string]bool // whether each account's key-value bucket is known to exist
	unread  []string        // the accounts whose buckets could not be read; constant
}

// errUnread refuses a write to a bucket that the tracker has not read, because it would overwrite the
// histories in it.
var errUnread = errors.New("it had no leader, so the list lacks its offline edges")

// fetchBuckets claims the tracker's role, and reads the key-value buckets of one kind from their leaders.
func (l *Listener) fetchBuckets(ctx context.Context, kind bucketKind) (*buckets, error) {
	o := l.m.o
	b := &buckets{Options: o, bucketKind: kind, l: l, fetched: map[string][]tracker.Record{}, exists: map[string]bool{}}
	if b.Isolated() {
		return nil, api.ErrClusterNotAvail
	}
	ctx, cancel := context.WithTimeout(ctx, 10*commitTimeout)
	defer cancel()
	err := o.Cluster.Sync(ctx)
	if err == nil {
		b.claim, err = l.claim(ctx)
	}
	if err != nil {
		return nil, err
	}
	for s := range o.Cluster.State().All() {
		if s.Config.Name != kind.stream || !s.Config.IsFleetBucket() {
			continue
		}
		if records, err := b.fetch(ctx, s.Account); err != nil {
			b.unread = append(b.unread, s.Account)
		} else {
			b.fetched[s.Account], b.exists[s.Account] = records, true
		}
	}
	return b, ctx.Err()
}

func (b *buckets) fetch(ctx context.Context, account string) ([]tracker.Record, error) {
	node := b.Leader(account, b.stream)
	if node == "" {
		return nil, api.ErrClusterNotAvail
	}
	return routes.CallJSON[[]tracker.Record](ctx, b.Mesh, node, b.read, account)
}

// canReadMore reports whether an unread bucket can be read now, or is gone.
func (b *buckets) canReadMore(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return slices.ContainsFunc(b.unread, func(account string) bool {
		_, err := b.fetch(ctx, account)
		return err == nil || b.isGone(account)
	})
}

func (b *buckets) isGone(account string) bool {
	return b.Cluster.State().Stream(account, b.stream) == nil
}

// Deleted implements [tracker.Buckets].
func (b *buckets) Deleted() bool {
	before := len(b.exists)
	maps.DeleteFunc(b.exists, func(account string, _ bool) bool { return b.isGone(account) })
	return len(b.exists) < before
}

// Read returns the records that fetchBuckets has read. Later calls return nothing.
func (b *buckets) Read() (map[string][]tracker.Record, error) {
	all := b.fetched
	b.fetched = nil
	return all, nil
}

// Write stores records through the bucket's leader. If the bucket has no leader, Write does not
// wait for one, and returns [api.ErrClusterNotAvail].
func (b *buckets) Write(account string, records []tracker.Record) error {
	ctx, cancel := context.WithTimeout(b.l.m.work.ctx, commitTimeout)
	defer cancel()
	if b.Isolated() || b.Cluster.Sync(ctx) != nil || !b.l.holds(b.claim) {
		return api.ErrClusterNotAvail
	}
	_, exists := b.Cluster.Leader(account, b.stream)
	switch {
	case slices.Contains(b.unread, account):
		return errUnread
	case !exists && b.exists[account]:
		delete(b.exists, account)
		return api.ErrStreamNotFound
	case !exists:
		if _, err := b.Create(ctx, account, tracker.BucketConfig(b.stream)); err != nil {
			return err
		}
	}
	node := b.Leader(account, b.stream)
	if node == "" {
		return api.ErrClusterNotAvail
	}
	b.exists[account] = true
	_, err := routes.CallJSON[struct{}](ctx, b.Mesh, node, b.write, bucketWrite{account, records})
	if err != nil && (ctx.Err() != nil || b.Leader(account, b.stream) != node) {
		return errors.Join(api.ErrClusterNotAvail, err)
	}
	return err
}
