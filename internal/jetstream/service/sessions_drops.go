package service

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// The reasons for a drop: the limit that it names, and the remedy.
var (
	fullSubscription = dropReason{"max_queued", "reconnect the client, remove its session, or raise mqtt.max_queued"}
	fullQueue        = dropReason{"max_queue_store", "remove the sessions of clients that are gone, raise mqtt.max_queue_store, or free disk space"}
	slowMembers      = dropReason{"slow_consumer", "add members to the shared subscription, or publish at QoS 1"}
)

type dropReason struct{ limit, remedy string }

// dropReportEvery is the least time between two reports of drops.
const dropReportEvery = time.Minute

// drops collects dropped messages for the next report.
type drops struct {
	total   uint64
	pending map[dropReason]*api.MQTTDropped
	timer   *time.Timer
	next    time.Time // no report before this time

	orphaned int // see countOrphaned
}

func (d *drops) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

// Dropped implements [mqttsession.Observer].
func (q *Sessions) Dropped(d mqttsession.Drop) {
	o := q.options()
	if d.Removed {
		q.discard("its queue was purged or damaged")
		return
	}
	if d.Seq != 0 && q.expired(d.Seq) {
		return
	}
	if d.Group != "" { // without another member, the subscription has ended
		if m, ok := q.loadShared(d.Seq); ok && q.acc.HasMember(m.Subject, d.Group) {
			q.discard(mqttsession.ReasonBound)
		}
		return
	}
	why := fullSubscription
	if d.Full {
		why = fullQueue
	}
	q.dropped(why, d.Filter)
	if o.Lost != nil {
		o.Lost()
	}
}

func (q *Sessions) discard(reason string) {
	if report := q.options().Discarded; report != nil {
		report(q.acc.Name(), reason)
	}
}

const expelledReason = "the server has closed a connection whose session ends with it; give the client a session expiry"

// countOrphaned reports the messages of the sessions that closeOrphans has ended. A start does that before the engine
// serves MQTT. The caller holds the lock.
func (q *Sessions) countOrphaned() {
	for ; q.drops.orphaned > 0 && q.env.MQTT.Load() != nil; q.drops.orphaned-- {
		q.discard(expelledReason)
	}
}

// countDeleted counts the messages that the deletion of the queue discards. The caller holds the lock.
func (q *Sessions) countDeleted() {
	for range q.m.Awaited() {
		q.discard("its queue was deleted")
	}
}

// countRefusal counts a message that the queue has not stored, and that no publisher will repeat.
func (q *Sessions) countRefusal(lacks []broker.Lack) {
	if len(lacks) > 0 {
		q.discard("the queue has not stored it: " + lacks[0].Reason)
	}
}

func (q *Sessions) discardAll(seqs []uint64, reason string) {
	for range q.countValid(seqs) {
		q.discard(reason)
	}
}

// countValid counts the messages that are stored, and have not expired.
func (q *Sessions) countValid(seqs []uint64) (n int) {
	for _, seq := range seqs {
		if seq != 0 && seq != mqttsession.DroppedSeq && q.r.Store.Has(seq) && !q.expired(seq) {
			n++
		}
	}
	return n
}

// expired reports whether a stored message has expired, so that no session would have got it.
func (q *Sessions) expired(seq uint64) bool {
	msg, err := q.r.Store.Load(seq)
	if err != nil {
		return false
	}
	e, _ := mqttsession.ReadEnvelope(msg.Header)
	return mqttsession.Expired(msg.Header, waited(&e, q.now()))
}

func (q *Sessions) dropped(why dropReason, filter string) {
	d := &q.drops
	d.total++
	if d.pending == nil {
		d.pending = map[dropReason]*api.MQTTDropped{}
		d.timer = time.AfterFunc(max(time.Until(d.next), time.Second), q.reportDrops)
	}
	if d.pending[why] == nil {
		d.pending[why] = &api.MQTTDropped{Limit: why.limit, Filter: filter}
	}
	d.pending[why].Messages++
}

func (q *Sessions) reportDrops() {
	q.r.Lock()
	pending := q.drops.pending
	q.drops.pending, q.drops.next = nil, time.Now().Add(dropReportEvery)
	q.r.Unlock()
	for why, doc := range pending {
		q.env.Log.Warn("messages for MQTT sessions were dropped; "+why.remedy,
			"account", q.acc.Name(), "limit", doc.Limit, "filter", doc.Filter, "messages", doc.Messages)
		q.acc.Announce(api.MQTTDroppedType, api.MQTTDroppedSubject, doc)
	}
}
