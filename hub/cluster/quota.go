package cluster

import (
	"context"
	"fmt"
	"math"
	"sync"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
)

// followerSlack returns by how many bytes a follower may exceed a storage limit. A leader exceeds its limit
// by the messages in flight, and a follower with the same limit must be able to store them.
func followerSlack(limit int64) int64 { return min(limit/16, 32<<20) }

// takeoverMargin returns how many bytes a node must have free below its storage limit to take over from a
// leader that has reached its own limit.
func takeoverMargin(limit int64) int64 { return max(followerSlack(limit), min(limit/4, 1<<20)) }

// budget tracks the use of one of the node's storage limits, max_file or max_mem.
type budget struct {
	quota  *tenant.Quota
	memory bool

	mu       sync.Mutex
	reserved int64 // bytes reserved for snapshots in progress
}

// limitKey returns the name of the configuration option, max_file or max_mem, that limits a stream
// on this node.
func limitKey(cfg *api.StreamConfig) string {
	if cfg.Storage == api.MemoryStorage {
		return "max_mem"
	}
	return "max_file"
}

// quota enforces the node's storage limit on one replica. It implements [multiraft.Quota].
type quota struct {
	*budget
	n       *Node
	machine *jetstream.Replicated
	key     accounts.StreamID
	name    string // the name of the configuration option that sets the limit
}

func (r *reconciler) quotaOf(k accounts.StreamID, m *jetstream.Replicated) *quota {
	cfg := m.Spec().Config
	q := &quota{budget: r.files, n: r.n, machine: m, key: k, name: limitKey(&cfg)}
	if cfg.Storage == api.MemoryStorage {
		q.budget = r.memory
	}
	return q
}

func (q *quota) Room() multiraft.Room {
	limit, used := q.quota.Bounds(q.memory)
	if limit <= 0 {
		return multiraft.Room{Bytes: math.MaxInt64}
	}
	free, refusing := min(limit-used, math.MaxInt64/2), q.quota.Exceeded() == q.name
	return multiraft.Room{Bytes: free + followerSlack(limit), Tight: refusing || free < takeoverMargin(limit), Refusing: refusing}
}

// Reserve reserves space for a snapshot. It accepts the snapshot only if space remains for further
// entries, or if the snapshot shrinks the replica by more than an eighth. Otherwise a full replica
// would fetch one snapshot after another.
func (q *quota) Reserve(ctx context.Context, source multiraft.NodeID) (release func(), _ error) {
	if limit, _ := q.quota.Bounds(q.memory); limit <= 0 {
		return func() {}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, gracePeriod)
	defer cancel()
	size, err := call[int64](ctx, q.n, q.n.dir.routes.Load().names[source], sizeService, q.key)
	own := q.machine.Size()
	if err != nil { // the source's size is unknown, so assume the size of this replica
		size = own
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	limit, used := q.quota.Bounds(q.memory)
	growth := size - own
	if limit > 0 && used+q.reserved+growth-followerSlack(limit)/2 > limit && growth >= -own/8 {
		return nil, fmt.Errorf("%w: stream %s needs %d bytes more, and streams use %d of %s %d", multiraft.ErrQuota, q.key, max(growth, 0), used, q.name, limit)
	}
	growth = max(growth, 0)
	q.reserved += growth
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.reserved -= growth
	}, nil
}

func (n *Node) serveSize(_ context.Context, _ string, k accounts.StreamID) (int64, error) {
	if m := n.local.get(k).machine; m != nil {
		return m.Size(), nil
	}
	return 0, multiraft.ErrNotFound
}
