package broker

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"time"

	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/websocket"
	"petiole/internal/nats/wire"
)

// This file sends protocol lines to a client, and closes connections.

var (
	lineOK   = []byte("+OK\r\n")
	linePing = []byte("PING\r\n")
	linePong = []byte("PONG\r\n")
)

// reply queues protocol text for this client. It is sent once the input from the current read has
// been processed.
func (c *client) reply(text []byte) {
	c.text(text, true)
}

// text queues protocol text for this client. If batch is true, the caller must be the client's read
// loop, and the text is sent once the input from the current socket read has been processed.
//
// Every line of the NATS protocol passes here, except messages and the -ERR in client.finish. A
// connection that speaks MQTT gets none.
func (c *client) text(text []byte, batch bool) {
	if c.foreign.Load() != nil {
		return
	}
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.admits(len(text)) {
		copy(o.room(len(text)), text)
		if batch {
			c.pub.touch(c)
		}
		if c.srv.set.Load().Trace {
			c.trace("->>", text)
		}
	}
}

func (c *client) ok() {
	if c.verbose {
		c.reply(lineOK)
	}
}

// sendErr sends -ERR to the client at once. The connection stays open.
func (c *client) sendErr(text string) {
	line := make([]byte, 0, len(text)+10)
	line = append(append(append(line, "-ERR '"...), text...), "'\r\n"...)
	c.text(line, false)
	c.flush()
}

// sendErrSoon queues -ERR. It is sent once the input from the current read has been processed.
func (c *client) sendErrSoon(text string) {
	c.reply([]byte("-ERR '" + text + "'\r\n"))
}

func (c *client) violation(text string) {
	c.log.Warn("client violates its permissions", "cid", c.info.Load().ID, "user", secret.Mask(c.info.Load().User), "violation", text)
	c.sendErrSoon(text)
}

var (
	errSlowDeadline = fmt.Errorf("%w: read nothing within the write deadline", wire.ErrSlowConsumer)
	errSlowPending  = fmt.Errorf("%w: too many bytes pending", wire.ErrSlowConsumer)
	errShutdown     = errors.New("server shut down")
)

// After sending a fatal error, the server reads and discards the client's input, up to the
// following limits of time and bytes. Closing a socket with unread input sends a TCP reset, which
// could make the client miss the error.
const (
	lingerTime  = 500 * time.Millisecond
	lingerBytes = 4 << 20
)

// clientError is an error that a client reported by "-ERR".
type clientError struct{ text string }

func (e *clientError) Error() string { return "the client reports an error: " + strconv.Quote(e.text) }

// fail sends err and ends the connection.
func (c *client) fail(err *wire.Error) { c.finish(err, err.Error()) }

// finish sends text as -ERR, unless it is empty, and closes the connection after the queue is
// written. An MQTT client gets its protocol's last packet instead.
func (c *client) finish(why error, text string) {
	if c.closing.Swap(true) {
		return
	}
	c.setCloseReason(why)
	o := &c.out
	o.mu.Lock()
	if o.closed {
		o.mu.Unlock()
		return
	}
	if k := c.foreign.Load(); k != nil {
		if last := k.farewell(why); len(last) > 0 {
			copy(o.room(len(last)), last)
		}
	} else if text != "" {
		line := "-ERR '" + text + "'\r\n"
		copy(o.room(len(line)), line)
		if c.srv.set.Load().Trace {
			c.trace("->>", []byte(line))
		}
	}
	if c.ws != nil {
		c.queueClose(CloseStatus(why))
	}
	o.closed, o.finish = true, true
	idle := !o.flushing && len(o.segs) == 0
	o.mu.Unlock()
	if idle {
		c.halfClose()
		return
	}
	c.flush()
}

// halfClose ends the sending side; the read loop ends soon after.
func (c *client) halfClose() {
	_ = c.sock.SetReadDeadline(time.Now().Add(lingerTime))
	if hc, ok := c.sock.(interface{ CloseWrite() error }); !ok || hc.CloseWrite() != nil {
		_ = c.sock.Close()
	}
}

// drain writes the queue to a client that has half-closed its connection, because it may still be
// reading. The client gets no new messages, and has WriteDeadline to read the rest.
func (c *client) drain() {
	c.unsubscribeAll()
	c.out.mu.Lock()
	if c.ws != nil && !c.out.closed {
		c.queueClose(cmp.Or(c.ws.in.CloseStatus(), websocket.StatusNormal), "")
	}
	c.out.closed = true
	c.out.mu.Unlock()
	c.flush()
	t := time.NewTimer(c.srv.set.Load().WriteDeadline)
	defer t.Stop()
	if hc, ok := c.conn.(interface{ CloseWrite() error }); below(&c.out, 1, t.C) && ok {
		_ = hc.CloseWrite() // with TLS this sends close_notify
	}
}

// disconnect ends the connection at once. The read loop cleans up.
func (c *client) disconnect(why error) {
	c.closing.Store(true)
	c.setCloseReason(why)
	o := &c.out
	o.mu.Lock()
	o.closed = true
	o.drop()
	o.mu.Unlock()
	_ = c.sock.Close()
}

func (c *client) setCloseReason(why error) {
	c.mu.Lock()
	if c.why == nil {
		c.why = why
	}
	if c.end != nil {
		c.end(c.why)
	}
	c.mu.Unlock()
}
