package broker

import (
	"slices"
	"sync/atomic"
	"time"
)

// This file slows publishers down when another server cannot keep up with them. A message is always
// queued at once. Its publisher waits later, after it has processed the input from one read (a
// batch), when it holds no lock.

// Backlog is a queue of outgoing messages. When it is long, the publishers that add to it can be
// made to wait.
type Backlog interface {
	// Await waits until the queue is short.
	Await(w Wait)
	// Full reports whether the queue must not grow further.
	Full() bool
}

// Wait says how long [Backlog.Await] may take.
type Wait struct {
	// Patience is how long to wait normally. The wait lasts longer only if the queue is still long
	// and its reader has made progress within the write deadline.
	Patience time.Duration
	// Done ends the wait.
	Done <-chan struct{}
	// Yield prevents a deadlock when the goroutine that drains the awaited queue (see [Pause]) may
	// itself be waiting for the caller. If Yield is set, the wait ends as soon as that goroutine
	// stops making progress, long before the write deadline.
	Yield bool
}

// Pause is the queue of messages for a slow receiver on another server, such as a stream whose
// leader does not keep up. That receiver is a leader subscription; see [Account.SubscribeLeader].
type Pause interface {
	Backlog
	// Admit adds a message of that size to the backlog. It reports false if the message must be
	// dropped instead. For expendable, see [Forwarded.Expendable].
	Admit(size int, expendable bool) bool
}

// Pauser is a peer that reports which of its receivers are too slow. Its methods return nil for
// receivers that keep up.
type Pauser interface {
	// Paused returns the backlog of the leader subscription that was registered with key; see
	// [Account.SubscribeLeader]. For a subscription in another cluster, key is [AnyLeader] followed
	// by the subject. key may also be [WholeAccount].
	Paused(account, key string) Pause
	// SlowReader returns the backlog of the clients that subscribe to the subject.
	SlowReader(account, subject string) Backlog
}

// Windowed is a peer that limits the deliveries which are under way to its leaves. A route is much faster
// than a leaf's line, so its buffers would fill the leaf's queue before a [Pauser] could report that.
type Windowed interface {
	// WindowFull returns nil if a consumer may go on. Otherwise it returns a channel that is closed when
	// the peer has caught up.
	WindowFull() <-chan struct{}
}

// WholeAccount is the key for [Pauser.Paused] that stands for all messages of an account.
const WholeAccount = AnyLeader

const (
	// freeBytes is the number of bytes that a publisher may add to long queues before it has to
	// wait for them. So a client that sends little rarely waits because of the bursts of others.
	freeBytes = 32 << 10
	// freeChanges is the number of SUBs and UNSUBs that a client may send without waiting. After
	// that many, the client waits if other servers are far behind in learning of subscription
	// changes.
	freeChanges = 256
	// maxHold limits how long a publisher waits for long queues after one batch of messages. After
	// that time it waits only for queues that are full.
	maxHold = time.Second
)

// pacing records which long queues a publisher has added to, so that it can wait for them after its
// current batch of messages. When handlers publish through nested publishers, only the outermost
// (root) publisher's pacing is used.
type pacing struct {
	paced      bool            // the publisher waits for long queues although it does not belong to a client; set by Pace
	routesOnly bool            // the publisher waits only for the queues of routes to other nodes; set by PaceByRoutes
	yield      bool            // the publisher sets Wait.Yield when it waits
	done       <-chan struct{} // the channel given to Pace; closing it ends the publisher's waits
	backlogs   []Backlog       // the long queues that the current batch of messages has added to
	debt       int             // bytes added to backlogs since the last wait
	changes    int             // SUBs and UNSUBs since the last wait
}

// Pace makes p wait for backlogs as a client does, until done is closed. The owner of p must call
// [Publisher.AwaitBacklogs] after each batch.
func (p *Publisher) Pace(done <-chan struct{}) { p.paced, p.done = true, done }

// PaceYielding is like Pace, for a publisher that drains the queue of a [Pause]. Other publishers
// may be waiting for that queue to shrink. To avoid a deadlock, the waits of p end early; see
// [Wait.Yield].
func (p *Publisher) PaceYielding(done <-chan struct{}) {
	p.Pace(done)
	p.yield = true
}

