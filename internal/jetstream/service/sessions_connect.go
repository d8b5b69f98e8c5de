package service

import (
	"cmp"
	"context"
	"errors"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/space"
)

// storeWillAfter is the age at which the will of a connection without a persistent session is
// stored. Shorter connections write nothing, unless they set [mqttsession.Connect.StoreWill].
const storeWillAfter = 5 * time.Minute

// claim waits until no other goroutine starts or ends a connection or session of a client ID. Such
// work waits for wills and records, so the stream's lock cannot protect it.
//
// claim then confirms the leadership. Wills and connections without a persistent session need no
// record, so a deposed leader would otherwise publish the will of a client that has moved on.
func (q *Sessions) claim(ctx context.Context, id string) (release func(), err error) {
	if release, err = q.lockClientID(ctx, id); err != nil {
		return nil, err
	}
	if err := q.confirm(ctx); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// confirm waits until a majority has confirmed that this node still leads. It fails only when the
// service or ctx ends. The caller holds no lock.
func (q *Sessions) confirm(ctx context.Context) error {
	for q.env.Leading != nil {
		result := make(chan error, 1)
		q.env.Leading.Then(func(err error) { result <- err })
		select {
		case err := <-result:
			if err == nil {
				return nil
			}
		case <-q.ended:
		case <-ctx.Done():
		}
		if ctx.Err() != nil || !q.pause() {
			return unavailable(cmp.Or(ctx.Err(), mqttsession.ErrUnavailable))
		}
	}
	return nil
}

func (q *Sessions) lockClientID(ctx context.Context, id string) (release func(), err error) {
	for {
		q.r.Lock()
		closed, other := q.closed, q.claims[id]
		if !closed && other == nil {
			mine := make(chan struct{})
			q.claims[id] = mine
			q.r.Unlock()
			return func() {
				q.r.Lock()
				defer q.r.Unlock()
				delete(q.claims, id)
				close(mine)
				q.schedule(id, 0)
			}, nil
		}
		q.r.Unlock()
		if closed {
			return nil, mqttsession.ErrUnavailable
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, unavailable(ctx.Err())
		}
	}
}

// predecessor is what a client ID had before a CONNECT.
type predecessor struct {
	epoch   uint64            // of the stored session; 0: none
	resumed bool              // the session continues
	will    *mqttsession.Will // is due now
	// willEpoch is that of the will's connection, or 0 if that was still open.
	willEpoch uint64
	adds      bool   // the CONNECT adds a persistent session, and counts in Sessions.creating
	rival     string // see [mqttsession.State.Rival]
}

// Connect implements [mqttsession.Service.Connect] for the queue's account.
func (q *Sessions) Connect(ctx context.Context, req *mqttsession.Connect, client mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	release, err := q.claim(ctx, req.ClientID)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	old, err := q.takeOver(req, q.env.Space.Exhausted.Load())
	if errors.Is(err, api.ErrInsufficientResources) {
		old, err = q.takeOver(req, !q.reclaimDisk())
	}
	if err != nil {
		return nil, nil, err
	}
	q.publishWill(old.will, old.willEpoch) // before the record that forgets it
	c := &sessionConn{q: q, client: client, id: req.ClientID, owner: req.Owner, address: req.Address, will: req.Will, persistent: old.resumed || req.Expiry > 0}
	if c.persistent {
		err = q.storeSession(c, req, old)
	} else if old.epoch != 0 {
		err = q.closeSession(&command.SessionClose{Epoch: old.epoch, DropWill: true})
	}
	if err != nil {
		return nil, nil, err
	}
	state, err := q.register(c, req.StoreWill)
	if err != nil {
		return nil, nil, err
	}
	state.Late = req.Again && req.Will != nil && time.Since(q.began) >= registerWithin
	state.Present, state.Rival = old.resumed, old.rival
	return c, state, nil
}

// reclaimDisk makes copies give way on a full disk, and reports whether there is room for a session
// now. The checkpointer may not have noticed that yet.
func (q *Sessions) reclaimDisk() bool {
	before, _ := q.env.Space.Free() // after an error, only the checkpointer's view counts
	q.intake.reclaimCopies(0)
	after, _ := q.env.Space.Free()
	return !q.env.Space.Exhausted.Load() || after > before && after >= space.LowWater
}

// takeOver checks a CONNECT, and then ends the client ID's previous connection. If the disk is full,
// it refuses a new persistent session.
func (q *Sessions) takeOver(req *mqttsession.Connect, full bool) (old predecessor, err error) {
	q.r.Lock()
	defer q.r.Unlock()
	c, s := q.conns[req.ClientID], q.m.Get(req.ClientID)
	stored := s != nil && !s.WillOnly
	foreign := stored && !mayClaim(req, s)
	switch {
	case q.closed:
		return old, mqttsession.ErrUnavailable
	case req.Again && (c != nil || stored):
		return old, mqttsession.ErrTakenOver
	case c != nil && !owns(req, c.owner), foreign && !q.ownerless(s):
		return old, mqttsession.ErrNotOwner
	case stored || req.Expiry == 0:
	case q.m.Persistent()+q.creating >= cmp.Or(q.options().MaxSessions, mqttsession.DefaultMaxSessions):
		return old, mqttsession.ErrTooMany
	case full:
		return old, unavailable(api.ErrInsufficientResources)
	}
	now := q.now()
	if s != nil {
		end, ends := q.sessionEnd(s)
		old.epoch, old.will, old.willEpoch = s.Epoch, s.Will, s.Epoch
		expired := ends && end <= now // its timer has not run yet
		old.resumed = stored && !foreign && !req.Clean && s.Expiry > 0 && !expired
		switch {
		case stored && expired:
			q.countExpired(s)
		case foreign:
			q.discardAll(s.Owed(), "the user of its session no longer exists, and another user has taken the client ID")
		}
	}
	if c != nil {
		old.epoch, old.will, old.willEpoch = cmp.Or(c.epoch, old.epoch), c.will, 0
		c.end(mqttsession.ErrTakenOver)
		if q.takeovers.Note(c.id, c.address, req.Address, time.Now()) {
			old.rival = cmp.Or(c.address, mqttsession.UnknownAddress)
		}
	}
	if w := old.will; req.Again || old.resumed && w != nil && w.Delay > 0 && (s.Connected || willDue(s) > now) {
		old.will = nil
	}
	old.adds = !stored && req.Expiry > 0
	if old.adds {
		q.creating++
	}
	return old, nil
}

// owns reports whether a client may replace a connection of that owner. A bridge keeps its session when its user changes.
func owns(req *mqttsession.Connect, owner string) bool {
	return owner == req.Owner || owner == "" && req.Adopts || mqttsession.IsBridge(req.ClientID)
}

// mayClaim reports whether a client may resume or end a stored session.
func mayClaim(req *mqttsession.Connect, s *mqttsession.Session) bool {
	return owns(req, s.Owner) || req.Former != "" && s.Owner == req.Former && s.Grant == (mqttsession.Grant{})
}

// ownerless reports whether the user of a session is gone. Such a session does not block its client ID.
func (q *Sessions) ownerless(s *mqttsession.Session) bool {
	ownerless := q.options().Ownerless
	return ownerless != nil && ownerless(q.acc.Name(), s)
}

// options returns the engine's options for sessions, which are empty until it serves MQTT.
func (q *Sessions) options() mqttsession.Options {
	if o := q.env.MQTT.Load(); o != nil {
		return *o
	}
	return mqttsession.Options{}
}

// nextEpoch returns the epoch for a new connection. It is at least the time, so that epochs keep
// rising even if damage takes the queue's counter. Streams would otherwise take a client's new
// messages for repeats. The caller holds the lock.
func (q *Sessions) nextEpoch() uint64 {
	q.epoch = max(q.epoch+1, uint64(max(q.env.Clock.Now().UnixMicro(), 0)))
	return q.epoch
}

// storeSession gives the stored session to c, and waits for the record.
func (q *Sessions) storeSession(c *sessionConn, req *mqttsession.Connect, old predecessor) error {
	q.r.Lock()
	if s := q.m.Get(c.id); old.resumed && s != nil {
		c.resends = s.LastFlight()
	}
	c.epoch = q.nextEpoch()
	result := q.submit((&command.SessionConnect{
		ClientID: c.id, Owner: c.owner, Epoch: c.epoch, Expiry: req.Expiry, Window: max(req.Window, 1), Clean: !old.resumed, Will: c.will,
	}).AppendTo(nil))
	q.r.Unlock()
	err := q.await(result)
	if old.adds {
		q.r.Lock()
		defer q.r.Unlock()
		q.creating--
	}
	return err
}

// closeSession proposes c and waits for it.
func (q *Sessions) closeSession(c *command.SessionClose) error {
	q.r.Lock()
	result := q.submit(c.AppendTo(nil))
	q.r.Unlock()
	return q.await(result)
}

// register makes c the connection of its client ID.
func (q *Sessions) register(c *sessionConn, storeWill bool) (*mqttsession.State, error) {
	q.r.Lock()
	defer q.r.Unlock()
	s := q.m.Get(c.id)
	if q.closed || c.persistent && s == nil {
		return nil, mqttsession.ErrUnavailable
	}
	q.conns[c.id] = c
	if !c.persistent {
		if c.will != nil {
			wait := storeWillAfter
			if storeWill {
				wait = 0
			}
			c.timer = time.AfterFunc(wait, c.storeWill)
		}
		return &mqttsession.State{}, nil
	}
	return &mqttsession.State{Persistent: true, Queue: q.r.UID, Epoch: c.epoch, Subscriptions: s.Subscriptions(), Open: s.Open(), Positions: true}, nil
}

// Remove ends a persistent session and its connection. The session's will is published.
func (q *Sessions) Remove(ctx context.Context, id string) error {
	release, err := q.claim(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	q.r.Lock()
	s := q.m.Get(id)
	if s == nil || s.WillOnly {
		q.r.Unlock()
		return mqttsession.ErrNotFound
	}
	if c := q.conns[id]; c != nil {
		c.end(mqttsession.ErrRemoved)
	}
	epoch, will := s.Epoch, s.Will
	q.r.Unlock()
	q.publishWill(will, epoch)
	return q.closeSession(&command.SessionClose{Epoch: epoch, DropWill: true})
}
