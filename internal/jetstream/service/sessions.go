package service

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// Sessions serves the MQTT sessions of an account. Only the service of the account's queue has one.
//
//	sessions_connect.go   decides CONNECT
//	sessions_conn.go      serves one connection
//	sessions_timers.go    starts what is due: wills, and the ends of sessions
//	sessions_queue.go     stores the messages that sessions subscribe to
//	sessions_direct.go    gives shared messages at QoS 0 to connected sessions
//	sessions_feed.go      passes shared messages to members without a persistent session
//	sessions_access.go    applies the configuration's permissions to stored subscriptions
//	sessions_drops.go     counts and reports the messages that limits drop
//	sessions_wills.go     publishes wills
type Sessions struct {
	*term
	intake *Intake
	ended  chan struct{} // closed with the service
	began  time.Time
	start  sessionsStart

	screened atomic.Bool // see mqttsession.Envelope

	// Guarded by the lock.
	m        *mqttsession.Machine
	conns    map[string]*sessionConn  // by client ID; also those without a stored session
	claims   map[string]chan struct{} // see claim
	timers   map[string]*time.Timer   // see schedule
	epoch    uint64                   // the highest epoch proposed
	creating int                      // new sessions that are proposed, but not applied
	sweeping bool                     // a sweep is proposed
	review   *time.Timer              // see reviewAccess
	grants   map[string]*time.Timer   // see watchGrant

	takeovers mqttsession.Takeovers

	handlers *broker.HandlerSet
	withdraw func() // tells confirmations that the handlers no longer have all subscriptions
	interest map[interestKey]*interest
	members  map[string][]*broker.Subscription // the interest of connected sessions, by group
	turn     uint64                            // counts the QoS 0 messages of shared subscriptions
	drops    drops
	passing  passing
}

// startSessions returns nil unless the stream is a queue. The caller holds the lock.
func startSessions(t *term, in *Intake) *Sessions {
	if t.r.Sessions == nil {
		return nil
	}
	q := &Sessions{
		term: t, intake: in, ended: make(chan struct{}), began: time.Now(), m: t.r.Sessions, epoch: t.r.Sessions.Epoch(),
		conns: map[string]*sessionConn{}, claims: map[string]chan struct{}{}, timers: map[string]*time.Timer{},
		interest: map[interestKey]*interest{}, members: map[string][]*broker.Subscription{}, grants: map[string]*time.Timer{},
	}
	q.handlers = t.acc.NewHandlerSet(q.onPublish)
	q.passing.init()
	q.noteStart()
	q.closeOrphans() // before any message, which would go in flight to a connection that is gone
	q.reviewAccess()
	q.m.Observe(q)
	q.withdraw = q.handlers.ServeQueue(api.MQTTQueue, t.env.Leading)
	q.sweep()
	return q
}

// close ends all connections. The caller holds the lock.
func (q *Sessions) close() {
	select {
	case <-q.ended:
		return
	default:
	}
	q.withdraw()
	q.start.close()
	q.m.Observe(nil)
	for _, in := range q.interest {
		in.sub.Close()
	}
	for _, c := range q.conns {
		c.end(mqttsession.ErrUnavailable)
	}
	for _, t := range q.timers {
		t.Stop()
	}
	for _, t := range q.grants {
		t.Stop()
	}
	if q.review != nil {
		q.review.Stop()
	}
	q.stopFeeds()
	q.drops.stop()
	close(q.ended)
}

// now returns the time on the age clock.
func (q *Sessions) now() int64 { return q.env.Clock.Aged(q.env.Clock.Now()) }

// submit proposes a record without blocking. The caller holds the lock, which orders the records.
// It calls await on the result after it has released the lock.
func (q *Sessions) submit(record []byte) <-chan error {
	result := make(chan error, 1)
	if err := q.submitThen(record, func(err error) { result <- err }); err != nil {
		result <- err
	}
	return result
}

// submitThen is submit with a callback, which is called only if submitThen returns nil.
func (q *Sessions) submitThen(record []byte, done func(error)) error {
	if q.closed {
		return mqttsession.ErrUnavailable
	}
	call := &proposal.Call{Done: func(res proposal.Result) {
		if err := proposal.Err(res, res.Unknown); err != nil {
			done(unavailable(err))
		} else {
			done(res.Err)
		}
	}}
	if err := q.order.ProposeLazy(q.r.Group, call, record); err != nil {
		return unavailable(err)
	}
	q.kick()
	return nil
}

// kick starts a commit while the caller holds the lock. A replicated log would run Raft and write to
// other nodes on the caller's goroutine, so it gets another one.
func (q *Sessions) kick() {
	if q.r.Replicated {
		q.env.Life.Go(q.env.Order.Kick)
	} else {
		q.env.Order.Kick()
	}
}

func (q *Sessions) await(result <-chan error) error {
	select {
	case err := <-result:
		return err
	case <-q.ended:
		return mqttsession.ErrUnavailable
	case <-q.env.Life.Broken():
		return unavailable(storage.ErrFailed)
	}
}

func unavailable(cause error) error {
	if errors.Is(cause, mqttsession.ErrUnavailable) {
		return cause
	}
	return fmt.Errorf("%w: %w", mqttsession.ErrUnavailable, cause)
}

// List describes the persistent sessions, sorted by client ID.
func (q *Sessions) List() []mqttsession.Info {
	q.r.Lock()
	var list []mqttsession.Info
	now := q.now()
	for s := range q.m.All() {
		if s.WillOnly {
			continue
		}
		info := q.m.Info(s)
		if end, ok := q.sessionEnd(s); ok {
			info.ExpiresIn = time.Duration(max(end-now, 1))
		}
		list = append(list, info)
	}
	q.r.Unlock()
	slices.SortFunc(list, func(a, b mqttsession.Info) int { return strings.Compare(a.ClientID, b.ClientID) })
	return list
}

// Bridges is [mqttsession.Machine.Bridges].
func (q *Sessions) Bridges() []mqttsession.Bridge {
	q.r.Lock()
	defer q.r.Unlock()
	return q.m.Bridges()
}

// BridgeBacklogs is [mqttsession.Machine.BridgeBacklogs].
func (q *Sessions) BridgeBacklogs() map[string][]uint64 {
	q.r.Lock()
	defer q.r.Unlock()
	return q.m.BridgeBacklogs()
}

// Stats returns the queue's totals.
func (q *Sessions) Stats() mqttsession.Stats {
	q.r.Lock()
	defer q.r.Unlock()
	st := q.r.Store.State()
	return mqttsession.Stats{Sessions: q.m.Persistent(), Messages: st.Msgs, Bytes: st.Bytes, Dropped: q.drops.total}
}

// AwaitsClient reports whether a session without a connection has a message. It scans all sessions.
func (q *Sessions) AwaitsClient() bool {
	q.r.Lock()
	defer q.r.Unlock()
	return q.r.Store.State().Msgs > 0 && q.m.AwaitsClient()
}