// PaceByRoutes is like Pace, but p waits only for routes to other nodes, and only when their queue
// is full.
func (p *Publisher) PaceByRoutes(done <-chan struct{}) {
	p.Pace(done)
	p.routesOnly = true
}

// waits reports whether p may be made to wait for backlogs: it belongs to a client or Pace was
// called, and NoStall is off. p must be the outermost publisher of its batch.
func (p *Publisher) waits() bool {
	return (p.client != nil || p.paced) && !p.acc.srv.set.Load().NoStall
}

// HoldBack records that a message of that size was added to the long queue b. The publisher waits
// for that queue after its current batch of messages. If the publisher is not allowed to wait, the
// size is charged to its account, and the account's clients are slowed down instead; see overrun.
func (p *Publisher) HoldBack(b Backlog, size int) {
	switch r := p.root; {
	case !r.waits(), r.routesOnly && !isRoute(b):
		r.acc.overrun.add(b, size)
	case !r.routesOnly || b.Full():
		r.debt += size
		if !slices.Contains(r.backlogs, b) {
			r.backlogs = append(r.backlogs, b)
		}
	}
}

func isRoute(b Backlog) bool {
	_, peer := b.(Peer)
	_, gateway := b.(Gateway)
	return peer && !gateway
}

// HeldBack reports whether the publisher has added so much to long queues that AwaitBacklogs would
// wait.
func (p *Publisher) HeldBack() bool { return p.debt >= freeBytes && len(p.backlogs) > 0 }

// AwaitBacklogs waits for the long queues that the last batch of messages added to. Call it after
// Flush, with no lock held.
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

// SkipBacklogs forgets which long queues the last batch of messages added to, without waiting for
// them. The caller applies backpressure in another way.
func (p *Publisher) SkipBacklogs() { p.backlogs, p.debt = nil, 0 }

// admit adds the current message to the backlog of a slow leader subscription, and records that p
// must wait for it. pause may be nil. admit reports false if the message must be dropped.
func (p *Publisher) admit(pause Pause) bool {
	if pause == nil {
		return true
	}
	size := len(p.subj) + len(p.reply) + len(p.hdr) + len(p.data)
	p.HoldBack(pause, size)
	return pause.Admit(size, p.expendable())
}

// expendable reports whether a peer that is far behind may drop the current message; see
// [Forwarded.Expendable].
func (p *Publisher) expendable() bool {
	r := p.root
	return !r.waits() && (r.client != nil || r.acc.overrun.bytes.Load() > maxOverrun)
}

// Limits on the bytes that an account's internal publishers, which cannot wait, may add to a full
// queue. See overrun.
const (
	holdOverrun = 16 << 20  // above this, clients that publish to the account's handlers wait
	maxOverrun  = 256 << 20 // above this, messages may be dropped
)

// overrun counts the bytes that an account's internal publishers have added to a full queue. Such a
// publisher, for example a stream that republishes, cannot wait. But its work is caused by clients
// that publish to handlers, so those clients are made to wait instead.
type overrun struct {
	bytes  atomic.Int64
	passed atomic.Int64            // the value of the field bytes when a wait last ended early (see Wait.Yield); Full counts only the bytes added since
	of     atomic.Pointer[Backlog] // the full queue; stored before bytes is increased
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

// holdForOverrun makes the publisher of a message to a handler wait after its batch, if the
// account's internal publishers have added too much to a full queue. See overrun.
func (p *Publisher) holdForOverrun() {
	if o, r := &p.acc.overrun, p.root; o.Full() && r.waits() && !r.routesOnly {
		p.HoldBack(o, freeBytes)
	}
}

// PaceInterest sets the function that a client's read loop calls after many SUBs and UNSUBs. await
// must block until other servers have caught up with the changes reported to [Options.Interest], or
// until done is closed.
func (s *Server) PaceInterest(await func(done <-chan struct{})) { s.awaitInterest.Store(&await) }

// awaitInterest makes a client that has sent many SUBs and UNSUBs wait while other servers lag far
// behind those changes. It runs after the input from one read has been processed.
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
