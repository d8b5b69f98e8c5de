package service

import (
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// Delivery runs the consumers of a stream on its leader, and delivers their messages to clients.
// The replica notifies it of changes. The replica's lock guards all its fields.
type Delivery struct {
	*term
	expiry    *Expiry
	consumers map[string]*liveConsumer
	held      map[string]struct{} // new consumers that must not deliver yet, because their create response has not been sent
	run       int                 // the deliveries of the current input; see flushEarly
	unlogged  []uint64            // messages acknowledged by consumers whose state is not logged; their removal must be proposed
	parts     [1][]byte           // the arguments of a proposal, which would otherwise be allocated for each acknowledgement
	tallies   tallies
	acks      atomic.Uint32
	paused    bool // set during a leadership transfer
	removals  bool // the stream has removed messages since the last call of reportMissed

	wake    lifecycle.Signal
	pumping bool
	active  map[string]*liveConsumer // consumers that may have a waiting client
	ready   readyConsumers
	pumped  storage.State // the stream's state when the delivery goroutine was last woken

	counts counts
}

// liveConsumer is a consumer that serves clients.
type liveConsumer struct {
	m            *consumer.Machine
	watched      listener
	cancel       func() // stops watching the deliver subject for subscribers; nil if it is not watched
	deleted      bool
	ready        bool            // the consumer is queued for the delivery goroutine
	waiting      []waitingRecord // records that wait for space in the log
	waitingBytes int             // total size of waiting
	active       bool            // the consumer is listed in Delivery.active
	outbox       *outbox         // holds back deliveries until their log record is applied; nil until a delivery has to wait
	withheld     *outboxBatch    // deliveries that may be sent only after the consumer's next log record is applied

	draining bool              // a goroutine runs [Delivery.awaitDrain]
	probe    *broker.Publisher // belongs to that goroutine

	counted    chan struct{} // closed at the end of a slow count; nil if none is queued
	tally      *filterCount
	countedSeq uint64 // last stream sequence included in the consumer's count of undelivered messages
	countedN   int64  // the value of tally.n, the shared count for the consumer's filter, when countedSeq was set
}

// listener is the destination of a push consumer.
type listener struct {
	subject, group string
	of             broker.PushConsumer
}

func newDelivery(t *term, expiry *Expiry) *Delivery {
	return &Delivery{
		term: t, expiry: expiry, wake: lifecycle.NewSignal(),
		consumers: map[string]*liveConsumer{}, active: map[string]*liveConsumer{}, held: map[string]struct{}{},
	}
}

func (d *Delivery) close() {
	for _, c := range d.consumers {
		if c.cancel != nil {
			c.cancel()
			c.cancel = nil
		}
	}
	close(d.wake)
}

// inherit tells a replicated stream's consumers that another leader may have served them, so that
// they accept acknowledgements of its unrecorded deliveries. The caller holds the lock.
func (d *Delivery) inherit() {
	if d.r.Replicated {
		for _, c := range d.consumers {
			c.m.Inherit(d.env.Clock.Moment())
		}
	}
}

// PauseLocked stops or resumes deliveries, timers and acknowledgements. They are stopped during a
// leadership transfer, because their records would not reach the log.
func (d *Delivery) PauseLocked(paused bool) {
	d.paused = paused
	if !paused {
		d.wakePump(nil)
		d.arm(d.env.Clock.Moment())
	}
}

// MachineLocked returns the state machine that serves a consumer's clients, or nil. The caller must
// not modify it.
func (d *Delivery) MachineLocked(name string) *consumer.Machine {
	if c := d.consumers[name]; c != nil {
		d.tallies.catchUp(c)
		return c.m
	}
	return nil
}

// Leave ends the waiting pull requests because the server is about to stop.
func (d *Delivery) Leave() {
	d.r.Lock()
	defer d.r.Unlock()
	for _, c := range d.consumers {
		d.input(c, func(time.Time) { c.m.Leave() })
	}
}

// consumer returns the consumer of that name.
func (d *Delivery) consumer(name string) *liveConsumer {
	d.r.Lock()
	defer d.r.Unlock()
	return d.consumers[name]
}

// withConsumer calls input under the lock to change a consumer, and then delivers any messages that
// have become available.
func (d *Delivery) withConsumer(c *liveConsumer, input func(now time.Time)) {
	d.r.Lock()
	defer d.r.Unlock()
	if !c.deleted {
		d.input(c, input)
	}
}

// input is like withConsumer, but the caller already holds the lock.
func (d *Delivery) input(c *liveConsumer, input func(now time.Time)) {
	if d.closed {
		return
	}
	now := d.env.Clock.Moment()
	d.tallies.catchUp(c)
	d.run = 0
	input(now)
	d.setActive(c, true)
	if !d.paused && c.m.Pump(now) {
		d.wakePump(c)
	}
	d.settleUnlogged()
	d.arm(c.m.Deadline())
	d.pub.Flush()
}

// watchInterest tells a push consumer when its deliver subject gains or loses subscribers. The
// caller holds the lock.
func (d *Delivery) watchInterest(c *liveConsumer) {
	cfg := c.m.Config()
	to := listener{cfg.DeliverSubject, cfg.DeliverGroup, broker.PushConsumer{
		To: cfg.DeliverSubject, Stream: d.r.Config().Name, Name: c.m.Name(), Created: c.m.Created().UnixNano(),
		Filter: cfg.FilterSubject, Durable: cfg.Durable != "", Origin: cfg.Metadata[broker.OriginKey],
	}}
	if c.cancel != nil {
		if c.watched == to {
			return
		}
		c.cancel()
		c.cancel = nil
	}
	if to.subject == "" {
		return
	}
	c.watched = to
	listens := func() bool { return d.acc.Listens(to.subject, to.group) && !d.acc.Stops(to.of) }
	hide := d.acc.ShowPushConsumer(to.of)
	// The callback may run under any stream's lock, including this one's, so it must leave the work
	// to a queue.
	changed := func() {
		d.env.Interest.Add(0, func() {
			d.withConsumer(c, func(now time.Time) {
				if c.watched == to {
					c.m.InterestChanged(now, listens())
				}
			})
		})
	}
	unwatch := d.acc.WatchListeners(to.subject, to.group, func(bool) { changed() })
	ungate := d.acc.WatchStops(to.of, changed)
	c.cancel = func() {
		ungate()
		unwatch()
		hide()
	}
	c.m.InterestChanged(d.env.Clock.Moment(), listens())
}

// tick runs the consumers' due timers. The caller holds the lock.
func (d *Delivery) tick() {
	if d.paused {
		return
	}
	now := d.env.Clock.Moment()
	for name, c := range d.consumers {
		next := c.m.Deadline()
		if !next.IsZero() && !next.After(now) {
			d.tallies.catchUp(c)
			if _, dead := c.m.Tick(now); dead {
				created := c.m.Created()
				d.env.Async.Add(0, func() { _ = d.Delete(name, created) })
			} else if c.m.Pump(now) {
				d.wakePump(c)
			}
			next = c.m.Deadline()
		}
		d.arm(next)
	}
}
