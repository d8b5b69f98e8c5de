package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"petiole/sync/frame"
)

// Requests beside exports: an edge asks its hub for what it needs to serve its clients,
// and a hub tells its edges what has changed.

// Errors of [Edge.Ask].
var (
	// ErrNoLink says that there is no connection to a hub, or that it has ended.
	ErrNoLink = errors.New("the hub is not connected")
	// ErrNoAnswers says that the hub is too old to answer.
	ErrNoAnswers = errors.New("this hub answers no requests: update it")
)

// maxAnswer bounds what an edge takes of a hub at a time, in octets.
const maxAnswer = 2 << 20

// maxAsked is how many requests of a peer are answered at a time.
const maxAsked = 32

// askOverhead is more than a request or an answer has beside its text and data, in octets.
const askOverhead = 64

// dialogue is one end's part in the requests of a connection.
type dialogue struct {
	out    *outbox
	answer func(ctx context.Context, about string, data []byte) ([]byte, error) // nil: nothing is answered
	takes  int                                                                  // octets in a frame that the peer takes; more would end the connection

	mu      sync.Mutex
	last    uint32
	waiting map[uint32]chan frame.Answer
	asked   int // requests of the peer being answered
}

func newDialogue(out *outbox, takes int, answer func(context.Context, string, []byte) ([]byte, error)) *dialogue {
	return &dialogue{out: out, answer: answer, takes: takes, waiting: map[uint32]chan frame.Answer{}}
}

// fits returns an error if the peer does not take so many octets at a time.
func (d *dialogue) fits(n int) error {
	if n+askOverhead <= d.takes {
		return nil
	}
	return &frame.Error{Code: frame.CodeTooLarge, Text: fmt.Sprintf("%d octets are more than the other end takes at a time, %d", n, d.takes-askOverhead)}
}

// ask sends a request and returns its answer. link is the connection's life.
func (d *dialogue) ask(ctx, link context.Context, about string, data []byte) ([]byte, error) {
	if err := d.fits(len(about) + len(data)); err != nil {
		return nil, err
	}
	got := make(chan frame.Answer, 1)
	d.mu.Lock()
	d.last++
	id := d.last
	d.waiting[id] = got
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		delete(d.waiting, id)
		d.mu.Unlock()
	}()
	d.out.add((&frame.Ask{ID: id, About: about, Data: data}).Append)
	select {
	case a := <-got:
		if a.Error.Code != frame.CodeNone {
			return nil, &a.Error
		}
		return a.Data, nil
	case <-link.Done():
		return nil, ErrNoLink
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// answered hands an answer to who waits for it.
func (d *dialogue) answered(content []byte) error {
	a, err := frame.DecodeAnswer(content)
	if err != nil {
		return err
	}
	a.Data = bytes.Clone(a.Data)
	d.mu.Lock()
	defer d.mu.Unlock()
	if got := d.waiting[a.ID]; got != nil {
		delete(d.waiting, a.ID)
		got <- a
	}
	return nil
}

// request answers one of the peer, with start running it beside.
func (d *dialogue) request(ctx context.Context, content []byte, start func(func() error)) error {
	q, err := frame.DecodeAsk(content)
	if err != nil {
		return err
	}
	d.mu.Lock()
	busy := d.asked >= maxAsked
	if !busy {
		d.asked++
	}
	d.mu.Unlock()
	reply := func(data []byte, err error) {
		if q.ID == 0 {
			return
		}
		if err == nil {
			err = d.fits(len(data))
		}
		if err == nil && d.out.answer((&frame.Answer{ID: q.ID, Data: data}).Append) {
			return
		}
		if err == nil {
			err = &frame.Error{Code: frame.CodeBusy, Text: "earlier answers are still on their way: ask again later"}
		}
		d.out.add((&frame.Answer{ID: q.ID, Error: *asError(err, frame.CodeInternal)}).Append)
	}
	if busy {
		reply(nil, &frame.Error{Code: frame.CodeBusy, Text: fmt.Sprintf("%d requests are being answered: ask fewer at a time", maxAsked)})
		return nil
	}
	q.Data = bytes.Clone(q.Data)
	start(func() error {
		if d.answer == nil {
			reply(nil, &frame.Error{Code: frame.CodeDenied, Text: "nothing is answered here"})
		} else {
			reply(d.answer(ctx, q.About, q.Data))
		}
		d.mu.Lock()
		d.asked--
		d.mu.Unlock()
		return nil
	})
	return nil
}

// notice takes what a hub tells of itself, and reports whether q is that. The session's reader calls
// it, so that a later notice replaces an earlier one.
func (e *Edge) notice(q *frame.Ask) bool {
	switch {
	case q.ID != 0:
		return false
	case q.About == aboutNodes:
		e.learnNodes(strings.Fields(string(q.Data)))
	case q.About != aboutCertificates:
		return false
	case e.trust != nil:
		if err := e.trust.hear(q.Data); err != nil {
			e.log.Debug("the hub's certificates are not stored", "error", err)
		}
	}
	return true
}

// Ask asks the hub and returns its answer. It waits for a connection as long as ctx
// permits. The hub's refusal is a [*frame.Error].
func (e *Edge) Ask(ctx context.Context, about string, data []byte) ([]byte, error) {
	for {
		e.mu.Lock()
		s, up := e.session, e.up
		e.mu.Unlock()
		if s != nil && s.isReady() {
			if s.welcome.Features&frame.FeatureAsk == 0 {
				return nil, ErrNoAnswers
			}
			return s.talk.ask(ctx, s.ctx, about, data)
		}
		select {
		case <-up:
		case <-e.done:
			return nil, ErrNoLink
		case <-ctx.Done():
			return nil, fmt.Errorf("%w (%w)", ErrNoLink, context.Cause(ctx))
		}
	}
}

// Await waits until a hub has welcomed the edge, or ctx ends.
func (e *Edge) Await(ctx context.Context) {
	for {
		e.mu.Lock()
		connected, up := e.status.Connected, e.up
		e.mu.Unlock()
		if connected {
			return
		}
		select {
		case <-up:
		case <-e.done:
			return
		case <-ctx.Done():
			return
		}
	}
}

// Welcomed returns a channel that is closed when a hub has welcomed the edge the next time.
func (e *Edge) Welcomed() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.up
}

// isReady reports whether the hub has welcomed the edge.
func (s *session) isReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// Tell tells something to all edges that are connected, and does not wait for them. Those
// that are not have to ask when they are again.
func (h *Hub) Tell(about string, data []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.edges {
		if c.out != nil && c.hello.Features&frame.FeatureAsk != 0 {
			c.out.add((&frame.Ask{About: about, Data: data}).Append)
		}
	}
}
