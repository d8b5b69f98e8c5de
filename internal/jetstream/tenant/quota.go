package tenant

import (
	"iter"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
)

// Settings apply to all accounts of a server, and do not change while it runs. A limit of 0 means
// no limit.
type Settings struct {
	Domain                         string // the JetStream domain; must contain no character that needs escaping in JSON
	MaxAckPending, MaxRequestBatch int    // upper limits for these settings of each consumer
	MaxHAAssets                    int    // limit of replicated streams on this node
}

// Quota holds the server's limits, max_mem and max_file, and the usage of all accounts.
type Quota struct {
	Settings // must be set before the first API request is served

	log                 *slog.Logger
	maxMemory, maxStore atomic.Int64 // 0 or less: no limit
	memUsed, storeUsed  atomic.Int64
	refused             atomic.Pointer[refusal]
	loggedAt            atomic.Pointer[time.Time]
}

// refusal describes a message that exceeded the quota.
type refusal struct {
	memory bool
	bytes  int
	at     time.Time
}

// limit returns the configuration key of the exceeded limit.
func (r *refusal) limit() string {
	if r.memory {
		return "max_mem"
	}
	return "max_file"
}

// refusalTTL is how long Exceeded keeps reporting a limit after it has refused a message.
const refusalTTL = time.Hour

// Set changes the limits.
func (q *Quota) Set(memory, store int64) {
	q.maxMemory.Store(memory)
	q.maxStore.Store(store)
}

// Bounds returns the limit and the usage, in memory or on disk.
func (q *Quota) Bounds(memory bool) (limit, used int64) {
	if memory {
		return q.maxMemory.Load(), q.memUsed.Load()
	}
	return q.maxStore.Load(), q.storeUsed.Load()
}

// Refuse records that a message exceeded the quota.
func (q *Quota) Refuse(memory bool, bytes int) {
	if q.refused.Load() != nil {
		return
	}
	r := &refusal{memory, bytes, time.Now()}
	if !q.refused.CompareAndSwap(nil, r) {
		return
	}
	if last := q.loggedAt.Load(); last == nil || r.at.Sub(*last) > refusalTTL {
		q.loggedAt.Store(&r.at)
		q.log.Warn("messages are refused: the streams have reached the server's limit; raise the limit, or delete or purge streams", "limit", r.limit())
	}
}

// Exceeded returns the configuration key of the server limit that is currently refusing messages,
// or "".
func (q *Quota) Exceeded() string {
	r := q.refused.Load()
	if r == nil {
		return ""
	}
	if limit, used := q.Bounds(r.memory); limit <= 0 || used+int64(r.bytes) <= limit || time.Since(r.at) > refusalTTL {
		q.refused.CompareAndSwap(r, nil)
		return ""
	}
	return r.limit()
}

// accountRefusal describes a message that exceeded its account's limit.
type accountRefusal struct {
	refusal
	replicas int
}

// Refuse records that a message exceeded the account's limit.
func (a *Account) Refuse(memory bool, replicas, bytes int) {
	a.refused.Store(&accountRefusal{refusal{memory, bytes, time.Now()}, replicas})
}

// Full returns the sorted names of the accounts whose limits are currently refusing messages.
func (r *Registry) Full() (names []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, a := range r.accounts {
		last := a.refused.Load()
		if last == nil {
			continue
		}
		if !a.Enabled() || a.Room(last.memory, last.replicas, last.bytes) || time.Since(last.at) > refusalTTL {
			a.refused.CompareAndSwap(last, nil)
			continue
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// CheckStream refuses a stream if its max_bytes, added to the max_bytes of all other streams,
// exceeds the server's limit.
func (q *Quota) CheckStream(cfg *api.StreamConfig, others iter.Seq[*api.StreamConfig]) error {
	memory := cfg.Storage == api.MemoryStorage
	limit := q.maxStore.Load()
	if memory {
		limit = q.maxMemory.Load()
	}
	if limit <= 0 || cfg.MaxBytes <= 0 || cfg.IsMQTT() {
		return nil
	}
	sum := cfg.MaxBytes
	for c := range others {
		if c.Storage == cfg.Storage {
			sum = reserve(sum, c)
		}
	}
	switch {
	case sum <= limit:
		return nil
	case memory:
		return api.ErrMemoryResourcesExceeded
	}
	return api.ErrStorageResourcesExceeded
}

// reserve adds a stream's max_bytes to sum. The sum is capped instead of overflowing, because
// clients can choose any value.
func reserve(sum int64, cfg *api.StreamConfig) int64 {
	if cfg.IsMQTT() {
		return sum
	}
	return sum + min(max(cfg.MaxBytes, 0), math.MaxInt64-sum)
}
