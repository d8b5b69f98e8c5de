package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/internal/accounts"
	"petiole/sync/frame"
)

// hubFeatures are what a hub has of an edge's wishes.
const hubFeatures = frame.FeatureS2 | frame.FeatureQuiet | frame.FeatureBrief | frame.FeatureTokens | frame.FeatureAsk | frame.FeatureAccounts | frame.FeatureMark | frame.FeatureReport

// edgeConn is a hub's use of one connection.
type edgeConn struct {
	h     *Hub
	conn  *quic.Conn
	id    *Identity
	hello frame.Hello
	since time.Time
	out   *outbox // set under the hub's lock
	talk  *dialogue
	large parts
	brief bool // brief frames are agreed on

	number      uint64        // see Connection.ID
	limits      Limits        // at the welcome
	msgs        atomic.Uint64 // received
	askedToMove time.Time     // under the hub's lock

	ctx    context.Context
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	done   chan struct{} // closed when nothing of it is under way any more

	mu     sync.Mutex
	offers map[uint32]*intake
	lastID uint32
	expiry *time.Timer // see expire

	reported reported

	reviewing sync.Mutex
}

// serve admits or refuses a connection. It calls leave when that is decided.
//
// An admitted connection runs on new goroutines: checking signatures has grown the stack
// of this one, and an idle edge would keep that memory.
func (h *Hub) serve(conn *quic.Conn, leave func()) {
	defer leave()
	c := &edgeConn{
		h: h, conn: conn, since: time.Now(), done: make(chan struct{}), number: firstConnectionID + connections.Add(1),
		offers: map[uint32]*intake{},
	}
	c.large.of, c.large.max = &h.large, largePerEdge*h.largest()
	c.ctx, c.cancel = context.WithCancelCause(h.ctx)
	context.AfterFunc(conn.Context(), func() { c.cancel(context.Cause(conn.Context())) }) // every path closes conn

	ctl, r, welcome, refusal := c.admit()
	if refusal == nil && c.id.welcome != nil {
		c.letIn(ctl, welcome)
		return
	}
	var older *edgeConn
	if refusal == nil {
		older, refusal = h.register(c)
	}
	if refusal != nil {
		c.reject(ctl, refusal)
		return
	}
	leave()
	c.brief = welcome.Features&frame.FeatureBrief != 0
	out := newOutbox(ctl, c.cancel)
	out.brief = c.brief
	out.add(welcome.Append)
	h.mu.Lock() // no change falls between these notices and c.out
	if c.hello.Features&frame.FeatureAsk != 0 {
		out.add(h.certs.announce)
	}
	if h.nodes != nil && c.knowsNodes() {
		out.add(h.nodes.Append)
	}
	c.out = out
	h.mu.Unlock()
	var answer func(context.Context, string, []byte) ([]byte, error)
	if h.answer != nil {
		answer = func(ctx context.Context, about string, data []byte) ([]byte, error) {
			return h.answer(ctx, c.id, about, data)
		}
	}
	c.talk = newDialogue(out, maxAnswer, answer)
	ctl.SetPriority(0, true)

	if older != nil {
		older.cancel(&frame.Error{Code: frame.CodeSuperseded, Text: "another connection with the same device key has taken over"})
		select {
		case <-older.done:
		case <-time.After(drainTimeout):
		}
	}
	h.log.Info("edge connected", "edge", c.id.EdgeID, "name", c.id.Name, "user", c.id.User, "account", cmp.Or(c.id.Account, accounts.Global), "addr", c.id.Addr, "version", c.hello.Software)
	c.announce("")
	out.start()
	c.goDo(func() error { return c.read(r) })
	h.wg.Go(func() {
		c.cancel(c.acceptStreams())
		c.close()
	})
	h.review(c) // a Review may have run between admit and register
}

// reject sends the refusal and closes the connection. ctl may be nil.
func (c *edgeConn) reject(ctl *quic.Stream, refusal *frame.Error) {
	if ctl != nil {
		ctl.SetWriteDeadline(time.Now().Add(time.Second))
		_, err := ctl.Write(refusal.Append(nil))
		if err == nil && refusal.RetryAfter > 0 { // the close would overtake it, and has only the text
			select {
			case <-c.ctx.Done():
			case <-time.After(time.Second):
			}
		}
	}
	closeWith(c.conn, refusal)
}

