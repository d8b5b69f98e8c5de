package mqttrelay

import (
	"cmp"
	"context"
	"encoding/gob"
	"fmt"
	"net"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// server is the leader's end of a link.
type server struct {
	*wire
	r     *Relay
	calls sync.WaitGroup
	conns map[uint64]*servedConn // only the reading goroutine uses it
}

// servedConn is a connection of a client at the other node. It implements [mqttsession.Client].
type servedConn struct {
	s       *server
	number  uint64
	expiry  uint32
	decided chan struct{}    // closed when Connect has returned
	conn    mqttsession.Conn // nil if Connect has failed
}

func (c *servedConn) Ready() { c.s.send(&response{Conn: c.number}) }

func (c *servedConn) Ended(cause error) { c.s.send(&response{Conn: c.number, Err: failureOf(cause)}) }

func (c *servedConn) close(how mqttsession.Close) {
	<-c.decided
	if c.conn != nil {
		c.conn.Close(how)
	}
}

// accept serves a link. When it ends, its connections count as lost.
func (r *Relay) accept(_ string, conn net.Conn) {
	serve := func() {
		s := &server{wire: newWire(r.ctx), r: r, conns: map[uint64]*servedConn{}}
		s.run(conn, s.receive)
		for _, c := range s.conns {
			// If this node is stopping, the clients are not lost. They register with the next leader.
			s.calls.Go(func() {
				c.close(mqttsession.Close{DropWill: r.ctx.Err() != nil && c.expiry == 0, Expiry: c.expiry, Expelled: true})
			})
		}
		s.calls.Wait()
	}
	if !r.spawn(serve) {
		_ = conn.Close()
	}
}

// receive begins the next request.
func (s *server) receive(in *gob.Decoder) error {
	req := new(request)
	if err := in.Decode(req); err != nil {
		return err
	}
	switch c := s.conns[req.Conn]; {
	case req.Op == opConnect && c == nil && req.Connect != nil:
		s.connect(req)
	case req.Op == opRetain && req.Message != nil:
		s.retain(req)
	case req.Conn == 0:
		s.concurrently(req, func(res *response) error { return s.r.query(s.ctx, req, res) })
	case c == nil:
		s.respond(req, new(response), mqttsession.ErrNotFound)
	case req.Op == opClose:
		delete(s.conns, req.Conn)
		s.concurrently(req, func(*response) error {
			c.close(req.Close)
			return nil
		})
	default:
		s.use(c, req)
	}
	return nil
}

// concurrently serves a request on a goroutine of its own.
func (s *server) concurrently(req *request, serve func(*response) error) {
	s.calls.Go(func() {
		res := new(response)
		s.respond(req, res, serve(res))
	})
}

func (s *server) respond(req *request, res *response, err error) {
	if req.Call != 0 {
		res.Call, res.Err = req.Call, failureOf(err)
		s.send(res)
	}
}

func (s *server) connect(req *request) {
	c := &servedConn{s: s, number: req.Conn, expiry: req.Connect.Expiry, decided: make(chan struct{})}
	s.conns[req.Conn] = c
	s.concurrently(req, func(res *response) error {
		defer close(c.decided)
		local, err := s.r.local(req.Account, api.MQTTQueue)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(s.ctx, callWait)
		defer cancel()
		conn, state, err := local.Connect(ctx, req.Account, req.Connect, c)
		if err == nil {
			c.conn, res.State = conn, *state
		}
		return err
	})
}

// use serves a method of [mqttsession.Conn].
func (s *server) use(c *servedConn, req *request) {
	<-c.decided
	if c.conn == nil {
		s.respond(req, new(response), mqttsession.ErrNotFound)
		return
	}
	if req.Op == opUpdate {
		var done func(error)
		if req.Call != 0 {
			done = func(err error) { s.respond(req, new(response), err) }
		}
		c.conn.Update(cmp.Or(req.Update, new(mqttsession.Update)), done)
		return
	}
	s.concurrently(req, func(res *response) (err error) {
		switch req.Op {
		case opFetch:
			res.Deliveries, err = c.conn.Fetch(req.N)
		case opRefetch:
			res.Deliveries, err = c.conn.Refetch(req.Packets)
		case opPassOn:
			res.Passed, err = c.conn.PassOn(cmp.Or(req.Delivery, new(mqttsession.Delivery)))
		case opPushRetained:
			err = c.conn.PushRetained(req.Name, req.Retained)
		default:
			err = unknown(req.Op)
		}
		return err
	})
}

// retain may block, which holds back the other node's publishers.
func (s *server) retain(req *request) {
	if req.Call == 0 {
		s.r.retainHere(req.Account, req.Message, nil)
		return
	}
	call := &request{Call: req.Call} // without the message, which need not stay in memory
	s.r.retainHere(req.Account, req.Message, broker.NewPart(req.Producer, func(lacks []broker.Lack) {
		res := new(response)
		if len(lacks) > 0 {
			res.Cause, res.Reason = lacks[0].Cause, lacks[0].Reason
		}
		s.respond(call, res, nil)
	}))
	s.r.o.Engine.Kick()
}

// query serves a request that belongs to no connection.
func (r *Relay) query(ctx context.Context, req *request, res *response) error {
	stream := api.MQTTQueue
	if req.Op == opReadRetained {
		stream = api.MQTTRetained
	}
	switch local, err := r.local(req.Account, stream); {
	case err != nil:
		return err
	case req.Op == opList:
		res.Sessions, err = local.List(ctx, req.Account)
		return err
	case req.Op == opTotals:
		res.Stats = r.o.Engine.SessionStats()[req.Account]
		return nil
	case req.Op == opSettle:
		return r.o.Mesh.Settle(ctx)
	case req.Op == opRemove:
		return local.Remove(ctx, req.Account, req.Name)
	case req.Op == opReadRetained && req.Query != nil:
		res.Page, err = r.o.Engine.ReadRetained(req.Account, *req.Query)
		return err
	}
	return unknown(req.Op)
}

func unknown(o op) error {
	return fmt.Errorf("the leader does not know operation %d of the MQTT relay: upgrade it", o)
}
