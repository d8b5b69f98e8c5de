package broker

import (
	"sync/atomic"

	"petiole/internal/base/subject"
)

// A destination is a receiver in an account's index: a client's subscription, a handler, an import
// route, a peer or a leaf. All kinds share one index, so a publisher finds them with one lookup.
type destination interface {
	// deliver offers the current message of p, and reports whether the destination took it. It runs
	// on the publisher's goroutine with no lock held. The message is valid only during the call. If
	// a member of a queue group refuses, the publisher tries another one.
	deliver(p *Publisher) bool
}

// place holds the account, subject and queue group under which a destination is registered.
type place struct {
	acc     *Account
	subject string
	queue   string      // queue group; empty if none
	closed  atomic.Bool // set when the destination is removed; stops deliveries even by publishers that have cached it
	// precision ranks how specific the subject of a client's subscription is, here or on another server; see
	// subject.Precision. Congestion checks use it to tell a message's intended receiver from monitors that
	// subscribe with wider wildcards.
	precision int32
	access    atomic.Pointer[access] // changes only while the index is locked
}

// filter returns the subject under which the destination is registered.
func (p *place) filter() string { return p.subject }

func precisionOf(subj string) int32 { return int32(subject.Precision(subj)) }

func (at *place) at() *place { return at }

// enter adds d to the account's subject index. The subject must be valid. With async, the callbacks
// of [Account.WatchListeners] run on another goroutine, so the caller may hold locks that they
// take.
func (at *place) enter(d destination, async bool) {
	if setTerm(d) != 0 {
		at.acc.setSubs.Add(1)
	}
	_ = at.acc.index.Insert(at.subject, at.queue, d)
	if at.closed.Load() { // another goroutine closed the destination meanwhile, so remove it from the index again
		at.acc.index.Remove(at.subject, at.queue, d)
	}
	at.acc.changed(at.subject, async)
}

// leave removes d from the account's subject index. With async, the callbacks of
// [Account.WatchListeners] run on another goroutine.
func (at *place) leave(d destination, async bool) {
	at.acc.index.Remove(at.subject, at.queue, d)
	if setTerm(d) != 0 {
		at.acc.setSubs.Add(-1)
	}
	at.acc.changed(at.subject, async)
}
