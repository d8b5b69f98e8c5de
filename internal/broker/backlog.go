package broker

import (
	"slices"
	"sync/atomic"
	"time"
)

// This file holds backpressure from other servers. A message is queued at once. Its publisher waits
// at the end of its batch, when it holds no lock.

// Backlog is a queue that can make publishers wait.
type Backlog interface {
	// Await waits until the queue is short.
	Await(w Wait)
	// Full reports whether the queue must not grow further.
	Full() bool
}

// Wait says how long [Backlog.Await] may take.
type Wait struct {
	// Patience is the usual limit of the wait. It is exceeded only if the queue is long and its
	// reader has made progress within the write deadline.
	Patience time.Duration
	// Done ends the wait.
	Done <-chan struct{}
	// Yield is set if the reader of a [Pause] may itself be waiting for the caller. The wait then
	// ends as soon as that reader stops making progress, long before the write deadline.
	Yield bool
}

// Pause is the backlog of a leader subscription.
type Pause interface {
	Backlog
	// Admit counts a message for the leader subscription. It reports false if the message must be
	// dropped.
	Admit(size int, expendable bool) bool
}

// Pauser is a peer that reports which of its receivers are too slow. Its methods return nil for
// receivers that keep up.
type Pauser interface {
	// Paused returns the backlog of the leader subscription with that key. In another cluster, the
	// key is [AnyLeader] followed by the subject. The key may also be [WholeAccount].
	Paused(account, key string) Pause
	// SlowReader returns the backlog of the clients that subscribe to the subject.
	SlowReader(account, subject string) Backlog
}

// WholeAccount is the key of a pause for all messages of an account.
const WholeAccount = AnyLeader

const (
	// freeBytes is the number of bytes that a publisher may add to backlogs between two waits. So a
	// quiet client rarely waits for the bursts of others.
	freeBytes = 32 << 10
	// freeChanges is the number of a client's SUBs and UNSUBs between two waits for other servers.
	freeChanges = 256
	// maxHold is the time after which a batch waits only for backlogs that are full.
	maxHold = time.Second
)

// pacing is the state with which a root publisher waits for backlogs.
type pacing struct {
	paced      bool            // see Publisher.Pace
	routesOnly bool            // see Publisher.PaceByRoutes
	yield      bool            // see Wait.Yield
	done       <-chan struct{} // ends the waits of a paced publisher
	backlogs   []Backlog       // the backlogs that this batch added to
	debt       int             // bytes added to backlogs since the last wait
	changes    int             // SUBs and UNSUBs since the last wait
}

// Pace makes p wait for backlogs as a client does, until done is closed. The owner of p must call
// [Publisher.AwaitBacklogs] after each batch.
func (p *Publisher) Pace(done <-chan struct{}) { p.paced, p.done = true, done }

// PaceYielding is Pace for a publisher that drains the queue of a [Pause]. See [Wait.Yield].
func (p *Publisher) PaceYielding(done <-chan struct{}) {
	p.Pace(done)
	p.yield = true
}

// PaceByRoutes is Pace, but p waits only for routes, and only when their backlog is full.
func (p *Publisher) PaceByRoutes(done <-chan struct{}) {
	p.Pace(done)
	p.routesOnly = true
}

// waits reports whether the root publisher p is able to wait.
func (p *Publisher) waits() bool {
	return (p.client != nil || p.paced) && !p.acc.srv.set.Load().NoStall
}

// HoldBack records that a message of that size was added to a backlog. The publisher waits for the
// backlog after its batch. If it cannot wait, the size counts towards its account's overrun.
func (p *Publisher) HoldBack(b Backlog, size int) {
	switch r := p.root; {
	case !r.waits(), r.routesOnly && !isRoute(b):
		r.acc.overrun.add(b, size)
	case !r.routesOnly || b.Full():
		if r.debt += size; !slices.Contains(r.backlogs, b) {
			r.backlogs = append(r.backlogs, b)
		}
	}
}

func isRoute(b Backlog) bool {
	_, peer := b.(Peer)
	_, gateway := b.(Gateway)
	return peer && !gateway
}

// HeldBack reports whether AwaitBacklogs would wait.
func (p *Publisher) HeldBack() bool { return p.debt >= freeBytes && len(p.backlogs) > 0 }

// AwaitBacklogs waits for the backlogs of the last batch. Call it after Flush, with no lock held.
func (p *Publisher) AwaitBacklogs() {
	if p.HeldBack() {
		began, w := time.Now(), Wait{Patience: p.acc.srv.stallMax, Done: p.done, Yield: p.yield}
		if p.client != nil {
			w.Done = p.client.context().Done()
		}
		for _, b := range p.backlogs {
			if time.Since(began) < maxHold || b.Full() {
				p.acc.srv.stalls.Add(1)
				b.Await(w)
			}
		}
		p.debt = 0
	}
	p.backlogs = nil
}

// SkipBacklogs discards the backlogs of the last batch without waiting. The caller applies
// backpressure in another way.
func (p *Publisher) SkipBacklogs() { p.backlogs, p.debt = nil, 0 }

// admit records that p must wait for the pause, which may be nil. It reports false if the current
// message must be dropped.
func (p *Publisher) admit(pause Pause) bool {
	if pause == nil {
		return true
	}
	size := len(p.subj) + len(p.reply) + len(p.hdr) + len(p.data)
	p.HoldBack(pause, size)
	return pause.Admit(size, p.expendable())
}

// expendable computes [Forwarded.Expendable] for the current message.
func (p *Publisher) expendable() bool {
	r := p.root
	return !r.waits() && (r.client != nil || r.acc.overrun.bytes.Load() > maxOverrun)
}

// Bounds of an account's overrun, in bytes.
const (
	holdOverrun = 16 << 20  // above this, clients that publish to the account's handlers wait
	maxOverrun  = 256 << 20 // above this, messages may be dropped
)

// overrun counts the bytes that an account's internal publishers added to a full backlog. Such a
// publisher, for example a stream that republishes, cannot wait. But a message to a handler
// triggered it, and the publisher of that message can.
type overrun struct {
	bytes  atomic.Int64
	passed atomic.Int64            // the value of bytes when a wait last yielded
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

// holdForOverrun makes the publisher of a message to a handler wait if the account has overrun a
// backlog.
func (p *Publisher) holdForOverrun() {
	if o, r := &p.acc.overrun, p.root; o.Full() && r.waits() && !r.routesOnly {
		p.HoldBack(o, freeBytes)
	}
}

// PaceInterest sets the function that a client calls after many subscription changes. await blocks
// until other servers have caught up with [Options.Interest], or done is closed.
func (s *Server) PaceInterest(await func(done <-chan struct{})) { s.awaitInterest.Store(&await) }

// awaitInterest waits for other servers after many subscription changes. It runs at the end of a
// batch.
func (c *client) awaitInterest() {
	if c.pub.changes >= freeChanges {
		c.pub.changes = 0
		if await := c.srv.awaitInterest.Load(); await != nil {
			(*await)(c.context().Done())
		}
	}
}

// WriteDeadline returns the current [Options.WriteDeadline].
func (s *Server) WriteDeadline() time.Duration { return s.set.Load().WriteDeadline }
