package service

import (
	"context"
	"errors"
	"strings"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/storage"
)

// The limits of one fetch, which holds the stream's lock.
const (
	fetchMessages = 256
	fetchBytes    = 1 << 20
)

// sessionConn implements [mqttsession.Conn].
type sessionConn struct {
	q          *Sessions
	client     mqttsession.Client
	id, owner  string
	address    string
	will       *mqttsession.Will
	persistent bool

	// Guarded by the stream's lock.
	epoch   uint64      // 0 while nothing is stored
	failure error       // why the client was told to close
	timer   *time.Timer // stores the will of a session that is not persistent
	resends uint64      // the last flight that an earlier connection may have sent
	fetched uint64      // the last flight that Fetch has returned
	waits   bool        // the client waits for Ready
	lazy    bool        // an update may be waiting for the next commit
	direct  direct      // QoS 0 messages of shared subscriptions
	taken   uint64      // see deservesPause
	takenAt time.Time
}

// fail tells the client to close. The caller holds the lock.
func (c *sessionConn) fail(cause error) {
	if c.failure == nil {
		c.failure = cause
		c.client.Ended(cause)
	}
}

// end is fail for a connection whose will and session the caller takes care of.
func (c *sessionConn) end(cause error) {
	c.fail(cause)
	c.unregister()
}

func (c *sessionConn) unregister() {
	delete(c.q.conns, c.id)
	if c.timer != nil {
		c.timer.Stop()
	}
}

// session returns the connection's session, unless the connection has failed. The caller holds the
// lock.
func (c *sessionConn) session() (*mqttsession.Session, error) {
	if c.failure != nil {
		return nil, c.failure
	}
	if s := c.q.m.Get(c.id); s != nil && s.Epoch == c.epoch && c.persistent {
		return s, nil
	}
	return nil, mqttsession.ErrNotFound
}

func (c *sessionConn) storeWill() {
	q := c.q
	if q.env.Space.Exhausted.Load() {
		q.intake.reclaimCopies(0)
	}
	q.r.Lock()
	defer q.r.Unlock()
	if q.conns[c.id] != c {
		return
	}
	record := command.SessionConnect{ClientID: c.id, Owner: c.owner, Epoch: q.nextEpoch(), WillOnly: true, Will: c.will}
	if q.env.Space.Exhausted.Load() || q.order.ProposeLazy(q.r.Group, nil, record.AppendTo(nil)) != nil {
		c.timer.Reset(storeWillAfter)
		return
	}
	c.epoch = record.Epoch
}

// Update implements [mqttsession.Conn].
func (c *sessionConn) Update(u *mqttsession.Update, done func(error)) {
	q := c.q
	q.r.Lock()
	defer q.r.Unlock()
	s, err := c.session()
	if err == nil {
		u.Epoch = c.epoch
		err = c.propose(s, u.AppendTo(nil), done)
	}
	if err != nil {
		c.fail(err)
		if done != nil {
			done(err)
		}
	}
}

func (c *sessionConn) propose(s *mqttsession.Session, record []byte, done func(error)) error {
	q := c.q
	if done != nil {
		return q.submitThen(record, done)
	}
	if err := q.order.ProposeLazy(q.r.Group, nil, record); err != nil {
		return unavailable(err)
	}
	c.lazy = true
	c.hurry(s)
	return nil
}

// hurry commits the client's acknowledgements at once if messages wait for its window.
func (c *sessionConn) hurry(s *mqttsession.Session) {
	if c.lazy && s.Blocked() {
		c.lazy = false
		c.q.kick()
	}
}

// Ready implements [mqttsession.Observer].
func (q *Sessions) Ready(s *mqttsession.Session) {
	q.markBusy(s)
	if c := q.conns[s.ClientID]; c != nil && c.epoch == s.Epoch {
		c.hurry(s)
		if s.LastFlight() > c.fetched {
			c.wake()
		}
	}
}

func (c *sessionConn) wake() {
	if c.waits {
		c.waits = false
		c.client.Ready()
	}
}

// Fetch implements [mqttsession.Conn].
func (c *sessionConn) Fetch(n int) ([]mqttsession.Delivery, error) {
	c.q.r.Lock()
	defer c.q.r.Unlock()
	s, err := c.session()
	if err != nil {
		return nil, err
	}
	flights := c.untilHeld(s.Flights(c.fetched, min(max(n, 0), fetchMessages)))
	list, err := c.load(s, flights)
	if err != nil {
		return nil, err
	}
	if len(list) > 0 {
		c.fetched = flights[len(list)-1].Number
		list[len(list)-1].Last = len(s.Flights(c.fetched, 1)) == 0 && !s.Blocked()
	}
	list = c.direct.fetch(list)
	c.waits = len(list) == 0
	return list, nil
}

