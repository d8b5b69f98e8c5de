package service

import (
	"cmp"
	"errors"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
)

const (
	// registerWithin is how long a new leader waits for other nodes to register their connections,
	// before it counts them as lost.
	registerWithin = 15 * time.Second
	// sessionRetry is the pause after a record that ends a will or a session has failed.
	sessionRetry = time.Second
)

// sessionEnd returns when a session ends, on the age clock. It reports false if no end is set.
func (q *Sessions) sessionEnd(s *mqttsession.Session) (int64, bool) {
	expiry := s.Expiry
	if expiry == mqttsession.Imposed {
		expiry = cmp.Or(q.options().ImposedExpiry, mqttsession.Never)
	}
	return s.ClosedAt + int64(expiry)*int64(time.Second), !s.Connected && expiry != mqttsession.Never
}

// countExpired counts the messages of an expired session as losses, unless its client has chosen the expiry. Older
// versions stored the imposed interval itself. The caller holds the lock.
func (q *Sessions) countExpired(s *mqttsession.Session) {
	if s.Expiry == mqttsession.Imposed || s.Expiry != 0 && s.Expiry == q.options().ImposedExpiry {
		q.discardAll(s.Owed(), "consumer_inactive_threshold has ended its session")
	}
}

// willDue returns when the will of a session without a connection is due, on the age clock.
func willDue(s *mqttsession.Session) int64 {
	return s.ClosedAt + int64(min(s.Will.Delay, s.Expiry))*int64(time.Second)
}

// closeOrphans records that the connections of an earlier service are lost. The caller holds the lock.
func (q *Sessions) closeOrphans() {
	for s := range q.m.All() {
		if s.Connected && s.Expiry == 0 {
			q.drops.orphaned += q.countValid(s.Unsent())
		}
		if !s.Connected || q.order.ProposeLazy(q.r.Group, nil, q.lost(s).AppendTo(nil)) != nil {
			q.schedule(s.ClientID, 0)
		}
	}
	q.countOrphaned()
	q.kick()
}

// lost returns the record for a session whose connection has vanished.
func (q *Sessions) lost(s *mqttsession.Session) *command.SessionClose {
	c := &command.SessionClose{Epoch: s.Epoch, At: q.now(), Expiry: s.Expiry}
	if s.WillOnly && q.r.Replicated {
		c.At += int64(registerWithin)
	}
	return c
}

// Closed implements [mqttsession.Observer].
func (q *Sessions) Closed(s *mqttsession.Session) {
	q.watchGrant(s, 0)               // reviews have skipped the session while it was connected
	if q.claims[s.ClientID] == nil { // the holder of a claim schedules when it is done
		q.schedule(s.ClientID, 0)
	}
}

// Wake applies new options, and starts the timers that waited for the engine to serve MQTT.
func (q *Sessions) Wake() {
	q.awaitReview()
	q.findRetainedStart()
	q.r.Lock()
	defer q.r.Unlock()
	q.countOrphaned()
	for s := range q.m.All() {
		q.schedule(s.ClientID, 0)
	}
}

// schedule sets or stops the timer for a client ID's will and session. The timer waits for at least
// the given pause. The caller holds the lock.
func (q *Sessions) schedule(id string, pause time.Duration) {
	if t := q.timers[id]; t != nil {
		t.Stop()
		delete(q.timers, id)
	}
	s := q.m.Get(id)
	if s == nil || q.closed || q.conns[id] != nil || q.env.MQTT.Load() == nil {
		return
	}
	at, ok := q.sessionEnd(s)
	switch {
	case s.Connected: // the record of the close has failed
		at, pause = 0, sessionRetry
	case s.Will != nil && q.start.superseded(s.Epoch):
		at = 0
	case s.Will != nil:
		at = willDue(s)
	case !ok:
		return
	}
	q.timers[id] = time.AfterFunc(max(time.Duration(at-q.now()), pause), func() { q.env.Life.Go(func() { q.settle(id) }) })
}

// settle does what is due for a session without a connection.
func (q *Sessions) settle(id string) {
	if hold := q.options().HoldWills; hold != nil && !q.willSuperseded(id) { // before the claim, for which the client's CONNECT would wait
		select {
		case <-hold:
		case <-q.ended:
			return
		case <-q.env.Life.Done():
			return
		}
	}
	release, err := q.claim(q.env.Life.Context(), id)
	if err != nil {
		return
	}
	defer release()
	record, will := q.due(id)
	if record == nil {
		return
	}
	if will != nil {
		q.publishWill(will, record.Epoch)
	}
	for errors.Is(q.closeSession(record), mqttsession.ErrUnavailable) && q.pause() { // keep the claim, or the will would be published again
	}
}

// pause waits before another attempt. It reports false if the service has ended.
func (q *Sessions) pause() bool {
	t := time.NewTimer(sessionRetry)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-q.ended:
	case <-q.env.Life.Done():
	}
	return false
}

// due returns the record that is due for a session, or nil, and the will to publish before it.
func (q *Sessions) due(id string) (*command.SessionClose, *mqttsession.Will) {
	q.r.Lock()
	defer q.r.Unlock()
	s := q.m.Get(id)
	if s == nil || q.conns[id] != nil {
		return nil, nil
	}
	switch end, ends := q.sessionEnd(s); {
	case s.Connected:
		return q.lost(s), nil
	case ends && end <= q.now():
		q.countExpired(s)
		return &command.SessionClose{Epoch: s.Epoch, DropWill: true}, s.Will
	case s.Will != nil && (willDue(s) <= q.now() || q.start.superseded(s.Epoch)):
		return &command.SessionClose{Epoch: s.Epoch, At: s.ClosedAt, Expiry: s.Expiry, DropWill: true}, s.Will
	}
	return nil, nil
}
