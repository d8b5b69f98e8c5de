package broker

import (
	"slices"
	"sync/atomic"
	"time"
)

// How publishers wait for other servers. A message is queued at once, and its publisher waits at
// the end of its batch, where it holds no lock.

// Backlog is a queue for which publishers are held back.
type Backlog interface {
	// Await waits until the queue is short.
	Await(w Wait)
	// Full reports whether the queue must not grow further.
	Full() bool
}

// Wait says how long [Backlog.Await] may take.
type Wait struct {
	// Patience is exceeded only if the queue is long and its reader has taken something within the
	// write deadline.
	Patience time.Duration
	// Done ends the wait.
	Done <-chan struct{}
	// Yield says that the reader of a [Pause] may be waiting for the caller. The caller then goes on
	// when that reader stands still, long before the write deadline.
	Yield bool
}

// Pause is the backlog of a claim.
type Pause interface {
	Backlog
	// Admit counts a message for the claim. It reports false if the message is dropped.
	Admit(size int, expendable bool) bool
}

// Pauser is a peer that reports which of its receivers do not keep up. Its methods return nil for
// the others.
type Pauser interface {
	// Paused returns the backlog of the claim with that key. Another cluster's claim has the key
	// [AnyClaim] followed by its subject. The key may also be [WholeAccount].
	Paused(account, key string) Pause
	// SlowReader returns the backlog of the clients that get the subject.
	SlowReader(account, subject string) Backlog
}

// WholeAccount is the key of a pause for all messages of an account.
const WholeAccount = AnyClaim

const (
	// freeBytes is what a publisher may add to backlogs between two waits. A quiet client rarely
	// waits for the bursts of others.
	freeBytes = 32 << 10
	// freeChanges is the number of a client's SUBs and UNSUBs between two waits for other servers.
	freeChanges = 256
	// maxHold is the time after which a batch waits only for backlogs that are full.
	maxHold = time.Second
)

// pacing is the part of a root publisher that waits for backlogs.
type pacing struct {
	paced      bool            // see Publisher.Pace
	routesOnly bool            // see Publisher.PaceByRoutes
	yield      bool            // see Wait.Yield
	done       <-chan struct{} // ends the waits of a paced publisher
	crowded    []Backlog       // those met in this batch
	debt       int             // bytes added to backlogs since the last wait
	changes    int             // of subscriptions since the last wait
}

// Pace lets p wait for backlogs as a client does, until done is closed. Its owner has to call
// [Publisher.AwaitBacklogs] after each batch.
func (p *Publisher) Pace(done <-chan struct{}) { p.paced, p.done = true, done }

// PaceYielding is Pace for a publisher that empties the queue of a [Pause]. See [Wait.Yield].
func (p *Publisher) PaceYielding(done <-chan struct{}) {
	p.Pace(done)
	p.yield = true
}

// PaceByRoutes is Pace for the backlogs of this cluster's nodes only, and only when they are full.
func (p *Publisher) PaceByRoutes(done <-chan struct{}) {
	p.Pace(done)
	p.routesOnly = true
}

// waits reports whether the root publisher p can be held back.
func (p *Publisher) waits() bool {
	return (p.client != nil || p.paced) && !p.acc.srv.set.Load().NoStall
}

// HoldBack records that a message of that size has joined a backlog. The publisher waits for it
// after its batch. If it cannot, its account's other publishers may have to.
func (p *Publisher) HoldBack(b Backlog, size int) {
	switch r := p.root; {
	case !r.waits(), r.routesOnly && !isRoute(b):
		r.acc.overrun.add(b, size)
	case !r.routesOnly || b.Full():
		if r.debt += size; !slices.Contains(r.crowded, b) {
			r.crowded = append(r.crowded, b)
		}
	}
}

func isRoute(b Backlog) bool {
	_, peer := b.(Peer)
	_, gateway := b.(Gateway)
	return peer && !gateway
}