// close tears down a registered connection whose context has ended.
func (c *edgeConn) close() {
	h, conn := c.h, c.conn
	c.expire() // stops the timer

	cause := context.Cause(c.ctx)
	bye := asError(cause, frame.CodeInternal)
	switch {
	case h.ctx.Err() != nil:
		bye = &frame.Error{Code: frame.CodeShutdown, Text: "the hub is shutting down"}
	case remote(cause) != nil || conn.Context().Err() != nil:
		bye = &frame.Error{}
	}
	closeWith(conn, bye)
	c.wg.Wait()
	c.mu.Lock()
	offers := c.offers
	c.offers = map[uint32]*intake{}
	c.mu.Unlock()
	for _, in := range offers {
		in.end()
	}
	close(c.done)
	reason := explain(cause, c.id.Addr, h.silence()).Error()
	if bye.Code == frame.CodeShutdown {
		reason = bye.Text // not that of the context
	}
	if bye.Code == frame.CodeProtocol || bye.Code == frame.CodeTooLarge {
		h.refuse(c.id.EdgeID, "protocol", "edge broke the protocol", "edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr, "error", bye.Text)
	}
	if fe := remote(cause); fe != nil && fe.Code == frame.CodeSuperseded {
		h.log.Warn("an edge runs twice, from copies of one store, and one of them has stopped exporting: stop it, or give it a device key and a stream of its own",
			"edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr)
	}
	h.log.Info("edge disconnected", "edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr, "reason", reason)
	h.unregister(c)
	c.announce(readable(reason))
}

// register makes c the connection of its edge, unless there are as many edges as
// may be. It returns the one before.
func (h *Hub) register(c *edgeConn) (older *edgeConn, refusal *frame.Error) {
	h.mu.Lock()
	switch older = h.edges[c.id.login()]; {
	case older != nil:
	case len(h.edges) >= h.conf.MaxEdges:
		refusal = &frame.Error{Code: frame.CodeBusy, Text: fmt.Sprintf("the hub has its %d edges: raise max_edges", h.conf.MaxEdges)}
	case c.limits.Edges != 0 && h.perAccount[c.id.Account] >= c.limits.Edges: // others were admitted at the same time
		refusal = tooManyEdges(c.limits.Edges)
	default:
		h.perAccount[c.id.Account]++
	}
	if refusal == nil {
		h.edges[c.id.login()] = c
		delete(h.turned, c.id.EdgeID)
	}
	h.mu.Unlock()
	if refusal != nil {
		h.refuse("", "full "+refusal.Text, "edge refused, too many are connected", "edge", c.id.EdgeID, "addr", c.id.Addr, "reason", refusal.Text)
		c.turnAway(c.id, refusal.Text, false)
	}
	return older, refusal
}

func (h *Hub) unregister(c *edgeConn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.edges[c.id.login()] != c {
		return
	}
	delete(h.edges, c.id.login())
	if h.perAccount[c.id.Account]--; h.perAccount[c.id.Account] == 0 {
		delete(h.perAccount, c.id.Account)
	}
}

// admit reads and checks the hello.
func (c *edgeConn) admit() (*quic.Stream, *frame.Reader, *frame.Welcome, *frame.Error) {
	h := c.h
	addr := c.conn.RemoteAddr().String()
	host, _, _ := net.SplitHostPort(addr)
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	ctl, err := c.conn.AcceptStream(ctx)
	if err != nil {
		return nil, nil, nil, &frame.Error{Code: frame.CodeTimeout, Text: "no hello came"}
	}
	ctl.SetReadDeadline(time.Now().Add(helloTimeout))
	r := frame.NewReader(ctl, helloLimit)
	t, content, err := r.Next(nil)
	if err == nil && t != frame.TypeHello {
		err = fmt.Errorf("%v instead of a hello: %w", t, frame.ErrMalformed)
	}
	if err == nil {
		c.hello, err = frame.DecodeHello(content)
	}
	if err != nil {
		h.refuse(host, "hello", "connection without a valid hello refused", "addr", addr, "error", err.Error())
		return ctl, nil, nil, asError(err, frame.CodeProtocol)
	}
	ctl.SetReadDeadline(time.Time{})
	hello := &c.hello
	if hello.MaxVersion < frame.MinVersion || hello.MinVersion > frame.Version {
		text := fmt.Sprintf("the edge speaks protocol versions %d to %d, this hub %d to %d: update the older of the two",
			hello.MinVersion, hello.MaxVersion, frame.MinVersion, frame.Version)
		h.refuse(host, "version", "edge refused", "addr", addr, "name", printable(hello.Name), "reason", text)
		return ctl, nil, nil, &frame.Error{Code: frame.CodeVersion, Text: text}
	}
	secret, err := tlsSecret(c.conn)
	if err != nil {
		return ctl, nil, nil, &frame.Error{Code: frame.CodeInternal, Text: err.Error()}
	}
	id, refusal, why := h.verifier.verify(hello, secret)
	if refusal != nil {
		h.refuse(host, "auth "+why, "edge refused", "addr", addr, "edge", printable(hello.EdgeID), "name", printable(hello.Name), "reason", why)
		if id != nil {
			id.Addr = addr
			c.turnAway(id, why, hello.Auth != frame.AuthDevice)
		}
		return ctl, nil, nil, refusal
	}
	hello.Password, hello.JWT, hello.Signed, hello.DeviceSig, hello.NKeySig = "", "", nil, nil, nil
	id.Addr = addr
	id.Name = printable(id.Name)
	hello.Software = printable(hello.Software)
	c.id = id
	if id.pass != nil {
		id.pass.Addr = addr
	}
	if c.limits, refusal = h.admits(ctx, c); refusal != nil {
		return ctl, nil, nil, refusal
	}
	w := &frame.Welcome{
		Version: min(hello.MaxVersion, frame.Version), Features: hello.Features & hubFeatures,
		HubID: h.conf.ID, Name: h.conf.Name, Software: h.software, MaxMessage: uint64(c.maxMessage()),
	}
	if h.conf.Clustered {
		w.Features |= hello.Features & (frame.FeatureNodes | frame.FeatureMove)
	}
	if w.Features&frame.FeatureAccounts != 0 {
		w.Account = id.Account
	}
	return ctl, r, w, nil
}

func (id *Identity) login() login { return login{id.Account, id.EdgeID} }

// admits returns the edge's limits, or why it may not be connected now.
func (h *Hub) admits(ctx context.Context, c *edgeConn) (limits Limits, _ *frame.Error) {
	err := h.pass(ctx, c.id)
	badLogin := err != nil
	if err == nil && h.admit != nil {
		err = h.admit(c.id)
	}
	if err == nil && c.id.welcome == nil { // an edge that joins leaves again
		limits = h.limitsOf(ctx, c.id)
		err = h.checkEdges(c, limits.Edges)
	}
	if err == nil {
		return limits, nil
	}
	fe := asError(err, frame.CodeDenied)
	if c.ctx.Err() != nil { // it has left, and nobody could decide
		return limits, fe
	}
	h.refuse(c.id.EdgeID, "admit "+fe.Text, "edge refused", "edge", c.id.EdgeID, "name", c.id.Name, "user", c.id.User, "addr", c.id.Addr, "reason", err.Error())
	c.turnAway(c.id, err.Error(), badLogin)
	return limits, fe
}

// reviewers is how many edges are looked at again at a time: it may be slow for one.
const reviewers = 16

// Review ends the connections of edges that may not be here any more: all, or those that fill
// streams of the accounts named. It is called when something has changed that decides on it,
// and returns when they have been looked at.
func (h *Hub) Review(of ...string) {
	h.mu.Lock()
	todo := make(chan *edgeConn, len(h.edges))
	for l, c := range h.edges {
		if len(of) == 0 || slices.Contains(of, l.account) {
			todo <- c
		}
	}
	h.mu.Unlock()
	close(todo)
	var wg sync.WaitGroup
	for range min(len(todo), reviewers) {
		wg.Go(func() {
			for c := range todo {
				h.review(c)
			}
		})
	}
	wg.Wait()
}

// review ends the connection if the edge may not be here any more, and exports to streams
// that it may not write any more.
func (h *Hub) review(c *edgeConn) {
	c.reviewing.Lock() // what was found out last counts
	defer c.reviewing.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	limits, fe := h.admits(ctx, c)
	if fe == nil && limits.Payload != c.limits.Payload {
		fe = errPayloadChanged
	}
	if fe != nil {
		c.cancel(fe)
		return
	}
	c.expire()
	c.mu.Lock()
	offers := slices.Collect(maps.Values(c.offers))
	c.mu.Unlock()
	for _, in := range offers {
		if !c.id.MayWrite(in.o.To) {
			in.stop(&frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
				"user %q may not write stream %q of the hub any more: %s", c.id.User, in.o.To, c.id.Remedy(in.o.To))})
		} else if o := in.o; c.id.enforce(&o) {
			in.stop(&frame.Error{Code: frame.CodeOrder, Text: "the edge's invitation has another prefix or origin now; the export goes on with these"})
		}
	}
}

func (c *edgeConn) goDo(fn func() error) {
	c.wg.Add(1)
	go func() {
		defer c.wg.Done()
		if err := fn(); err != nil {
			c.cancel(err)
		}
	}()
}

// read takes the edge's control frames.
func (c *edgeConn) read(r *frame.Reader) error {
	r.SetLimit(controlLimit)
	r.Brief = c.hello.Features&frame.FeatureReport != 0
	var buf []byte
	for {
		t, content, err := r.Next(buf)
		if err != nil {
			return fmt.Errorf("read control stream: %w", err)
		}
		buf = content
		switch t {
		case frame.TypeOffer:
			o, err := frame.DecodeOffer(content)
			if err != nil {
				return err
			}
			if err := c.offer(&o); err != nil {
				return err
			}
		case frame.TypePing:
			c.out.add(func(b []byte) []byte { return frame.AppendPong(b, content) })
		case frame.TypePong:
		case frame.TypeAsk:
			if err := c.talk.request(c.ctx, content, c.goDo); err != nil {
				return err
			}
		case frame.TypeReport:
			if err := c.told(content); err != nil {
				return err
			}
		case frame.TypeAnswer:
			if err := c.talk.answered(content); err != nil {
				return err
			}
		case frame.TypeError:
			fe, err := frame.DecodeError(content)
			if err != nil {
				return err
			}
			if fe.Offer == 0 {
				return fe
			}
			if in := c.find(fe.Offer); in != nil {
				in.fail(fe)
			}
		default:
			return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("%v on the control stream", t)}
		}
	}
}

