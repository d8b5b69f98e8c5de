package mqtt

import (
	"context"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
)

// stored drives the persistent session of a connection.
//
//	persistent_in.go      QoS 2 from the client
//	persistent_repeat.go  what a node remembers about those messages
//	persistent_out.go     deliveries from the session's queue
//	persistent_sub.go     subscriptions and their retained messages
//	persistent_copies.go  the pace of those messages
//
// The session's callbacks may run under the queue's lock. So no code calls the session while it holds
// a lock that a callback takes.
type stored struct {
	c     *conn
	home  string            // see mqttsession.Home
	grant mqttsession.Grant // as the session has it

	// batch collects the changes that the packets of one read cause, for one record. It belongs to the
	// read loop.
	batch mqttsession.Update

	in   *inbound
	out  outbound
	subs storedSubscriptions
}

func newStored(c *conn, state *mqttsession.State) *stored {
	s := &stored{c: c, home: mqttsession.Home(state.Queue), grant: c.grant(), in: newInbound(c.id, state)}
	c.acc.inbounds.inherit(c.id, s.in)
	s.out.c = c
	return s
}

// before is called with each packet before it is handled. It first publishes the QoS 2 messages that
// wait for their record, if the packet must follow them.
func (s *stored) before(p *packet.Packet) error {
	switch p.Type {
	case packet.Puback, packet.Pubrec, packet.Pubcomp, packet.Pingreq:
		return nil
	case packet.Publish, packet.Pubrel:
		if len(s.in.waiting) == 0 {
			return nil
		}
		atQoS2 := p.Type == packet.Pubrel || p.QoS == 2
		if atQoS2 && !s.in.isWaiting(p.ID) {
			return nil
		}
	}
	return s.flush()
}

// flush proposes the batch. If it opens QoS 2 messages, flush waits for the record and publishes them.
func (s *stored) flush() error {
	u := s.batch
	s.batch = mqttsession.Update{}
	switch {
	case len(u.Opened) > 0:
		result := s.c.propose(&u, s.answer(&u))
		if !s.c.await(result) {
			s.in.waiting = nil // see closeInbound
		}
	case len(u.Opened)+len(u.Received)+len(u.Released) > 0:
		s.c.propose(&u, s.answer(&u))
	case len(u.Completed) > 0:
		s.c.session.Update(&u, nil)
	}
	return s.publishWaiting()
}

// answer returns the function that sends the packets which must wait until u is durable.
func (s *stored) answer(u *mqttsession.Update) func() {
	received, released := u.Received, s.in.releasing
	s.in.releasing = nil
	return func() {
		s.out.sendPubrel(received)
		for _, e := range released {
			s.in.remove(e)
			s.c.sendAck(packet.Pubcomp, e.Packet, packet.Success)
		}
	}
}

// propose changes the session, and returns a channel for await. It calls then, which may be nil, when
// the change is durable. A failure closes the connection.
func (c *conn) propose(u *mqttsession.Update, then func()) <-chan error {
	result := make(chan error, 1)
	c.session.Update(u, func(err error) {
		if err != nil {
			c.Ended(err)
		} else if then != nil {
			then()
		}
		result <- err
	})
	return result
}

// await waits on the read loop until a change is durable. It reports false if the connection is closing.
func (c *conn) await(result <-chan error) (ok bool) {
	ctx, cancel := context.WithTimeout(c.client.Context(), c.opts.Timeout)
	defer cancel()
	c.client.Wait(func() {
		var err error
		select {
		case err = <-result:
		case <-ctx.Done():
			err = mqttsession.ErrUnavailable
		}
		ok = err == nil
		if !ok {
			c.client.Close(farewellCause(err))
		}
	})
	return ok
}
