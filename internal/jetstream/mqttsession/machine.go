// Package mqttsession is the state machine of an account's MQTT sessions. It lives in the stream that
// queues their messages, so subscriptions, messages and acknowledgements have one order. It is
// deterministic: it reads no clock and uses no connection. README.md explains the design.
package mqttsession

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/guard"
	"petiole/storage"
)

// Observer is notified of a machine's changes. It must not change the machine.
type Observer interface {
	// Ready reports that a connected session has new packets in flight, or a message that waits for
	// its window.
	Ready(s *Session)
	// Closed reports that a session without a connection has changed, and continues.
	Closed(s *Session)
	// Subscribed reports that a subscription which needs the queue was added (1) or removed (-1).
	Subscribed(sub *Subscription, delta int)
	// Connected reports that a shared subscription of a connected session was added (1) or removed (-1), or
	// that its session has connected or left.
	Connected(sub *Subscription, delta int)
	// Dropped reports that a limit has dropped a message for which a session waited.
	Dropped(d Drop)
	// Waiting reports that a shared subscription has messages which no session takes now.
	Waiting(group string)
	// Abandoned reports the messages of a shared subscription whose last session has left. Some may be gone already.
	Abandoned(group string, seqs []uint64)
}

// Drop describes a message that a limit has dropped.
type Drop struct {
	Seq    uint64 // the message is still stored during the call, unless this is 0
	Filter string // of the subscription that has lost the message; may be empty
	Full   bool   // the whole queue was full, and not only the subscription's backlog
	// Removed says that no limit was the cause, but a purge or damage.
	Removed bool
	// Group is set if no limit was the cause, but the end of a member that had the message in flight at QoS 2.
	Group string
}

// Env is what a machine needs from its stream.
type Env struct {
	Store storage.Store
	// Remove removes a stored message. A missing one is no error.
	Remove func(seq uint64) error
	// Batch is the most messages that one record removes.
	Batch int
	// MaxQueued returns [Limits.MaxQueued]. Its result must depend only on the log.
	MaxQueued func() int
	// MaxBytes returns [Limits.MaxStore], or 0 while the stream itself removes its oldest messages at that
	// limit. Its result must depend only on the log.
	MaxBytes func() uint64
	// Screens reports whether [Update.Permits], [Envelope.Origin] and the passed messages of a sweep apply, whether
	// expired messages give way, and whether a subscription carries messages over to QoS 0. Its result must depend only on the log.
	Screens func() bool
}

// Machine holds the sessions of one queue. It is not safe for concurrent use.
type Machine struct {
	env Env
	obs Observer // may be nil

	epoch      uint64 // the highest epoch so far
	sessions   map[string]*Session
	byEpoch    map[uint64]*Session
	persistent int
	backlogs   map[string]*backlog
	screened   int                       // the backlogs that have an access
	index      subject.Filters[*backlog] // the backlogs that are not shared
	matched    []*backlog

	messages

	// Tests lower these limits.
	maxTaken   int // the most flights after takeAll
	minEntries int // see overgrown

	dirty       map[string]struct{} // client IDs
	dirtyFloors map[string]struct{} // keys of backlogs
	dirtyEpoch  bool
}

// Observe sets the observer, and reports the existing subscriptions to it.
func (m *Machine) Observe(o Observer) {
	m.obs = o
	if o == nil {
		return
	}
	for _, s := range m.sessions {
		for _, sub := range s.subs {
			m.announce(sub, 1)
		}
	}
	for _, b := range m.backlogs {
		m.reportWaiting(b)
	}
}

func (m *Machine) announce(sub *subscription, delta int) {
	if m.obs != nil && backlogKey(&sub.Subscription) != "" {
		m.obs.Subscribed(&sub.Subscription, delta)
		if sub.Group != "" && sub.session.Connected {
			m.obs.Connected(&sub.Subscription, delta)
		}
	}
}

func (m *Machine) setConnected(s *Session, connected bool) {
	delta := int(bit(connected)) - int(bit(s.Connected))
	s.setConnected(connected)
	if m.obs == nil || delta == 0 {
		return
	}
	for _, sub := range s.shared {
		m.obs.Connected(&sub.Subscription, delta)
	}
}

// Epoch returns the highest epoch that any connection has had.
func (m *Machine) Epoch() uint64 { return m.epoch }

// Get returns a client's session, or nil.
func (m *Machine) Get(clientID string) *Session { return m.sessions[clientID] }

// All returns the sessions in no particular order.
func (m *Machine) All() iter.Seq[*Session] { return maps.Values(m.sessions) }

