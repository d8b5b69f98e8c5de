// Package tenant keeps the JetStream state of accounts: limits, usage and advisories. It does not
// depend on streams.
package tenant

import (
	"iter"
	"sync/atomic"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/nats/broker"
)

// Limits holds an account's limits. Where a field is zero, only the server's limit applies.
type Limits struct {
	MaxMemory, MaxStore             int64 // limits on the bytes in all memory streams and in all file streams; a negative value allows none
	MaxStreams                      int
	MaxConsumers                    int // the most consumers that each stream may have
	MaxAckPending                   int // the highest max_ack_pending that a consumer may have
	MaxMemoryStream, MaxStoreStream int64
	NeedMaxBytes                    bool // every stream must set max_bytes

	// Tiers, if set, holds separate limits for streams with each number of replicas. The fields
	// above then repeat the limits for streams with one replica.
	Tiers map[int]*Limits
}

// Account is a broker account with its JetStream limits and usage. An account that loses
// JetStream keeps its streams, which then take no messages.
type Account struct {
	*broker.Account
	// Counters of API requests.
	Requests, Errors atomic.Uint64
	Inflight         atomic.Int64
	Transfers        atomic.Int32 // backups and restores in progress
	Arriving         atomic.Int64 // bytes of the edges' batches that are admitted, and not yet applied

	quota        *Quota
	limits       atomic.Pointer[Limits]         // nil if the account has no JetStream
	refused      atomic.Pointer[accountRefusal] // the latest message beyond the limits
	used, remote counters                       // usage on this node, and on the other nodes of a cluster

	// Only the type Replies uses the following fields.
	replies   *broker.Publisher
	unflushed bool
}

// Enabled reports whether the account has JetStream.
func (a *Account) Enabled() bool { return a.limits.Load() != nil }

// Limits returns the account's limits, which must not be changed, or nil if it has no JetStream.
func (a *Account) Limits() *Limits { return a.limits.Load() }

// CheckStream refuses a new or changed stream that exceeds the account's limits. others are the
// account's other streams.
func (a *Account) CheckStream(cfg *api.StreamConfig, isNew bool, others iter.Seq[*api.StreamConfig]) *api.Error {
	l := a.limits.Load()
	if l == nil {
		return api.ErrNotEnabledForAccount
	}
	if cfg.IsMQTT() {
		return nil
	}
	if isNew && !l.Permits(cfg.Replicas) {
		return api.ErrNoLimits
	}
	l = l.For(cfg.Replicas)
	memory := cfg.Storage == api.MemoryStorage
	most, each, exceeded := l.MaxStore, l.MaxStoreStream, api.ErrStorageResourcesExceeded
	if memory {
		most, each, exceeded = l.MaxMemory, l.MaxMemoryStream, api.ErrMemoryResourcesExceeded
	}
	reserved, n := max(cfg.MaxBytes, 0), 1
	if isNew && l.MaxStreams > 0 || most > 0 && cfg.MaxBytes > 0 { // go through the account's other streams only for the limits that depend on them
		for other := range others {
			if !other.IsMQTT() && (other.Import == nil || cfg.Import != nil) { // an import takes no place from an original
				n++
			}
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

// ConsumersFull reports whether a stream with n consumers has reached the limit.
func (a *Account) ConsumersFull(replicas, n int) bool {
	l := a.limits.Load()
	return l != nil && l.For(replicas).MaxConsumers > 0 && n >= l.For(replicas).MaxConsumers
}

// ConsumerLimits returns the limits of each consumer.
func (a *Account) ConsumerLimits(replicas int) consumer.Limits {
	limits := consumer.Limits{MaxAckPending: a.quota.MaxAckPending, MaxRequestBatch: a.quota.MaxRequestBatch}
	if l := a.limits.Load(); l != nil {
		if own := l.For(replicas).MaxAckPending; own > 0 && (limits.MaxAckPending <= 0 || own < limits.MaxAckPending) {
			limits.MaxAckPending = own
		}
	}
	return limits
}

// ServerBounds is [Quota.Bounds] for the account's server.
func (a *Account) ServerBounds(memory bool) (limit, used int64) { return a.quota.Bounds(memory) }

// Domain returns the server's JetStream domain, or "".
func (a *Account) Domain() string { return a.quota.Domain }

// WithDomain adds the JetStream domain, if there is one, to the JSON of a PubAck. It modifies ack
// in place.
func (a *Account) WithDomain(ack []byte) []byte {
	if a.Domain() == "" {
		return ack
	}
	ack = append(ack[:len(ack)-1], `,"domain":"`...)
	return append(append(ack, a.Domain()...), `"}`...)
}

// Info returns usage and limits. The caller adds the counts of streams and consumers.
func (a *Account) Info() *api.AccountInfo {
	info := &api.AccountInfo{Domain: a.quota.Domain, API: api.APIStats{
		Level: api.ServerLevel, Total: a.Requests.Load(), Errors: a.Errors.Load(),
		Inflight: uint64(max(a.Inflight.Load(), 0)),
	}}
	l := Limits{}
	if own := a.limits.Load(); own != nil {
		l = *own
	}
	if a.Name() == broker.GlobalAccount { // the global account's limits are the server's
		l.MaxMemory, l.MaxStore = max(a.quota.maxMemory.Load(), 0), max(a.quota.maxStore.Load(), 0)
	}
	info.Limits = l.document()
	if l.Tiers != nil {
		info.Tiers = map[string]api.AccountTier{}
	}
	for replicas, tier := range l.Tiers {
		info.Tiers[api.TierName(replicas)] = api.AccountTier{Limits: tier.document()}
	}
	for i, u := range a.Used() {
		info.Count(i+1, api.AccountTier{Memory: uint64(u.Memory), Store: uint64(u.Store)})
	}
	return info
}

func (l *Limits) document() api.AccountLimits {
	return api.AccountLimits{
		MaxMemory: unlimited(l.MaxMemory), MaxStore: unlimited(l.MaxStore),
		MaxStreams: unlimited(l.MaxStreams), MaxConsumers: unlimited(l.MaxConsumers), MaxAckPending: unlimited(l.MaxAckPending),
		MemoryMaxStreamBytes: unlimited(l.MaxMemoryStream), StoreMaxStreamBytes: unlimited(l.MaxStoreStream),
		MaxBytesRequired: l.NeedMaxBytes,
	}
}

// unlimited converts a limit from the form in Limits to the API's form, in which -1 means no limit
// and 0 means that nothing is allowed.
func unlimited[T int | int64](limit T) T {
	if limit == 0 {
		return -1
	}
	return max(limit, 0)
}

// Replies buffers the replies to the records of one commit, by account. An engine has one, and only
// the goroutine that applies the records uses it.
type Replies struct {
	accounts []*Account
	own      *broker.Publisher // if set, all replies go through this publisher; see NewReplies
}

// NewReplies returns a Replies for this account only, for a stream that applies records on its own
// goroutine.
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
