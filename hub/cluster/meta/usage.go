package meta

import (
	"math"
	"math/bits"

	"petiole/internal/base/treap"
	"petiole/internal/jetstream/api"
)

// Usage counts streams, and the bytes that their max_bytes reserve.
type Usage struct {
	Streams       int
	Memory, Store int64
}

// Usage returns an account's usage. Each replica reserves its own bytes.
func (s *State) Usage(account string) Usage { return s.accounts.Get(account).usage() }

// Load returns the usage of the replicas that are assigned to a node.
func (s *State) Load(node string) Usage { return s.loads.Get(node).usage() }

// load is the running total of the streams, and of the bytes that they reserve, for an account or a
// node.
type load struct {
	streams       int
	firsts        int // the number of streams whose intended leader is this node
	mqtt          int // the number of streams that the server keeps for MQTT; no limit counts them
	replicated    int // the number of streams that have several replicas, or will get them
	memory, store total
}

func (l load) usage() Usage { return Usage{l.streams, l.memory.value(), l.store.value()} }

// plus returns l with one more stream, whose max_bytes is counted as often as the argument copies
// says. If sign is -1, it subtracts the stream instead.
func (l load) plus(sign int, cfg *api.StreamConfig, copies int) load {
	l.streams += sign
	if PlannedReplicas(cfg) > 1 {
		l.replicated += sign
	}
	if cfg.IsMQTT() {
		l.mqtt += sign
		return l
	}
	for range copies {
		l.reserved(cfg).add(int64(sign) * max(cfg.MaxBytes, 0))
	}
	return l
}

func (l *load) reserved(cfg *api.StreamConfig) *total {
	if cfg.Storage == api.MemoryStorage {
		return &l.memory
	}
	return &l.store
}

// total is a sum of reserved bytes. It has 128 bits, because clients may choose a max_bytes so
// large that 64 bits would overflow.
type total struct{ hi, lo uint64 }

func (t *total) add(n int64) {
	var carry uint64
	t.lo, carry = bits.Add64(t.lo, uint64(n), 0)
	t.hi += uint64(n>>63) + carry
}

func (t *total) value() int64 {
	if t.hi > 0 {
		return math.MaxInt64
	}
	return int64(min(t.lo, math.MaxInt64))
}

// count adds a stream to the totals, or subtracts it if sign is -1.
func (s *State) count(sign int, st *Stream) {
	total := s.accounts.Get(st.Account).plus(sign, &st.Config, st.Config.Replicas)
	s.accounts = withLoad(s.accounts, st.Account, total)
	for i, node := range st.Nodes() {
		l := s.loads.Get(node).plus(sign, &st.Config, 1)
		if i == 0 {
			l.firsts += sign
		}
		s.loads = withLoad(s.loads, node, l)
	}
}

func withLoad(t *treap.Map[load], key string, l load) *treap.Map[load] {
	if l.streams == 0 {
		return t.Without(key)
	}
	return t.With(key, l)
}

// Limits holds those limits of an account that can only be checked together with the account's
// other streams. 0 means no limit.
type Limits struct {
	MaxStreams          int
	MaxMemory, MaxStore int64
	// Tiered means that the limits apply separately to the streams of each replica count (R1, R3
	// and so on). Each stream then counts once, not once per replica.
	Tiered bool `json:",omitempty"`
	// Tiers has the bit 1<<n set if the account has limits for n replicas. Streams without a tier of
	// their own count against R1, once per replica. With 0, each stream has its own tier.
	Tiers uint8 `json:",omitempty"`
}

// payer returns the tier against which a stream counts, or 0 if there are no tiers.
func (l Limits) payer(cfg *api.StreamConfig) int {
	switch {
	case !l.Tiered:
		return 0
	case l.Tiers != 0 && l.Tiers&(1<<max(cfg.Replicas, 0)) == 0:
		return 1
	}
	return cfg.Replicas
}

func (l Limits) copies(cfg *api.StreamConfig) int {
	if l.Tiered && l.payer(cfg) == cfg.Replicas {
		return 1
	}
	return cfg.Replicas
}

func (s *State) tierLoad(account string, tier int, limits Limits) (l load) {
	for st := range s.Streams(account) {
		if limits.payer(&st.Config) == tier {
			l = l.plus(1, &st.Config, limits.copies(&st.Config))
		}
	}
	return l
}

// checkLimits refuses a stream configuration that exceeds the account's limits. old is the stream's
// current entry, or nil for a new stream. A change that reserves no more than before always passes.
func (s *State) checkLimits(account string, cfg *api.StreamConfig, old *Stream, limits Limits) *api.Error {
	if cfg.IsMQTT() {
		return nil
	}
	before := s.accounts.Get(account)
	if limits.Tiered {
		before = s.tierLoad(account, limits.payer(cfg), limits)
	}
	after := before.plus(1, cfg, limits.copies(cfg))
	if old != nil && limits.payer(&old.Config) == limits.payer(cfg) {
		after = after.plus(-1, &old.Config, limits.copies(&old.Config))
	} else if limits.MaxStreams > 0 && after.streams-after.mqtt > limits.MaxStreams {
		return api.ErrMaximumStreamsLimit
	}
	if exceeds(cfg, before, after, limits.MaxMemory, limits.MaxStore) {
		return errExceeded(cfg)
	}
	return nil
}

// fits reports whether a node's limits allow a replica. old is the stream's current entry, which
// the node's load already includes, or nil.
func (s *State) fits(n *Node, cfg *api.StreamConfig, old *Stream) bool {
	before, after := s.loadWith(n, cfg, old)
	return !exceeds(cfg, before, after, n.MaxMemory, n.MaxStore)
}

const tooManyAssets = "max_ha_assets reached"

// exceedsAssets reports whether a replica would take a node beyond its MaxHAAssets.
func (s *State) exceedsAssets(n *Node, cfg *api.StreamConfig, old *Stream) bool {
	before, after := s.loadWith(n, cfg, old)
	return n.MaxHAAssets > 0 && after.replicated > max(n.MaxHAAssets, before.replicated)
}

// loadWith returns a node's usage totals before and after it gets a replica of the stream that cfg
// configures.
func (s *State) loadWith(n *Node, cfg *api.StreamConfig, old *Stream) (before, after load) {
	before = s.loads.Get(n.Name)
	after = before.plus(1, cfg, 1)
	if old != nil {
		if r := old.On(n.Name); r != nil && !r.Leaving {
			after = after.plus(-1, &old.Config, 1)
		}
	}
	return before, after
}

func exceeds(cfg *api.StreamConfig, before, after load, maxMemory, maxStore int64) bool {
	limit := maxStore
	if cfg.Storage == api.MemoryStorage {
		limit = maxMemory
	}
	b, a := before.reserved(cfg), after.reserved(cfg)
	return limit > 0 && a.value() > limit && (a.hi > b.hi || a.hi == b.hi && a.lo > b.lo)
}

func errExceeded(cfg *api.StreamConfig) *api.Error {
	if cfg.Storage == api.MemoryStorage {
		return api.ErrMemoryResourcesExceeded
	}
	return api.ErrStorageResourcesExceeded
}
