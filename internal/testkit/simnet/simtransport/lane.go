package simtransport

import (
	"bytes"
	"cmp"
	"net"
	"os"
	"time"

	"petiole/sync/transport"
)

// window is the number of unread bytes at which a write blocks.
const window = 512 << 10

// lane is one end of a stream within a connection. It serves for control lanes and for one-way
// lanes.
type lane struct {
	c        *conn
	id       uint64
	peer     *lane
	announce *[]*lane // the accept queue of this end's connection, to which the lane is added when its first bytes arrive

	arrived         bytes.Buffer
	unread          int   // bytes written here that the peer has not read
	err             error // set when either end has canceled the lane
	readBy, writeBy time.Time
}

// lanePair returns the ends of a new lane at c and at its peer.
func lanePair(c *conn) (here, there *lane) {
	id := c.opened.Add(1)
	here, there = &lane{c: c, id: id}, &lane{c: c.peer, id: id}
	here.peer, there.peer = there, here
	return here, there
}

// wait returns nil when ok is true, or else the error that ends the wait. The caller holds the lock.
func (l *lane) wait(deadline *time.Time, ok func() bool) error {
	for {
		if err := cmp.Or(l.c.Err(), l.err); err != nil {
			return err
		}
		if !deadline.IsZero() && !time.Now().Before(*deadline) {
			return os.ErrDeadlineExceeded
		}
		if ok() {
			return nil
		}
		l.c.changed.Wait()
	}
}

func (l *lane) Read(p []byte) (int, error) {
	l.c.n.mu.Lock()
	defer l.c.n.mu.Unlock()
	if err := l.wait(&l.readBy, func() bool { return l.arrived.Len() > 0 }); err != nil {
		return 0, err
	}
	n, err := l.arrived.Read(p)
	if l.peer.unread == window {
		l.peer.c.changed.Broadcast()
	}
	l.peer.unread -= n
	return n, err
}

func (l *lane) Write(p []byte) (written int, err error) {
	l.c.n.mu.Lock()
	defer l.c.n.mu.Unlock()
	for written < len(p) {
		if err := l.wait(&l.writeBy, func() bool { return l.unread < window }); err != nil {
			return written, err
		}
		data := bytes.Clone(p[written:min(len(p), written+window-l.unread)])
		written, l.unread = written+len(data), l.unread+len(data)
		l.c.send(packet{size: len(data), apply: func() { l.peer.receive(data) }})
	}
	return written, nil
}

func (l *lane) receive(data []byte) {
	l.arrived.Write(data)
	if l.announce != nil {
		*l.announce, l.announce = append(*l.announce, l), nil
	}
}

func (l *lane) ID() uint64 { return l.id }

// SetUrgency does nothing: the simulated network has unlimited bandwidth, so lanes never compete.
func (l *lane) SetUrgency(transport.Urgency) {}

func (l *lane) Cancel() {
	l.c.n.mu.Lock()
	defer l.c.n.mu.Unlock()
	if l.err != nil {
		return
	}
	l.err = failure(transport.LaneCanceled, "the lane was canceled")
	l.c.send(packet{apply: func() { l.peer.err = failure(transport.LaneCanceledByPeer, "the peer canceled the lane") }})
	l.c.changed.Broadcast()
}

func (l *lane) SetReadDeadline(t time.Time) error  { return l.setDeadline(&l.readBy, t) }
func (l *lane) SetWriteDeadline(t time.Time) error { return l.setDeadline(&l.writeBy, t) }

func (l *lane) setDeadline(deadline *time.Time, t time.Time) error {
	l.c.n.mu.Lock()
	defer l.c.n.mu.Unlock()
	if *deadline = t; !t.IsZero() {
		l.c.after(time.Until(t), l.c.changed.Broadcast)
	}
	return nil
}

// tlsLane has the methods of [net.Conn] that a TLS handshake calls.
type tlsLane struct {
	net.Conn
	lane     *lane
	answered func(bool) bool // the callback Answered of [transport.Options]; nil after the first read
}

func (t *tlsLane) Write(p []byte) (int, error) { return t.lane.Write(p) }
func (t *tlsLane) RemoteAddr() net.Addr        { return t.lane.c.RemoteAddr() }

func (t *tlsLane) Read(p []byte) (int, error) {
	n, err := t.lane.Read(p)
	if answered := t.answered; err == nil && answered != nil {
		if t.answered = nil; !answered(false) {
			return 0, net.ErrClosed
		}
	}
	return n, err
}