// Persistent returns the number of persistent sessions.
func (m *Machine) Persistent() int { return m.persistent }

// Apply applies a session command. stale reports that it came from a connection which has lost its
// session, and so had no effect. An error is fatal.
func (m *Machine) Apply(record []byte) (stale bool, err error) {
	m.reconcile(0, false)
	switch kind := command.KindOf(record); kind {
	case command.KindSessionConnect:
		var c command.SessionConnect
		if err = c.Decode(record); err == nil {
			stale = !m.connect(&c)
		}
	case command.KindSessionUpdate:
		var c command.SessionUpdate
		if err = c.Decode(record); err == nil {
			stale = !m.update(&c)
		}
	case command.KindSessionClose:
		var c command.SessionClose
		if err = c.Decode(record); err == nil {
			stale = !m.close(&c)
		}
	case command.KindSessionSweep:
		var c command.SessionSweep
		if err = c.Decode(record); err == nil {
			m.removePassed(c.Group, c.Passed)
			err = m.free(c.Free)
		}
	default:
		err = command.Unknown(kind, "a session's")
	}
	if err != nil {
		return false, err
	}
	return stale, m.collect()
}

// Changed must be called after each other command of the stream. stored is the sequence of the
// message that the command stored, or 0. An error is fatal.
func (m *Machine) Changed(stored uint64) error {
	m.reconcile(stored, stored != 0)
	if stored == 0 {
		return m.collect()
	}
	switch msg, err := m.env.Store.Load(stored); {
	case errors.Is(err, storage.ErrNotFound): // it is larger than the whole queue
		m.dropped(Drop{Full: true})
	case err != nil:
		return fmt.Errorf("reading the new message %d: %w", stored, err)
	default:
		m.refs[stored] = ref{n: 1, size: uint32(msg.Size())}
		if err := m.enqueue(&msg); err != nil {
			return err
		}
		m.release(stored)
	}
	return m.collect()
}

func (m *Machine) dropped(d Drop) {
	if m.obs != nil {
		m.obs.Dropped(d)
	}
}

func (m *Machine) connect(c *command.SessionConnect) bool {
	if c.Epoch <= m.epoch {
		return false
	}
	m.epoch, m.dirtyEpoch = c.Epoch, true
	s := m.sessions[c.ClientID]
	if s != nil && (c.Clean || s.WillOnly || c.WillOnly) {
		m.end(s)
		s = nil
	}
	if s == nil {
		s = &Session{ClientID: c.ClientID, WillOnly: c.WillOnly}
		m.add(s)
	}
	delete(m.byEpoch, s.Epoch)
	s.Owner, s.Epoch, s.Expiry, s.Will, s.ClosedAt = c.Owner, c.Epoch, c.Expiry, c.Will, 0
	s.Grant = Grant{}
	s.window = min(int(c.Window), maxInFlight-MaxPush)
	m.byEpoch[s.Epoch] = s
	m.touch(s)
	m.setConnected(s, true)
	m.fill(s)
	return true
}

func (m *Machine) add(s *Session) {
	m.sessions[s.ClientID] = s
	if !s.WillOnly {
		m.persistent++
	}
}

func (m *Machine) touch(s *Session) { m.dirty[s.ClientID] = struct{}{} }

func (m *Machine) close(c *command.SessionClose) bool {
	s := m.byEpoch[c.Epoch]
	switch {
	case s == nil:
		return false
	case c.Expiry == 0 && (c.DropWill || s.Will == nil):
		m.end(s)
		return true
	case c.DropWill:
		s.Will = nil
	}
	s.Expiry, s.ClosedAt = c.Expiry, c.At
	m.setConnected(s, false)
	m.rejoin(s)
	for _, filter := range slices.Sorted(maps.Keys(s.subs)) {
		if sub := s.subs[filter]; sub.Group != "" && sub.Access.Equal(guard.NoAccess) {
			m.recall(s, filter)
		}
	}
	m.touch(s)
	if m.obs != nil {
		m.obs.Closed(s)
	}
	return true
}

