package service

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

type interestKey struct {
	subject, group string
	access         string // its key
	connected      bool   // the sessions are connected members of the group
}

// interest is one subscription in the broker, for any number of sessions.
type interest struct {
	sub      *broker.Subscription
	sessions int
}

// Subscribed implements [mqttsession.Observer].
func (q *Sessions) Subscribed(sub *mqttsession.Subscription, delta int) {
	q.addInterest(sub, false, delta)
}

// Connected implements [mqttsession.Observer].
func (q *Sessions) Connected(sub *mqttsession.Subscription, delta int) {
	q.addInterest(sub, true, delta)
}

func (q *Sessions) addInterest(sub *mqttsession.Subscription, connected bool, delta int) {
	for _, subject := range sub.Access.Narrow(sub.Subjects) {
		key := interestKey{subject, sub.Group, sub.Access.Key(), connected}
		in := q.interest[key]
		if in == nil {
			handle, err := q.handlers.Handle(subject, broker.SetMember{Queue: sub.Group, Connected: connected, Access: sub.Access})
			if err != nil { // an invalid subject matches nothing
				continue
			}
			in = &interest{sub: handle}
			q.interest[key] = in
			if connected {
				q.members[sub.Group] = append(q.members[sub.Group], handle)
			}
		}
		in.sessions += delta
		if in.sessions == 0 {
			in.sub.Close()
			delete(q.interest, key)
			q.members[sub.Group] = slices.DeleteFunc(q.members[sub.Group], func(s *broker.Subscription) bool { return s == in.sub })
			if len(q.members[sub.Group]) == 0 {
				delete(q.members, sub.Group)
			}
		}
	}
}

// markBusy lets other members go first in those groups of s in which no session has room.
func (q *Sessions) markBusy(s *mqttsession.Session) {
	for group, room := range s.Groups() {
		for _, sub := range q.members[group] {
			sub.SetBusy(!room)
		}
	}
}

// onPublish handles a publication that sessions subscribe to.
func (q *Sessions) onPublish(m *broker.Msg) {
	groups, plain := m.Groups()
	subject, qos := m.Subject, mqttsession.QoS(m.Header)
	if qos == 0 && len(groups) == 0 || mqttsession.Wrapped(m.Header) { // a consumer of the queue must not feed it
		return
	}
	part, store := m.JoinInternal(api.MQTTQueue)
	header, data := broker.WithoutRequester(m.Header), m.Data
	if part == nil { // a session's own messages have a confirmation, so a stream or a responder has copied the header
		header = mqttsession.WithoutOrigin(header)
	}
	if store && part == nil && qos > 0 { // it has come over a link, or its publisher does not wait for another reason
		part = broker.NewPart(broker.Producer{}, q.countRefusal)
	}
	if !store || !q.acc.Enabled() {
		part.Fail(broker.RetryLater, api.ErrNotEnabledForAccount.Description) // part is nil unless the queue is to store the message
		return
	}
	e := mqttsession.Envelope{QoS: qos, Millis: q.millis(0), Reply: string(m.ShownReply()), Groups: groups, GroupsOnly: !plain && len(groups) > 0}
	e.Screened, e.Origin = q.screened.Load(), mqttsession.LocalOrigin(header, q.r.UID)
	at := m.Position()
	e.Position = mqttsession.Position{Stream: at.Stream, Seq: at.Seq, Mixed: at.Mixed}
	if len(groups) > 0 && qos > 0 && wasReturned(m.Header) {
		q.passing.returnedAt.Store(q.now())
	}
	if mayHoldLocks(m) {
		subject, header, data, e.Groups = slices.Clone(subject), slices.Clone(header), slices.Clone(data), slices.Clone(groups)
		q.env.Async.Add(msgSize(m), func() {
			q.take(part, &e, subject, header, data, nil)
			q.env.Order.Kick()
		})
		return
	}
	q.take(part, &e, subject, header, data, m)
}

