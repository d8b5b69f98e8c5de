// Package tenant keeps the JetStream side of accounts: limits, usage and advisories. It knows
// no streams.
package tenant

import (
	"iter"
	"sync/atomic"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
)

// Limits bound an account. A zero field leaves only the server's limit.
type Limits struct {
	MaxMemory, MaxStore             int64 // octets of all streams, in memory and on disk; less than 0: there may be none
	MaxStreams                      int
	MaxConsumers                    int // of a stream
	MaxAckPending                   int // of a consumer
	MaxMemoryStream, MaxStoreStream int64
	NeedMaxBytes                    bool // every stream has to have max_bytes
}

// Account is a broker account with its JetStream limits and usage. An account that loses
// JetStream keeps its streams, which then take no messages.
type Account struct {
	*broker.Account
	// Counters of API requests.
	Requests, Errors atomic.Uint64
	Inflight         atomic.Int64

	quota                  *Quota
	limits                 atomic.Pointer[Limits] // nil: no JetStream
	memUsed, storeUsed     atomic.Int64           // octets
	memRemote, storeRemote atomic.Int64           // octets on the other nodes of a cluster

	// Owned by Replies.
	replies   *broker.Publisher
	unflushed bool
}

// Enabled reports whether the account has JetStream.
func (a *Account) Enabled() bool { return a.limits.Load() != nil }

// Limits returns the account's limits, which must not be changed, or nil if it has no JetStream.
func (a *Account) Limits() *Limits { return a.limits.Load() }

// Used returns the octets of the account's streams on this node.
func (a *Account) Used() (memory, store int64) { return a.memUsed.Load(), a.storeUsed.Load() }

// SetRemote sets the octets of the account's streams on other nodes. They count against its limits.
func (a *Account) SetRemote(memory, store int64) {
	a.memRemote.Store(memory)
	a.storeRemote.Store(store)
}

// Use adds n octets to the usage of the account and the server. n may be negative.
func (a *Account) Use(memory bool, n int64) {
	total, own := &a.quota.storeUsed, &a.storeUsed
	if memory {
		total, own = &a.quota.memUsed, &a.memUsed
	}
	total.Add(n)
	own.Add(n)
}

// Room reports whether the account's limits allow n more octets.
func (a *Account) Room(memory bool, n int) bool {
	l := a.limits.Load()
	if l == nil {
		return false
	}
	limit, used := l.MaxStore, a.storeUsed.Load()+a.storeRemote.Load()
	if memory {
		limit, used = l.MaxMemory, a.memUsed.Load()+a.memRemote.Load()
	}
	return limit == 0 || used+int64(n) <= limit
}

// CheckStream refuses a new or changed stream that exceeds the account's limits. others are the
// account's other streams.
func (a *Account) CheckStream(cfg *api.StreamConfig, isNew bool, others iter.Seq[*api.StreamConfig]) *api.Error {
	l := a.limits.Load()
	if l == nil {
		return api.ErrNotEnabledForAccount
	}
	memory := cfg.Storage == api.MemoryStorage
	most, each, exceeded := l.MaxStore, l.MaxStoreStream, api.ErrStorageResourcesExceeded
	if memory {
		most, each, exceeded = l.MaxMemory, l.MaxMemoryStream, api.ErrMemoryResourcesExceeded
	}
	reserved, n := max(cfg.MaxBytes, 0), 1
	if isNew && l.MaxStreams > 0 || most > 0 && cfg.MaxBytes > 0 { // only these limits depend on the others
		for other := range others {
			n++
			if other.Storage == cfg.Storage {
				reserved = reserve(reserved, other)
			}
		}
	}
	switch {
	case isNew && l.MaxStreams > 0 && n > l.MaxStreams:
		return api.ErrMaximumStreamsLimit
	case l.NeedMaxBytes && cfg.MaxBytes <= 0:
		return api.ErrStreamMaxBytesRequired
	case each > 0 && cfg.MaxBytes > each:
		return api.ErrStreamMaxStreamBytesExceeded
	case most < 0 || most > 0 && cfg.MaxBytes > 0 && reserved > most:
		return exceeded
	}
	return nil
}

// ConsumersFull reports whether a stream with n consumers may have no more.
func (a *Account) ConsumersFull(n int) bool {
	l := a.limits.Load()
	return l != nil && l.MaxConsumers > 0 && n >= l.MaxConsumers
}

// ConsumerLimits returns the limits of each consumer.
func (a *Account) ConsumerLimits() consumer.Limits {
	if l := a.limits.Load(); l != nil {
		return consumer.Limits{MaxAckPending: max(l.MaxAckPending, 0)}
	}
	return consumer.Limits{}
}

// Info returns usage and limits. The caller adds the counts of streams and consumers.
func (a *Account) Info() *api.AccountInfo {
	info := &api.AccountInfo{API: api.APIStats{
		Level: api.ServerLevel, Total: a.Requests.Load(), Errors: a.Errors.Load(),
		Inflight: uint64(max(a.Inflight.Load(), 0)),
	}}
	info.Memory, info.Store = uint64(max(a.memUsed.Load(), 0)), uint64(max(a.storeUsed.Load(), 0))
	l := Limits{}
	if own := a.limits.Load(); own != nil {
		l = *own
	}
	if a.Name() == broker.GlobalAccount { // its limits are the server's
		l.MaxMemory, l.MaxStore = max(a.quota.maxMemory.Load(), 0), max(a.quota.maxStore.Load(), 0)
	}
	info.Limits = api.AccountLimits{
		MaxMemory: unlimited(l.MaxMemory), MaxStore: unlimited(l.MaxStore),
		MaxStreams: unlimited(l.MaxStreams), MaxConsumers: unlimited(l.MaxConsumers), MaxAckPending: unlimited(l.MaxAckPending),
		MemoryMaxStreamBytes: unlimited(l.MaxMemoryStream), StoreMaxStreamBytes: unlimited(l.MaxStoreStream),
		MaxBytesRequired: l.NeedMaxBytes,
	}
	return info
}

// unlimited converts a limit to the API's form: -1 is no limit, and 0 permits nothing.
func unlimited[T int | int64](limit T) T {
	if limit == 0 {
		return -1
	}
	return max(limit, 0)
}

// Replies buffers the replies of one commit, by account. An engine has one, which only the
// applying goroutine uses.
type Replies struct {
	accounts []*Account
	own      *broker.Publisher // see NewReplies
}

// NewReplies returns replies to this account alone, for a stream that applies on its own goroutine.
func (a *Account) NewReplies() Replies { return Replies{own: a.NewPublisher()} }

// To returns the publisher for replies to an account's clients.
func (r *Replies) To(a *Account) *broker.Publisher {
	if r.own != nil {
		return r.own
	}
	if !a.unflushed {
		a.unflushed = true
		r.accounts = append(r.accounts, a)
	}
	return a.replies
}

// Flush sends the replies.
func (r *Replies) Flush() {
	if r.own != nil {
		r.own.Flush()
	}
	for _, a := range r.accounts {
		a.replies.Flush()
		a.unflushed = false
	}
	r.accounts = r.accounts[:0]
}