// HeldBack reports whether AwaitBacklogs would wait.
func (p *Publisher) HeldBack() bool { return p.debt >= freeBytes && len(p.crowded) > 0 }

// AwaitBacklogs waits for the backlogs of the last batch. Call it after Flush, with no lock held.
func (p *Publisher) AwaitBacklogs() {
	if p.HeldBack() {
		began, w := time.Now(), Wait{Patience: p.acc.srv.stallMax, Done: p.done, Yield: p.yield}
		if p.client != nil {
			w.Done = p.client.context().Done()
		}
		for _, b := range p.crowded {
			if time.Since(began) < maxHold || b.Full() {
				p.acc.srv.stalls.Add(1)
				b.Await(w)
			}
		}
		p.debt = 0
	}
	p.crowded = nil
}

// SkipBacklogs forgets the backlogs of the last batch. The caller slows their cause in another way.
func (p *Publisher) SkipBacklogs() { p.crowded, p.debt = nil, 0 }

// admit holds p back for a pause, which may be nil. It reports false if the message at hand is dropped.
func (p *Publisher) admit(pause Pause) bool {
	if pause == nil {
		return true
	}
	size := len(p.subj) + len(p.reply) + len(p.hdr) + len(p.data)
	p.HoldBack(pause, size)
	return pause.Admit(size, p.expendable())
}

// expendable is [Forwarded.Expendable] for the message at hand.
func (p *Publisher) expendable() bool {
	r := p.root
	return !r.waits() && (r.client != nil || r.acc.overrun.bytes.Load() > maxOverrun)
}

// Bounds of an account's overrun, in bytes.
const (
	holdOverrun = 16 << 20  // above it, the publishers to the account's handlers wait
	maxOverrun  = 256 << 20 // above it, the messages are expendable
)

// overrun counts what an account has added to a full backlog by publishers that cannot wait, such
// as a stream that republishes. Their cause is a message to a handler, whose publisher can wait.
type overrun struct {
	bytes  atomic.Int64
	passed atomic.Int64            // the part of bytes for which a wait has yielded
	of     atomic.Pointer[Backlog] // set before bytes grows
}

func (o *overrun) add(b Backlog, size int) {
	last := o.of.Load()
	switch same := last != nil && *last == b; {
	case b.Full():
		if !same {
			o.of.Store(new(b))
		}
		o.bytes.Add(int64(size))
	case same:
		o.reset()
	}
}

func (o *overrun) reset() {
	o.bytes.Store(0)
	o.passed.Store(0)
}

// Full implements [Backlog].
func (o *overrun) Full() bool { return o.bytes.Load()-o.passed.Load() > holdOverrun }

// Await implements [Backlog].
func (o *overrun) Await(w Wait) {
	if !o.Full() {
		return
	}
	b := *o.of.Load()
	b.Await(w)
	select {
	case <-w.Done:
	default:
		if _, pause := b.(Pause); pause && w.Yield && b.Full() {
			o.passed.Store(o.bytes.Load())
		} else {
			o.reset()
		}
	}
}

// holdForOverrun holds back the publisher of a message for a handler, if the account has overrun a
// backlog.
func (p *Publisher) holdForOverrun() {
	if o, r := &p.acc.overrun, p.root; o.Full() && r.waits() && !r.routesOnly {
		p.HoldBack(o, freeBytes)
	}
}

// PaceInterest sets the function that holds a client back after many changes of its subscriptions,
// until other servers have caught up with [Options.Interest] or done is closed.
func (s *Server) PaceInterest(await func(done <-chan struct{})) { s.awaitInterest.Store(&await) }

// awaitInterest is for the end of a batch.
func (c *client) awaitInterest() {
	if c.pub.changes >= freeChanges {
		c.pub.changes = 0
		if await := c.srv.awaitInterest.Load(); await != nil {
			(*await)(c.context().Done())
		}
	}
}

// WriteDeadline returns the present [Options.WriteDeadline].
func (s *Server) WriteDeadline() time.Duration { return s.set.Load().WriteDeadline }