// Refetch implements [mqttsession.Conn].
func (c *sessionConn) Refetch(packets []uint16) ([]mqttsession.Delivery, error) {
	c.q.r.Lock()
	defer c.q.r.Unlock()
	s, err := c.session()
	if err != nil {
		return nil, err
	}
	var flights []mqttsession.Flight
	for _, packet := range packets[:min(len(packets), fetchMessages)] {
		if f, ok := s.Flight(packet); ok && f.Number <= c.fetched {
			flights = append(flights, f)
		}
	}
	list, err := c.load(s, flights)
	for i := range list {
		list[i].Dup = true
	}
	return list, err
}

// load reads the messages of the first flights, up to fetchBytes.
func (c *sessionConn) load(s *mqttsession.Session, flights []mqttsession.Flight) ([]mqttsession.Delivery, error) {
	q, size := c.q, 0
	list, now := make([]mqttsession.Delivery, 0, len(flights)), q.now()
	for _, f := range flights {
		d := mqttsession.Delivery{Step: mqttsession.StepRelease, Packet: f.Packet, QoS: f.QoS, Dup: f.Number <= c.resends, Retained: f.Retained}
		if f.Seq != 0 {
			msg, err := storage.Message{}, storage.ErrNotFound
			if f.Seq != mqttsession.DroppedSeq {
				msg, err = q.r.Store.Load(f.Seq)
			}
			_, damaged := storage.Damaged(err)
			switch {
			case errors.Is(err, storage.ErrNotFound), damaged && !q.r.Replicated, d.Dup && d.QoS == 0:
				d.Step = mqttsession.StepSkip
			case err != nil:
				return nil, unavailable(err)
			default:
				e, _ := mqttsession.ReadEnvelope(msg.Header)
				d.Message = mqttsession.Message{Subject: msg.Subject, Reply: e.Reply, Header: mqttsession.WithoutForeignOrigin(mqttsession.Unwrap(msg.Header), q.r.UID), Data: msg.Data}
				d.Step, d.Waited, d.Screened = mqttsession.StepPublish, waited(&e, now), e.Screened
				if strings.HasPrefix(e.Reply, "$JS.ACK.") { // older versions queued the deliveries of consumers
					d.Step = mqttsession.StepSkip
				}
				s.Mark(&d, f.Via)
				if !f.Retained {
					d.Share = f.Via
				}
				if f.Via == "" {
					d.Position = e.Position
				}
				if d.Step == mqttsession.StepPublish && s.WasDenied(d.Share, f.Seq, msg.Subject) {
					d.Step = mqttsession.StepDecline
				}
			}
		}
		list = append(list, d)
		size += len(d.Header) + len(d.Data)
		if size >= fetchBytes {
			break
		}
	}
	return list, nil
}

// waited returns how long a message has been queued at the time now, on the age clock.
func waited(e *mqttsession.Envelope, now int64) time.Duration {
	return max(time.Duration(now)-time.Duration(e.Millis)*time.Millisecond, 0).Truncate(time.Millisecond)
}

// Close implements [mqttsession.Conn].
func (c *sessionConn) Close(how mqttsession.Close) {
	q := c.q
	release, err := q.claim(context.Background(), c.id)
	if err != nil {
		return
	}
	defer release()
	if c.persistent { // a restart continues the age clock from the latest reading in the log
		q.intake.ages.logClocks(q.env.Clock.Now(), false)
	}
	q.r.Lock()
	if q.conns[c.id] != c {
		q.r.Unlock()
		return
	}
	if s := q.m.Get(c.id); s != nil && c.persistent && how.Expelled && how.Expiry == 0 {
		q.discardAll(s.Unsent(), expelledReason)
	}
	c.unregister()
	c.failure = mqttsession.ErrNotFound
	record := &command.SessionClose{Epoch: c.epoch, At: q.now(), DropWill: how.DropWill}
	if c.persistent {
		record.Expiry = how.Expiry
	}
	q.r.Unlock()
	due := c.will != nil && !how.DropWill && (c.will.Delay == 0 || record.Expiry == 0)
	if record.Epoch != 0 && q.closeSession(record) != nil && !due { // if it fails, the session's timer tries again
		return
	}
	if due && (record.Epoch == 0 || q.confirm(context.Background()) == nil) { // a successor has the stored will
		q.publishWill(c.will, 0)
		record.DropWill = true
		if record.Epoch != 0 {
			_ = q.closeSession(record) // the will may then be repeated, as after a crash
		}
	}
}