func (m *Machine) end(s *Session) {
	for _, sub := range s.subs {
		m.leave(sub)
	}
	var returned []*backlog
	abandoned := map[string][]uint64{}
	for i := range s.flights {
		f := &s.flights[i]
		if f.qos == 1 { // the standard forbids this at QoS 2, because the client may have the message
			if f.loan != nil && m.backlogs[groupKey(f.loan.group)] == nil {
				abandoned[f.loan.group] = append(abandoned[f.loan.group], f.seq)
			}
			returned = m.giveBack(f, returned)
		} else if f.qos == 2 && f.loan != nil {
			m.dropped(Drop{Seq: f.seq, Group: f.loan.group})
		}
		m.release(f.seq)
	}
	for group, seqs := range abandoned {
		m.abandon(group, seqs...)
	}
	m.shareAll(returned)
	if !s.WillOnly {
		m.persistent--
	}
	delete(m.sessions, s.ClientID)
	delete(m.byEpoch, s.Epoch)
	m.touch(s)
}

func (m *Machine) update(c *command.SessionUpdate) bool {
	s := m.byEpoch[c.Epoch]
	if (len(c.Permits) > 0 || c.Yield) && !m.env.Screens() {
		c.Permits, c.Yield = nil, false
	}
	if s == nil {
		return false
	}
	if !s.Connected {
		m.permit(s, c.Permits)
		return false
	}
	if c.Grant != (Grant{}) && m.env.Screens() {
		s.Grant = c.Grant
	}
	var returned []*backlog
	for _, packet := range c.Declined {
		if i := s.flightOf(packet); i >= 0 && s.flights[i].loan != nil {
			f := &s.flights[i]
			f.loan.declined = append(f.loan.declined, s.Epoch)
			returned = m.giveBack(f, returned)
		}
	}
	for _, packet := range c.Received {
		if i := s.flightOf(packet); i >= 0 && s.flights[i].qos == 2 {
			m.release(s.flights[i].seq)
			s.flights[i].seq, s.flights[i].loan = 0, nil
		}
	}
	for _, packet := range c.Completed {
		if i := s.flightOf(packet); i >= 0 {
			m.release(s.flights[i].seq)
			s.flights = removeAt(s.flights, i)
		}
	}
	for _, packet := range c.Released {
		s.forget(packet)
	}
	for _, in := range c.Opened {
		s.forget(in.Packet)
		s.open = append(s.open, in)
	}
	for _, filter := range c.Unsubscribed {
		if sub := s.subs[filter]; sub != nil {
			m.leave(sub)
		}
	}
	if len(c.Subscribed) > 0 {
		m.subscribeAll(s, c)
	}
	m.permit(s, c.Permits)
	for _, filter := range c.RetainedSent {
		if sub := s.subs[filter]; sub != nil {
			s.count(sub, -1)
			sub.Retained, sub.Place, sub.LiveFrom = false, 0, 0
			s.count(sub, 1)
		}
	}
	if c.Yield {
		s.window = 0
		m.recall(s, "")
	}
	m.touch(s)
	m.fill(s)
	m.shareAll(returned)
	return true
}

// subscribe adds or replaces a subscription. A replacement keeps the messages that wait for the old
// one, and is offered those again that the connection has declined.
func (m *Machine) subscribe(s *Session, c *Subscription) {
	sub := s.subs[c.Filter]
	if sub != nil && sub.backlog != nil && backlogKey(&sub.Subscription) == backlogKey(c) {
		if c.Group == "" && (!sub.Access.Equal(c.Access) || sub.noEcho && !c.NoLocal) {
			m.move(sub, c, sub.noEcho && c.NoLocal)
			return
		}
		if !sub.Access.Equal(c.Access) {
			m.keepAccess(sub)
		}
		old := *sub
		s.count(sub, -1)
		sub.Subscription = *c
		s.count(sub, 1)
		m.announce(sub, 1) // before the removal, so that the interest has no gap
		m.announce(&old, -1)
		m.reconsider(sub)
		return
	}
	if sub != nil {
		rest := m.takeAll(sub)
		if len(rest) > 0 && m.env.Screens() {
			m.move(sub, c, sub.noEcho && c.NoLocal)
			return
		}
		for _, e := range rest {
			if !s.awaits(e.seq, sub) {
				m.dropped(Drop{Seq: e.seq, Filter: sub.Filter})
			}
		}
	}
	next := &subscription{Subscription: *c, session: s, next: m.env.Store.State().Last + 1}
	if m.join(next) && next.Group != "" {
		m.setFloor(next.backlog, next.next)
	}
	if b := next.backlog; b != nil && b.group == "" {
		b.caughtUp++
	}
	if sub != nil {
		m.leave(sub)
	}
	s.insert(next)
}

// removeAt removes an element. That is cheap for the first one, which is the usual case.
func removeAt[T any](list []T, i int) []T {
	switch {
	case len(list) == 1:
		return nil
	case i == 0:
		return list[1:]
	}
	return slices.Delete(list, i, i+1)
}
