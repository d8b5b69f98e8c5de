package simnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// Window is the number of unread bytes at which a Write blocks, if the line has no rate.
const Window = 256 << 10

// conn is one end of a connection.
type conn struct {
	host *Host
	addr *net.TCPAddr
	peer *conn
	out  *link

	inbox  []segment
	unread int // bytes in inbox

	readBy, writeBy    time.Time
	readable, writable signal

	writing  bool // a Write is under way; others wait, so that writes do not interleave
	finished bool // this end has sent its last segment
	closed   bool
	reset    bool
}

// segment is data in flight. A segment without data ends the stream.
type segment struct {
	data []byte
	due  time.Time
}

func (c *conn) LocalAddr() net.Addr  { return c.addr }
func (c *conn) RemoteAddr() net.Addr { return c.peer.addr }

// hearsLocked reports whether data from the peer can reach this end: that direction is not cut, and
// neither host is paused.
func (c *conn) hearsLocked() bool { return !c.peer.out.cut && !c.host.paused && !c.peer.host.paused }

// refusedLocked reports whether this end would have received a TCP reset, because it sent data to a
// peer that had already closed the connection.
func (c *conn) refusedLocked() bool {
	p := c.peer
	return p.closed && p.unread > 0 && !c.out.cut && c.hearsLocked() && !c.host.net.hosts[p.host.name].silent
}

func (c *conn) errLocked(deadline time.Time) error {
	switch {
	case c.closed:
		return net.ErrClosed
	case passed(deadline):
		return os.ErrDeadlineExceeded
	case c.reset:
		return syscall.ECONNRESET
	}
	return nil
}

func (c *conn) Read(p []byte) (int, error) {
	mu := &c.host.net.mu
	mu.Lock()
	defer mu.Unlock()
	for {
		if err := c.errLocked(c.readBy); err != nil {
			return 0, opError("read", err)
		}
		until := c.readBy
		switch {
		case len(p) == 0:
			return 0, nil
		case len(c.inbox) == 0 && c.refusedLocked():
			return 0, opError("read", syscall.ECONNRESET)
		case len(c.inbox) == 0 || !c.hearsLocked():
		case passed(c.inbox[0].due):
			return c.takeLocked(p)
		case until.IsZero() || c.inbox[0].due.Before(until):
			until = c.inbox[0].due
		}
		c.readable.wait(mu, until, nil)
	}
}

// takeLocked copies into p the data whose simulated network delay has passed.
func (c *conn) takeLocked(p []byte) (n int, err error) {
	for n < len(p) && len(c.inbox) > 0 && c.inbox[0].data != nil && passed(c.inbox[0].due) {
		s := &c.inbox[0]
		k := copy(p[n:], s.data)
		n += k
		if s.data = s.data[k:]; len(s.data) == 0 {
			c.inbox = c.inbox[1:]
		}
	}
	if n == 0 {
		return 0, io.EOF
	}
	c.unread -= n
	c.peer.writable.fire()
	return n, nil
}

func (c *conn) Write(p []byte) (n int, err error) {
	mu := &c.host.net.mu
	mu.Lock()
	defer mu.Unlock()
	for c.writing {
		c.writable.wait(mu, time.Time{}, nil)
	}
	c.writing = true
	defer func() {
		c.writing = false
		c.writable.fire()
	}()
	for {
		if err := c.errLocked(c.writeBy); err != nil {
			return n, opError("write", err)
		}
		if c.finished || c.refusedLocked() {
			return n, opError("write", syscall.EPIPE)
		}
		k := min(len(p)-n, max(c.windowLocked()-c.peer.unread, 0)) // the window shrinks with the line's rate
		if k > 0 {
			c.sendLocked(bytes.Clone(p[n : n+k]))
		}
		if n += k; n == len(p) {
			return n, nil
		}
		if k == 0 {
			c.writable.wait(mu, c.writeBy, nil)
		}
	}
}

// windowLocked returns the number of unread bytes at which a Write blocks. Like TCP's buffers, it
// grows to keep a long line busy.
func (c *conn) windowLocked() int {
	return Window + int(float64(c.out.line.Rate)*c.host.net.delayLocked(c.host.name, c.peer.host.name).Seconds())
}

func (c *conn) sendLocked(data []byte) {
	p, n := c.peer, c.host.net
	wasEmpty, delay := len(p.inbox) == 0, n.delayLocked(c.host.name, p.host.name)
	for rest := data; ; {
		size := len(rest)
		if c.out.line != (Line{}) {
			size = min(size, tcpPayload)
		}
		left, lost := c.out.transmit(size + tcpHeader*max((size+tcpPayload-1)/tcpPayload, 1))
		if lost {
			left = left.Add(delay + n.delayLocked(p.host.name, c.host.name))
		}
		p.inbox = append(p.inbox, segment{rest[:size], left.Add(delay)})
		if rest = rest[size:]; len(rest) == 0 {
			break
		}
	}
	p.unread += len(data)
	c.out.written += int64(len(data))
	if p.closed {
		c.readable.fire() // wake this end's reader, which now gets a connection reset
	} else if wasEmpty {
		p.readable.fire()
	}
}

// update changes this end and wakes its reader and writer.
func (c *conn) update(change func()) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	change()
	c.readable.fire()
	c.writable.fire()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error      { return c.update(func() { c.readBy, c.writeBy = t, t }) }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.update(func() { c.readBy = t }) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.update(func() { c.writeBy = t }) }
func (c *conn) CloseWrite() error                  { return c.update(c.finishLocked) }
func (c *conn) Close() error                       { return c.update(c.closeLocked) }

func (c *conn) finishLocked() {
	if !c.finished && !c.host.silent {
		c.sendLocked(nil)
	}
	c.finished = true
}

func (c *conn) closeLocked() {
	c.finishLocked()
	c.closed, c.inbox = true, nil
	delete(c.host.net.conns, c)
	c.readable.fire()
	c.writable.fire()
	c.peer.writable.fire()
}
