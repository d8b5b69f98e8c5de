package service

import (
	"slices"
	"time"

	"petiole/internal/jetstream/proposal"
	"petiole/storage"
)

// Counting a filtered consumer's undelivered messages may read much of the stream's index. Under the
// stream's lock that would stop the goroutine that applies the records of all streams. So another
// goroutine does such counts, one at a time, and only the consumer and the requests for its info wait.

// counts is the state of a stream's recounts.
type counts struct {
	queue   []*liveConsumer // consumers that wait for a slow count
	running bool            // a goroutine works through the queue
	restTo  time.Time       // until then, a long removal causes no recount
}

// rest follows a count, so that counting takes at most 2 % of a long removal's time.
func (q *counts) rest(began time.Time) { q.restTo = time.Now().Add(50 * time.Since(began)) }

// recount refreshes the consumers' counts while many messages are being removed. It does nothing if the
// stream has more than NotifyEach consumers. The caller holds the lock.
func (d *Delivery) recount() {
	began := time.Now()
	if len(d.consumers) > NotifyEach || d.counts.running || began.Before(d.counts.restTo) {
		return
	}
	for _, c := range d.consumers {
		c.m.Recount()
	}
	d.counts.rest(began)
}

// deferCount queues a consumer's count unless that is quick, and reports whether it did. The caller
// holds the lock.
func (d *Delivery) deferCount(c *liveConsumer, f storage.Filter, from uint64) bool {
	if c.counted != nil {
		return true
	}
	if d.r.Store.CountsQuickly(f, from) || !d.counts.running && !d.env.Life.Go(d.countQueued) {
		return false
	}
	c.counted = make(chan struct{})
	d.counts.queue, d.counts.running = append(d.counts.queue, c), true
	return true
}

// countQueued runs until the queue is empty.
func (d *Delivery) countQueued() {
	for began := time.Now(); ; {
		c, f, from := d.nextCount(began)
		if c == nil {
			return
		}
		d.finishCount(c, f, from, d.r.Store.Count(d.env.Life.Context(), f, from))
	}
}

// nextCount returns the first consumer that still waits, and what to count for it.
func (d *Delivery) nextCount(began time.Time) (*liveConsumer, storage.Filter, uint64) {
	d.r.Lock()
	defer d.r.Unlock()
	for q := &d.counts; len(q.queue) > 0; q.pop() {
		if f, from, waits := q.queue[0].m.Uncounted(); waits && !d.closed && d.env.Life.Context().Err() == nil {
			return q.queue[0], f, from
		}
	}
	d.counts.running = false
	d.counts.rest(began)
	return nil, storage.Filter{}, 0
}

// pop ends the wait for the first consumer's count.
func (q *counts) pop() {
	close(q.queue[0].counted)
	q.queue[0].counted = nil
	q.queue = slices.Delete(q.queue, 0, 1)
}

// finishCount gives c its number, and lets it deliver before a further purge can stop it again.
func (d *Delivery) finishCount(c *liveConsumer, f storage.Filter, from uint64, finish func() (uint64, bool)) {
	d.r.Lock()
	defer d.r.Unlock()
	n, ok := finish()
	if !ok || c.deleted || d.closed {
		return
	}
	d.tallies.flush()
	d.tallies.catchUp(c)
	c.m.Counted(f, from, d.r.Consumers.WithoutConsumed(f, from, n))
	c.markCounted(d.r.Store.State().Last)
	d.reportMissed()
	if _, _, waits := c.m.Uncounted(); !waits {
		d.counts.pop()
	}
	if _, held := d.held[c.m.Name()]; !held {
		d.input(c, func(time.Time) {})
	}
}

// Counting reports whether any consumer waits for a count.
func (d *Delivery) Counting() bool { return d.countOf("") != nil }

// AwaitCount waits until a consumer's undelivered messages have been counted. The empty name means all
// consumers. It fails if the service ends meanwhile.
func (d *Delivery) AwaitCount(name string) error {
	counted := d.countOf(name)
	if counted == nil {
		return nil
	}
	<-counted
	d.r.Lock()
	defer d.r.Unlock()
	if d.closed {
		return d.refusal
	}
	if d.env.Life.Context().Err() != nil {
		return proposal.ErrUnknown
	}
	return nil
}

func (d *Delivery) countOf(name string) <-chan struct{} {
	d.r.Lock()
	defer d.r.Unlock()
	if c := d.consumers[name]; c != nil {
		return c.counted
	}
	if q := d.counts.queue; name == "" && len(q) > 0 {
		return q[len(q)-1].counted
	}
	return nil
}
