package tcp

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"petiole/sync/transport"
)

// Windows bound a lane's unread bytes, so a lane that is not read stops only its own writer. A
// window grows while its lane is read quickly. It takes memory only while bytes are unread.
const (
	initialWindow = 64 << 10
	maxWindow     = 4 << 20
	sharedWindow  = 16 << 20 // the growth of all windows of a connection together
)

var (
	errCanceled       = &transport.Error{Kind: transport.LaneCanceled, Err: errors.New("the lane was canceled")}
	errCanceledByPeer = &transport.Error{Kind: transport.LaneCanceledByPeer, Err: errors.New("the peer canceled the lane")}
)

// half is what both ends of a lane have. The connection's lock guards it.
type half struct {
	c        *conn
	id       uint64
	err      error // set when either end has canceled the lane
	changed  sync.Cond
	deadline time.Time
	timer    *time.Timer
}

// ID returns the number of the lane, which is the same at both ends.
func (h *half) ID() uint64 { return h.id }

// wait returns nil when ok is true, or else the error that ends the wait. The caller holds the lock.
func (h *half) wait(ok func() bool) error {
	for {
		if err := cmp.Or(h.c.Err(), h.err); err != nil {
			return err
		}
		if !h.deadline.IsZero() && !time.Now().Before(h.deadline) {
			return os.ErrDeadlineExceeded
		}
		if ok() {
			return nil
		}
		h.changed.Wait()
	}
}

func (h *half) setDeadline(t time.Time) error {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	if h.timer != nil {
		h.timer.Stop()
	}
	h.deadline, h.timer = t, nil
	if !t.IsZero() {
		h.timer = time.AfterFunc(time.Until(t), func() { h.c.wake(&h.changed) })
	}
	return nil
}

// sender is the writing end of a lane.
type sender struct {
	half
	urgency transport.Urgency
	credit  int    // bytes that the peer has room for
	busy    bool   // a Write is under way
	unsent  []byte // the rest of that Write
}

func newSender(c *conn, id uint64, u transport.Urgency) *sender {
	s := &sender{c: c, id: id, urgency: u, credit: initialWindow}
	s.changed.L = &c.mu
	return s
}

// Write returns when the writing goroutine has copied all of p.
func (s *sender) Write(p []byte) (int, error) {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := s.wait(func() bool { return !s.busy }); err != nil || len(p) == 0 {
		return 0, err
	}
	s.busy, s.unsent, c.ready = true, p, append(c.ready, s)
	c.kick()
	err := s.wait(func() bool { return len(s.unsent) == 0 })
	n := len(p) - len(s.unsent)
	s.busy, s.unsent, c.ready = false, nil, without(c.ready, s)
	s.changed.Broadcast()
	if n == len(p) {
		return n, nil
	}
	return n, err
}

func (s *sender) SetUrgency(u transport.Urgency) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.urgency = u
}

func (s *sender) Cancel() {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.err == nil {
		s.drop(errCanceled)
		s.c.signal(header{kind: kindReset, lane: s.id})
	}
}

// drop ends a one-way lane at this end. The caller holds the lock.
func (s *sender) drop(cause error) {
	c := s.c
	s.err, c.ready = cause, without(c.ready, s)
	delete(c.senders, s.id)
	s.changed.Broadcast()
	c.changed.Broadcast()
}

// receiver is the reading end of a lane.
type receiver struct {
	half
	begun    bool // bytes have arrived
	chunks   [][]byte
	at       int // bytes of the first chunk that were read
	unread   int // the other bytes in chunks
	consumed int // bytes read since the last credit
	window   int
}

func newReceiver(c *conn, id uint64) *receiver {
	r := &receiver{c: c, id: id, window: initialWindow}
	r.changed.L = &c.mu
	return r
}

// add takes over the data of a segment. The caller holds the lock.
func (r *receiver) add(data []byte) error {
	r.unread += len(data)
	if r.unread+r.consumed > r.window {
		return violation("a lane exceeds its window")
	}
	const small = 1 << 10 // join smaller chunks, or the list would take more memory than they do
	if n := len(r.chunks); n > 0 && len(r.chunks[n-1]) < small && len(data) < small {
		r.chunks[n-1] = append(r.chunks[n-1], data...)
	} else {
		r.chunks = append(r.chunks, data)
	}
	r.changed.Broadcast()
	return nil
}

func (r *receiver) Read(p []byte) (n int, _ error) {
	c := r.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := r.wait(func() bool { return r.unread > 0 }); err != nil {
		return 0, err
	}
	for n < len(p) && len(r.chunks) > 0 {
		k := copy(p[n:], r.chunks[0][r.at:])
		n, r.at = n+k, r.at+k
		if r.at == len(r.chunks[0]) {
			recycle(r.chunks[0])
			r.chunks[0], r.chunks, r.at = nil, r.chunks[1:], 0
		}
	}
	r.unread, r.consumed = r.unread-n, r.consumed+n
	if r.consumed >= r.window/4 {
		growth := 0
		if r.unread <= r.window/2 {
			growth = min(r.window, maxWindow-r.window, c.spare)
		}
		c.signal(header{kindCredit, r.id, uint64(r.consumed + growth)})
		r.consumed, r.window, c.spare = 0, r.window+growth, c.spare-growth
	}
	return n, nil
}

func (r *receiver) SetReadDeadline(t time.Time) error { return r.setDeadline(t) }

func (r *receiver) Cancel() {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if r.err == nil {
		r.drop(errCanceled)
		r.c.signal(header{kind: kindStop, lane: r.id})
	}
}

// drop ends a one-way lane at this end. The caller holds the lock.
func (r *receiver) drop(cause error) {
	c := r.c
	r.err, r.chunks = cause, nil
	c.arrived, c.spare = without(c.arrived, r), c.spare+r.window-initialWindow
	delete(c.receivers, r.id)
	r.changed.Broadcast()
}

// control is the control lane.
type control struct {
	s *sender
	r *receiver
}

func (l control) Read(p []byte) (int, error)         { return l.r.Read(p) }
func (l control) Write(p []byte) (int, error)        { return l.s.Write(p) }
func (l control) SetReadDeadline(t time.Time) error  { return l.r.setDeadline(t) }
func (l control) SetWriteDeadline(t time.Time) error { return l.s.setDeadline(t) }

func without[T comparable](list []T, v T) []T {
	return slices.DeleteFunc(list, func(x T) bool { return x == v })
}
