package mqttrelay

import (
	"context"
	"encoding/gob"
	"fmt"
	"maps"
	"slices"
	"sync"

	"petiole/internal/jetstream/mqttsession"
)

type linkKey struct{ node, account, stream string }

// link is the calling end of a connection to a stream's leader. It queues requests while it dials.
type link struct {
	*wire

	mu      sync.Mutex
	err     error  // why the link has ended
	last    uint64 // the latest number of a call or connection
	calls   map[uint64]func(*response, error)
	clients map[uint64]mqttsession.Client
}

// link returns the link for a stream to a node, and opens it if necessary.
func (r *Relay) link(node, account, stream string) *link {
	key := linkKey{node, account, stream}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.links[key]
	if l != nil {
		return l
	}
	l = &link{wire: newWire(r.ctx), calls: map[uint64]func(*response, error){}, clients: map[uint64]mqttsession.Client{}}
	if r.ctx.Err() != nil {
		l.err = mqttsession.ErrUnavailable
		return l
	}
	r.links[key] = l
	r.wg.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, callWait)
		conn, err := r.o.Mesh.Dial(ctx, node, service)
		cancel()
		if err != nil {
			err = fmt.Errorf("%w: %v", errMoved, err)
		} else {
			l.run(conn, l.receive)
			err = errLinkLost
		}
		r.mu.Lock()
		delete(r.links, key)
		r.mu.Unlock()
		l.end(err)
	})
	return l
}

// end fails all calls and connections.
func (l *link) end(why error) {
	l.cancel()
	l.mu.Lock()
	calls, clients := l.calls, l.clients
	l.err, l.calls, l.clients = why, nil, nil
	l.mu.Unlock()
	for _, client := range clients {
		client.Ended(why)
	}
	for _, number := range slices.Sorted(maps.Keys(calls)) {
		calls[number](nil, why)
	}
}

// receive handles the next response.
func (l *link) receive(in *gob.Decoder) error {
	res := new(response)
	if err := in.Decode(res); err != nil {
		return err
	}
	var err error
	if res.Err != nil {
		err = res.Err
	}
	l.mu.Lock()
	done, client := l.calls[res.Call], l.clients[res.Conn]
	delete(l.calls, res.Call)
	if err != nil {
		delete(l.clients, res.Conn)
	}
	l.mu.Unlock()
	switch {
	case done != nil:
		done(res, err)
	case client == nil:
	case err != nil:
		client.Ended(err)
	default:
		client.Ready()
	}
	return nil
}

// start sends a request without blocking. done gets the outcome, and may be nil.
func (l *link) start(req *request, done func(*response, error)) {
	l.mu.Lock()
	err := l.err
	req.Call = 0
	if err == nil && done != nil {
		l.last++
		req.Call, l.calls[l.last] = l.last, done
	}
	l.mu.Unlock()
	if err == nil {
		l.send(req)
	} else if done != nil {
		done(nil, errMoved)
	}
}

// call sends a request and waits for its response.
func (l *link) call(ctx context.Context, req *request) (*response, error) {
	type outcome struct {
		res *response
		err error
	}
	done := make(chan outcome, 1)
	l.start(req, func(res *response, err error) { done <- outcome{res, err} })
	select {
	case o := <-done:
		return o.res, o.err
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

// connect is [mqttsession.Service.Connect] at the other end.
func (l *link) connect(ctx context.Context, account string, req *mqttsession.Connect, client mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	l.mu.Lock()
	l.last++
	c := &remoteConn{l, l.last}
	if l.err == nil {
		l.clients[c.number] = client
	}
	l.mu.Unlock()
	res, err := l.call(ctx, &request{Op: opConnect, Conn: c.number, Account: account, Connect: req})
	if err != nil { // the leader may still accept a connection whose client has stopped waiting
		l.start(&request{Op: opClose, Conn: c.number, Close: mqttsession.Close{DropWill: !req.Again, Expiry: req.Expiry}}, nil)
		c.forget()
		return nil, nil, err
	}
	return c, &res.State, nil
}

// remoteConn implements [mqttsession.Conn] over a link.
type remoteConn struct {
	l      *link
	number uint64
}

func (c *remoteConn) forget() {
	c.l.mu.Lock()
	defer c.l.mu.Unlock()
	delete(c.l.clients, c.number)
}

// call has no deadline, as the methods that it serves have none. The mesh ends a link to a silent node.
func (c *remoteConn) call(req *request) ([]mqttsession.Delivery, error) {
	req.Conn = c.number
	res, err := c.l.call(context.Background(), req)
	if err != nil {
		return nil, err
	}
	return res.Deliveries, nil
}

func (c *remoteConn) Update(u *mqttsession.Update, done func(error)) {
	req := &request{Op: opUpdate, Conn: c.number, Update: u}
	if done == nil {
		c.l.start(req, nil)
	} else {
		c.l.start(req, func(_ *response, err error) { done(err) })
	}
}

func (c *remoteConn) Fetch(n int) ([]mqttsession.Delivery, error) {
	return c.call(&request{Op: opFetch, N: n})
}

func (c *remoteConn) Refetch(packets []uint16) ([]mqttsession.Delivery, error) {
	return c.call(&request{Op: opRefetch, Packets: packets})
}

func (c *remoteConn) PassOn(d *mqttsession.Delivery) (bool, error) {
	res, err := c.l.call(context.Background(), &request{Op: opPassOn, Conn: c.number, Delivery: d})
	return err == nil && res.Passed, err
}

func (c *remoteConn) PushRetained(filter string, page []mqttsession.Retained) error {
	_, err := c.call(&request{Op: opPushRetained, Name: filter, Retained: page})
	return err
}

func (c *remoteConn) Close(how mqttsession.Close) {
	_, _ = c.call(&request{Op: opClose, Close: how}) // the leader closes the connections of a lost link itself
	c.forget()
}
