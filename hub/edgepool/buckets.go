package edgepool

import (
	"context"
	"errors"

	"petiole/hub/edges"
	"petiole/hub/ingest"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// bucketWrite asks the node that leads a key-value bucket of edge health to store records in it.
type bucketWrite struct {
	Account string         `json:"account"`
	Records []edges.Record `json:"records"`
}

func (m *Member) serveBuckets() {
	led := func(ctx context.Context, account string) (*jetstream.Stream, error) {
		st, ok := m.o.Engine.StreamOf(account, edges.Stream)
		if !ok {
			return nil, api.ErrClusterNotAvail
		}
		return st, ingest.Confirm(ctx, st)
	}
	serve(m.o.Mesh, serviceReadBucket, func(ctx context.Context, account string) ([]edges.Record, error) {
		st, err := led(ctx, account)
		if err != nil {
			return nil, err
		}
		records, err := edges.ReadBucket(st)
		if errors.Is(err, edges.ErrForged) { // a client has written to the key-value bucket; do not fail the read, because a retry would fail in the same way
			m.o.Log.Warn("cannot read the saved state of some edges", "error", err)
			return nil, nil
		}
		return records, err
	})
	serve(m.o.Mesh, serviceWriteBucket, func(ctx context.Context, w bucketWrite) (struct{}, error) {
		st, err := led(ctx, w.Account)
		if err == nil {
			err = edges.WriteBucket(m.o.Engine, st, w.Records)
		}
		if errors.Is(err, edges.ErrForged) { // log the reason here, because the calling node sees only a failed call, which looks like a leader change
			m.o.Log.Warn("the fleet bucket is deleted", "account", w.Account, "reason", err)
		}
		return struct{}{}, err
	})
}

// buckets implements [edges.Buckets] in a cluster, by calling the nodes that lead the key-value
// buckets. It needs no lock, because the tracker makes one call at a time.
type buckets struct {
	leaders
	life    context.Context
	fetched map[string][]edges.Record
	exists  map[string]bool // whether each account's key-value bucket is known to exist
}

// fetchBuckets reads all key-value buckets of edge health from their leaders. It fails if any one
// cannot be read, because a tracker that started without it would overwrite the histories in it.
func fetchBuckets(ctx context.Context, m *Member) (*buckets, error) {
	o := m.o
	b := &buckets{leaders{Options: o}, m.work.ctx, map[string][]edges.Record{}, map[string]bool{}}
	if b.Isolated() {
		return nil, api.ErrClusterNotAvail
	}
	ctx, cancel := context.WithTimeout(ctx, 10*commitTimeout)
	defer cancel()
	if err := o.Cluster.Sync(ctx); err != nil {
		return nil, err
	}
	for s := range o.Cluster.State().All() {
		if !edges.IsBucket(&s.Config) {
			continue
		}
		node := b.Leader(s.Account, edges.Stream)
		if node == "" {
			return nil, api.ErrClusterNotAvail
		}
		records, err := call[[]edges.Record](ctx, o.Mesh, node, serviceReadBucket, s.Account)
		if err != nil {
			return nil, err
		}
		b.fetched[s.Account], b.exists[s.Account] = records, true
	}
	return b, nil
}

// Read returns the records that fetchBuckets has read. Later calls return nothing.
func (b *buckets) Read() (map[string][]edges.Record, error) {
	all := b.fetched
	b.fetched = nil
	return all, nil
}

// Write stores records through the bucket's leader. If the bucket has no leader, Write does not
// wait for one, and returns [api.ErrClusterNotAvail].
func (b *buckets) Write(account string, records []edges.Record) error {
	ctx, cancel := context.WithTimeout(b.life, commitTimeout)
	defer cancel()
	_, exists := b.Cluster.Leader(account, edges.Stream)
	switch {
	case b.Isolated():
		return api.ErrClusterNotAvail
	case !exists && b.exists[account]:
		delete(b.exists, account)
		return api.ErrStreamNotFound
	case !exists:
		if _, err := b.Create(ctx, account, edges.BucketConfig()); err != nil {
			return err
		}
	}
	node := b.Leader(account, edges.Stream)
	if node == "" {
		return api.ErrClusterNotAvail
	}
	b.exists[account] = true
	_, err := call[struct{}](ctx, b.Mesh, node, serviceWriteBucket, bucketWrite{account, records})
	if err != nil && (ctx.Err() != nil || b.Leader(account, edges.Stream) != node) {
		return errors.Join(api.ErrClusterNotAvail, err)
	}
	return err
}
