package tenant

import "sync/atomic"

// numTiers is the highest number of replicas. A tier consists of the streams with the same number
// of replicas.
const numTiers = 5

func tierIndex(replicas int) int { return min(max(replicas, 1), numTiers) - 1 }

// For returns the limits of streams with the given number of replicas.
func (l *Limits) For(replicas int) *Limits {
	if tier := l.Tiers[replicas]; tier != nil {
		return tier
	}
	return l
}

// Permits reports whether a client may ask for the given number of replicas.
func (l *Limits) Permits(replicas int) bool { return l.Tiers == nil || l.Tiers[replicas] != nil }

// payer returns the tier (a number of replicas) against whose storage limit a stream counts. It
// returns 1 if the account has no limits for the stream's number of replicas. That happens when the
// cluster itself has added replicas to a stream that edges export to.
func (l *Limits) payer(replicas int) int {
	if l.Tiers[replicas] == nil {
		return 1
	}
	return replicas
}

// Usage holds the bytes that an account's streams use, with one element for each tier, that is,
// each number of replicas.
type Usage [numTiers]struct {
	Memory, Store int64 `json:",omitempty"`
}

// Plus returns the sum of two usages.
func (u Usage) Plus(other Usage) Usage {
	for i := range u {
		u[i].Memory += other[i].Memory
		u[i].Store += other[i].Store
	}
	return u
}

// counters hold a Usage that changes concurrently.
type counters [numTiers]struct{ memory, store atomic.Int64 }

func (c *counters) of(memory bool, replicas int) *atomic.Int64 {
	if memory {
		return &c[tierIndex(replicas)].memory
	}
	return &c[tierIndex(replicas)].store
}

// Used returns the account's usage on this node.
func (a *Account) Used() (u Usage) {
	for i := range u {
		u[i].Memory, u[i].Store = max(a.used[i].memory.Load(), 0), max(a.used[i].store.Load(), 0)
	}
	return u
}

// SetRemote sets the account's usage on other nodes. It counts against the limits.
func (a *Account) SetRemote(u Usage) {
	for i := range u {
		a.remote[i].memory.Store(u[i].Memory)
		a.remote[i].store.Store(u[i].Store)
	}
}

// Use adds n bytes to the usage of the account and the server. n may be negative.
func (a *Account) Use(memory bool, replicas int, n int64) {
	if memory {
		a.quota.memUsed.Add(n)
	} else {
		a.quota.storeUsed.Add(n)
	}
	a.used.of(memory, replicas).Add(n)
}

// Room reports whether the account's limits allow n more bytes in a stream with the given number of
// replicas. If the account has limits per number of replicas (tiers), a message counts once.
// Otherwise it counts once for each replica.
func (a *Account) Room(memory bool, replicas, n int) bool {
	return a.RoomAfter(memory, replicas, int64(n))
}

// Copies returns how often a byte in a stream with that number of replicas counts against the limits.
func (a *Account) Copies(replicas int) int {
	if l := a.limits.Load(); l != nil && l.Tiers[replicas] != nil {
		return 1
	}
	return max(replicas, 1)
}

// RoomAfter is like Room, but n is a change in the number of bytes used, and may be negative.
func (a *Account) RoomAfter(memory bool, replicas int, n int64) bool {
	l := a.limits.Load()
	if l == nil {
		return false
	}
	limit := l.For(replicas).MaxStore
	if memory {
		limit = l.For(replicas).MaxMemory
	}
	if limit == 0 {
		return true
	}
	payer, used := l.payer(replicas), int64(0)
	for r := 1; r <= numTiers; r++ {
		if l.payer(r) == payer {
			// Each replica on this node stands for all of its stream's, even while other nodes are
			// down or report late.
			own := a.used.of(memory, r).Load()
			used += max(own+a.remote.of(memory, r).Load(), own*int64(r))
		}
	}
	return used/int64(payer)+n <= limit
}