// millis returns the time on the age clock at which a message of that age was published.
func (q *Sessions) millis(age time.Duration) uint64 {
	return uint64(max((time.Duration(q.now()) - age).Milliseconds(), 0))
}

// take stores a message, or passes it on if it has QoS 0. from is the message during its handler, and otherwise nil.
// The caller holds no lock.
func (q *Sessions) take(part *broker.Part, e *mqttsession.Envelope, subject, header, data []byte, from *broker.Msg) {
	if e.QoS == 0 {
		q.share(e.Groups, mqttsession.Message{Subject: string(subject), Reply: e.Reply, Header: slices.Clone(header), Data: slices.Clone(data)}, from)
		part.Stored()
		return
	}
	header = e.Wrap(make([]byte, 0, len(header)+64), header)
	q.intake.reclaimCopies(len(subject) + len(header) + len(data))
	if q.env.Space.Full.Load() {
		sweep := command.SessionSweep{Free: uint64(len(subject) + len(header) + len(data))}
		_ = q.order.ProposeLazy(q.r.Group, nil, sweep.AppendTo(nil)) // if this fails, so does the message
	}
	q.intake.Store(part, subject, header, data)
}

// PushRetained implements [mqttsession.Conn].
func (c *sessionConn) PushRetained(filter string, page []mqttsession.Retained) error {
	q := c.q
	q.r.Lock()
	_, err := c.session()
	q.r.Unlock()
	if err != nil {
		return err
	}
	for i := range page[:min(len(page), mqttsession.MaxPush)] {
		r := &page[i]
		if c.isQueued(filter, r) {
			continue
		}
		e := mqttsession.Envelope{QoS: r.QoS, Millis: q.millis(r.Waited), Reply: r.Reply, Epoch: c.epoch, Place: r.Place, Filter: filter}
		record := command.Publish{Time: q.env.Clock.Now().UnixNano(), Subject: r.Subject, Header: e.Wrap(nil, r.Header), Data: r.Data}
		if refused := q.intake.admit(); refused != nil {
			return unavailable(refused)
		}
		switch err := q.order.Propose(q.r.Group, nil, record.AppendTo(nil)); {
		case err == nil:
		case errors.Is(logRefusal(err), api.ErrInsufficientResources):
			return mqttsession.ErrNoRoom
		default:
			return unavailable(err)
		}
	}
	result := make(chan error, 1)
	c.Update(&mqttsession.Update{}, func(err error) { result <- err })
	return q.await(result)
}

// maxLookBack limits the messages of one subject that isQueued reads.
const maxLookBack = 256

// isQueued reports whether a retained value waits for the subscription as a live message.
func (c *sessionConn) isQueued(filter string, r *mqttsession.Retained) bool {
	q := c.q
	q.r.Lock()
	defer q.r.Unlock()
	s, err := c.session()
	if err != nil || !s.Waits(filter, 0) {
		return false
	}
	var last uint64
	for range maxLookBack {
		msg, err := q.r.Store.LoadLast(r.Subject, last)
		if err != nil { // the copy is then sent
			return false
		}
		e, _ := mqttsession.ReadEnvelope(msg.Header)
		retain, _ := wire.HeaderValue(msg.Header, mqttheader.Retain)
		if string(retain) == "1" && e.QoS >= r.QoS && bytes.Equal(msg.Data, r.Data) && s.Waits(filter, msg.Seq) {
			return true
		}
		last = msg.Seq - 1
		if last == 0 {
			break
		}
	}
	return false
}

// sweep proposes the next piece of a long removal. The caller holds the lock.
func (q *Sessions) sweep() {
	if !q.sweeping && q.m.Sweeping() {
		q.sweeping = q.order.ProposeLazy(q.r.Group, nil, new(command.SessionSweep).AppendTo(nil)) == nil
		q.kick()
	}
}
