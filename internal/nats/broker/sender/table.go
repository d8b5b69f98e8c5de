// Package sender knows who publishes on a server. A [Stamp] names a sender in its messages, a [Usage]
// counts its last minute, and a [Bucket] limits its rate. The [Table] lets the last two outlast connections.
package sender

import (
	"cmp"
	"slices"
	"time"
)

// ID identifies a sender across its connections. All fields but Account may be empty.
type ID struct{ Account, User, IP, Client string }

// Table has the usages and buckets of one server. It is safe for concurrent use.
type Table struct {
	start   time.Time
	usages  pool[ID, *Usage]
	buckets pool[Limit, *Bucket]
}

// NewTable returns an empty table.
func NewTable() *Table { return &Table{start: time.Now()} }

// Clock converts a time for the methods of [Usage]. Leaps of the wall clock do not affect the result.
func (t *Table) Clock(now time.Time) time.Duration { return now.Sub(t.start) }

// maxSenders is the number of senders from which new ones are no longer told apart by their client's
// name. A client may choose another name for each connection.
const maxSenders = 20_000

// Usage returns a sender's usage. Call release once, when the connection no longer needs it.
func (t *Table) Usage(id ID) (_ *Usage, release func()) {
	if !fits(&t.usages, id, maxSenders) {
		id.Client = ""
	}
	return acquire(&t.usages, id, func() *Usage { return new(Usage) })
}

// Bucket is like [Table.Usage] for the bucket of a limit.
func (t *Table) Bucket(l Limit) (_ *Bucket, release func()) {
	return acquire(&t.buckets, l, func() *Bucket { return newBucket(l.Rate) })
}

// Largest returns the last minute's n largest senders, the largest first.
func (t *Table) Largest(n int) (list []Report) {
	now := t.Clock(time.Now())
	for id, u := range snapshot(&t.usages) {
		if r := u.report(id, now); r.Figures != (Figures{}) {
			list = append(list, r)
			slices.SortFunc(list, func(a, b Report) int {
				return cmp.Or(cmp.Compare(b.cost(), a.cost()), cmp.Compare(a.Address, b.Address))
			})
			list = list[:min(len(list), n)]
		}
	}
	return list
}

// Throttled is a limit that keeps pausing its connections.
type Throttled struct {
	Limit
	Client string // the first that it has paused; may be empty
}

// Throttled returns those of the present limits that have throttled for at least d, sorted.
func (t *Table) Throttled(present *Limits, d time.Duration) (list []Throttled) {
	for l, b := range snapshot(&t.buckets) {
		if lasted, client := b.throttling(); lasted >= d && l.Rate == present.Of(l.User) {
			list = append(list, Throttled{l, client})
		}
	}
	slices.SortFunc(list, func(a, b Throttled) int {
		return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.User, b.User), cmp.Compare(a.IP, b.IP))
	})
	return list
}