func (c *edgeConn) find(id uint32) *intake {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.offers[id]
}

// offer takes up an export.
func (c *edgeConn) offer(o *frame.Offer) error {
	in := &intake{c: c, o: *o, ready: make(chan struct{})}
	in.ctx, in.cancel = context.WithCancelCause(c.ctx)
	if c.id.enforce(&in.o) {
		c.h.log.Info("an export gets the prefix and origin of the edge's invitation, not those of its configuration; `hub edges replace` changes them",
			"name", c.id.Name, "to", c.target(o), "prefix", in.o.Prefix, "configured", printable(o.Prefix))
	}
	c.mu.Lock()
	var older []*intake
	others := 0 // exports beside this one; of its own an earlier run may still be ending
	for _, x := range c.offers {
		if x.o.To == o.To && x.o.UID == o.UID {
			older = append(older, x)
		}
		if x.o.To != o.To || x.o.Stream != o.Stream || x.o.Account != o.Account {
			others++
		}
	}
	last := c.lastID
	full := others >= frame.MaxOffers || len(c.offers) >= 2*frame.MaxOffers
	if o.ID > last {
		c.lastID = o.ID
		if !full {
			c.offers[o.ID] = in
		}
	}
	c.mu.Unlock()
	if o.ID <= last {
		return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("offer %d comes after offer %d", o.ID, last)}
	}
	if full {
		in.cancel(nil)
		a := frame.Accept{Offer: o.ID, Error: c.refuse(o, &frame.Error{
			Code: frame.CodeBusy, Text: fmt.Sprintf("an edge may export at most %d streams at a time", frame.MaxOffers),
		})}
		c.out.add(a.Append)
		return nil
	}
	c.goDo(func() error {
		// The position answered must not be overtaken by what an earlier
		// run of the same export has under way.
		for _, x := range older {
			x.fail(&frame.Error{Code: frame.CodeNone, Offer: x.o.ID, Text: "offered anew"})
			x.end()
			c.forget(x)
		}
		a := frame.Accept{Offer: o.ID}
		target, err := c.h.sink.Open(in.ctx, c.id, &in.o)
		if err != nil {
			if errors.Is(err, ErrIsolated) {
				c.sendAway()
			}
			if in.ctx.Err() != nil { // nobody waits for the answer
				c.forget(in)
				close(in.ready)
				return nil
			}
			a.Error = c.refuse(o, err)
			in.cancel(nil)
			c.forget(in)
		} else {
			a.Position, a.Known = target.Position()
			in.mu.Lock()
			in.target, in.pos = target, a.Position
			in.mu.Unlock()
			if e, ok := target.(Ender); ok {
				e.OnEnd(in.ctx, in.stop)
			}
		}
		close(in.ready)
		c.out.add(a.Append)
		return nil
	})
	return nil
}

// refuse logs why an offer is not taken, and returns what the edge is told.
func (c *edgeConn) refuse(o *frame.Offer, err error) frame.Error {
	fe := *asError(err, frame.CodeInternal)
	fe.Offer = o.ID
	c.h.refuse(c.id.EdgeID, "open "+o.To+fe.Text, "export refused", "edge", c.id.EdgeID, "name", c.id.Name,
		"stream", source(o), "to", c.target(o), "error", fe.Text)
	return fe
}

// source names an edge's stream for logs.
func source(o *frame.Offer) string { return printable(accounts.Label(o.Account, o.Stream)) }

// target names the hub's stream that an offer asks for.
func (c *edgeConn) target(o *frame.Offer) string {
	return printable(accounts.Label(c.id.Account, o.To))
}

func (c *edgeConn) forget(in *intake) {
	c.mu.Lock()
	delete(c.offers, in.o.ID)
	c.mu.Unlock()
}

func (c *edgeConn) acceptStreams() error {
	for {
		rs, err := c.conn.AcceptUniStream(c.ctx)
		if err != nil {
			return fmt.Errorf("accept export stream: %w", err)
		}
		c.goDo(func() error { return c.receive(rs) })
	}
}
