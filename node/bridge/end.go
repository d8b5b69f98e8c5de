package bridge

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"petiole/internal/mqtt/packet"
)

const (
	// readAhead is how many packets may wait in [end.input]. The answers to those of one read then share a write.
	readAhead = 32
	// maxUnsent is the size in bytes from which the queued packets wait for no others.
	maxUnsent = 32 << 10
)

// end is a client's connection to one of the two brokers. The goroutine of [end.read] owns conn until it has sent
// the first packet, and err until it has closed input. All else belongs to the splice.
type end struct {
	name    string // the subject of errors
	version packet.Version
	heard   atomic.Pointer[time.Time] // when the line has last shown life; nil until it is dialled
	amid    atomic.Bool               // a part of the next packet has arrived

	conn  net.Conn
	input chan *packet.FromServer
	err   error

	messages int                // counts the PUBLISH packets that have come
	answer   *packet.FromServer // the latest CONNACK, SUBACK or UNSUBACK
	unsent   []byte             // the packets that wait for [end.flush]
	writeErr error
}

// read dials, sends connect, and passes packets to input until the connection or ctx ends.
func (e *end) read(ctx context.Context, dial func(context.Context) (net.Conn, error), connect []byte, maxPayload int) {
	defer close(e.input)
	e.conn, e.err = dial(ctx)
	if e.err != nil {
		return
	}
	e.heard.Store(new(time.Now()))
	defer e.conn.Close()
	defer context.AfterFunc(ctx, func() { _ = e.conn.Close() })()
	_, err := e.conn.Write(connect)
	src := bufio.NewReader(e)
	for err == nil {
		var p *packet.FromServer
		if p, err = packet.ReadFromServer(src, e.version, maxPayload); err != nil {
			break
		}
		e.amid.Store(src.Buffered() > 0)
		select {
		case e.input <- p:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	e.err = e.explain(err)
}

// Read implements [io.Reader]. Each part of a long packet shows that the line is alive.
func (e *end) Read(b []byte) (int, error) {
	n, err := e.conn.Read(b)
	e.heard.Store(new(time.Now()))
	e.amid.Store(n > 0)
	return n, err
}

// arriving reports whether a packet is on its way in, and has moved within a time. Answers may wait behind it.
func (e *end) arriving(now time.Time, within time.Duration) bool {
	return e.amid.Load() && now.Sub(*e.heard.Load()) < within
}

// slowly returns how long so many bytes take on a line of 8 kbit/s.
func slowly(bytes int) time.Duration { return time.Duration(bytes) * time.Millisecond }

// closeError says that a broker has ended its connection. That is how many of them refuse something.
type closeError struct {
	end  *end
	code packet.Reason // of its DISCONNECT, or 0
}

func (c *closeError) Error() string {
	if c.code == 0 {
		return c.end.name + " has closed the connection"
	}
	return fmt.Sprintf("%s has closed the connection with code %v", c.end.name, c.code)
}

func (e *end) explain(err error) error {
	_, malformed := errors.AsType[*packet.Error](err)
	switch {
	case malformed:
		return fmt.Errorf("%s does not speak MQTT %v (%w); check the URL's scheme and port", e.name, e.version, err)
	case isClose(err):
		return &closeError{end: e}
	}
	return fmt.Errorf("the connection to %s has failed: %w", e.name, err)
}

// isClose reports whether an error of a read or a write comes from the other side's close.
func isClose(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok { // systems differ in their codes for a reset
		return !op.Timeout() && !errors.Is(err, net.ErrClosed) && op.Op != "remote error"
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// send writes a packet at once, after those that are queued.
func (e *end) send(b []byte) {
	e.unsent = append(e.unsent, b...)
	e.flush()
}

// flush writes the queued packets. A failure closes the connection, and so ends input.
func (e *end) flush() {
	b := e.unsent
	if len(b) == 0 {
		return
	}
	e.unsent = b[:0]
	if cap(b) > 4*maxUnsent {
		e.unsent = nil
	}
	began := time.Now()
	_ = e.conn.SetWriteDeadline(began.Add(keepAlive + slowly(len(b))))
	_, err := e.conn.Write(b)
	switch {
	case err != nil && e.writeErr == nil:
		e.writeErr = err
		_ = e.conn.Close()
	case err == nil && time.Since(began) >= time.Second: // the line has made room, and nobody could take the answers
		e.heard.Store(new(time.Now()))
	}
}

// publish queues a PUBLISH.
func (e *end) publish(head packet.PublishHead, payload []byte) {
	e.unsent = append(head.Append(e.unsent, e.version, len(payload)), payload...)
	if len(e.unsent) >= maxUnsent {
		e.flush()
	}
}

// acknowledge queues the answer to a PUBLISH, as its QoS demands.
func (e *end) acknowledge(p *packet.FromServer) {
	switch p.QoS {
	case 1:
		e.unsent = packet.AppendAck(e.unsent, e.version, packet.Puback, p.ID, packet.Success, nil)
	case 2: // another client has subscribed in the bridge's session
		e.unsent = packet.AppendAck(e.unsent, e.version, packet.Pubrec, p.ID, packet.Success, nil)
	}
}

// failure returns why input has ended.
func (e *end) failure() error {
	closedHere := errors.Is(e.err, net.ErrClosed) || errors.Is(e.err, io.ErrClosedPipe)
	switch {
	case !closedHere || e.writeErr == nil:
		return e.err
	case isClose(e.writeErr):
		return &closeError{end: e}
	}
	return fmt.Errorf("cannot write to %s: %w", e.name, e.writeErr)
}
