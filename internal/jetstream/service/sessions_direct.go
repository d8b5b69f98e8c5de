package service

import (
	"cmp"
	"math"
	"slices"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// This file gives the QoS 0 messages of shared subscriptions to connected sessions, without a record. As for any client,
// publishers wait briefly for a member that is behind, and max_pending limits what waits for it.

const (
	// A member is behind while more than directBehind bytes wait for it.
	directBehind = 1 << 20
	// Publishers do not wait for a member that has taken no message for directStuck.
	directStuck = 250 * time.Millisecond
)

// direct holds such messages for one connection. The stream's lock guards it.
type direct struct {
	list     []mqttsession.Delivery
	bytes    int64
	moved    time.Time     // when the oldest message became the oldest
	caughtUp chan struct{} // is closed when the member is no longer behind; nil while no publisher waits
}

func directSize(m *mqttsession.Message) int64 {
	return int64(len(m.Subject) + len(m.Header) + len(m.Data) + 128)
}

func (d *direct) add(m *mqttsession.Delivery) {
	if len(d.list) == 0 {
		d.moved = time.Now()
	}
	d.list = append(d.list, *m)
	d.bytes += directSize(&m.Message)
}

// fetch moves the oldest messages to dst, up to about fetchBytes.
func (d *direct) fetch(dst []mqttsession.Delivery) []mqttsession.Delivery {
	n := 0
	for before := d.bytes; n < len(d.list) && before-d.bytes < fetchBytes; n++ {
		d.bytes -= directSize(&d.list[n].Message)
	}
	if n == 0 {
		return dst
	}
	dst = append(dst, d.list[:n]...)
	clear(d.list[:n])
	d.list, d.moved = d.list[n:], time.Now()
	if len(d.list) == 0 {
		d.list = nil
	}
	if d.caughtUp != nil && d.bytes <= directBehind {
		close(d.caughtUp)
		d.caughtUp = nil
	}
	return dst
}

// Await implements [broker.Backlog].
func (c *sessionConn) Await(w broker.Wait) {
	c.q.r.Lock()
	behind := c.direct.bytes > directBehind
	if behind && c.direct.caughtUp == nil {
		c.direct.caughtUp = make(chan struct{})
	}
	caughtUp := c.direct.caughtUp
	c.q.r.Unlock()
	if !behind {
		return
	}
	t := time.NewTimer(w.Patience)
	defer t.Stop()
	select {
	case <-caughtUp:
	case <-t.C:
	case <-w.Done:
	}
}

// Full implements [broker.Backlog]. The messages for a member that stays behind are dropped instead.
func (c *sessionConn) Full() bool { return false }

// share gives a QoS 0 message to one connected member of each group. The publisher of from, which may be nil, waits for
// the members that are behind.
func (q *Sessions) share(groups []string, msg mqttsession.Message, from *broker.Msg) {
	q.r.Lock()
	defer q.r.Unlock()
	q.turn++
	for _, group := range groups {
		c := q.shareWith(group, msg, nil)
		if from != nil && c != nil && c.direct.bytes > directBehind && time.Since(c.direct.moved) < directStuck {
			from.HoldBackForClient(c)
		}
	}
}

// shareWith gives a QoS 0 message to a connected member whose epoch is not in declined, and returns that member or nil.
// If all are behind, it chooses the one with the fewest bytes. The caller holds the lock.
func (q *Sessions) shareWith(group string, msg mqttsession.Message, declined []uint64) (to *sessionConn) {
	var filter string
	for s, f := range q.m.Members(group, q.turn) {
		c := q.conns[s.ClientID]
		if c != nil && !slices.Contains(declined, c.epoch) && (to == nil || c.direct.bytes < to.direct.bytes) {
			to, filter = c, f
		}
		if to != nil && to.direct.bytes < directBehind {
			break
		}
	}
	if to == nil {
		return nil
	}
	if to.direct.bytes >= directBehind && to.direct.bytes >= cmp.Or(q.options().MaxPending, broker.DefaultMaxPending) {
		q.dropped(slowMembers, filter)
		return to
	}
	s, d := q.m.Get(to.id), mqttsession.Delivery{Message: msg, Share: filter, Declined: declined}
	s.Mark(&d, filter)
	if s.WasDenied(filter, math.MaxUint64, msg.Subject) { // the connection checks only the subject, not the filter
		d.Step = mqttsession.StepDecline
	}
	to.direct.add(&d)
	to.wake()
	return to
}

// PassOn implements [mqttsession.Conn].
func (c *sessionConn) PassOn(d *mqttsession.Delivery) (bool, error) {
	q := c.q
	q.r.Lock()
	s, err := c.session()
	if err != nil {
		q.r.Unlock()
		return false, err
	}
	group := s.Group(d.Share)
	passed := q.shareWith(group, d.Message, append(slices.Clip(d.Declined), c.epoch)) != nil
	q.r.Unlock()
	if passed {
		return true, nil
	}
	how := broker.GroupOffer{Queue: group, Local: wasReturned(d.Header), Insist: true}
	return q.offer(&d.Message, how, 0, true) == broker.OfferTaken, nil
}
