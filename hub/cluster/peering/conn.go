package peering

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
)

// Conn is a connection that carries frames.
type Conn struct {
	raw     net.Conn // the connection below TLS; closing it never blocks
	conn    net.Conn
	in      frameReader
	since   time.Time
	session *Session // nil outside Serve

	rtt, minRTT atomic.Int64
	echoed      atomic.Int64 // when this end sent the last heartbeat that the peer has echoed, measured from the time in the field since
}

func newConn(raw, conn net.Conn) *Conn {
	c := &Conn{raw: raw, conn: conn, since: time.Now()}
	c.in = frameReader{r: bufio.NewReaderSize(timedReader{c}, 64<<10), limit: maxHello}
	return c
}

// timedReader reads from the connection and detects a silent peer. It measures the silence only
// while a read is waiting, so that time in which this end applies backpressure and does not read is
// not mistaken for silence.
type timedReader struct{ *Conn }

func (r timedReader) Read(b []byte) (n int, err error) {
	s := r.session
	if s == nil {
		return r.conn.Read(b)
	}
	if s.OnRead != nil {
		defer func() { s.OnRead(n) }()
	}
	n, err = r.readWithin(b, s.Timing.Silence)
	if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	var grace time.Duration
	if s.Silent != nil {
		grace = max(s.Silent(), 0)
	}
	if grace > 0 {
		if n, err = r.readWithin(b, grace); n > 0 && s.Heard != nil {
			s.Heard()
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("it has been silent for %v", s.Timing.Silence+grace)
	}
	return n, err
}

func (r timedReader) readWithin(b []byte, d time.Duration) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(d)); err != nil {
		return 0, err
	}
	return r.conn.Read(b)
}

// Close closes the connection without waiting for the peer.
func (c *Conn) Close() { _ = c.raw.Close() }

// Remote returns the address of the other end.
func (c *Conn) Remote() string { return c.raw.RemoteAddr().String() }

// RTT returns the last round-trip time.
func (c *Conn) RTT() time.Duration { return time.Duration(c.rtt.Load()) }

// MinRTT returns the shortest round-trip time measured. Unlike RTT, it does not grow when queues
// are long.
func (c *Conn) MinRTT() time.Duration { return time.Duration(c.minRTT.Load()) }

func (c *Conn) measured(rtt time.Duration) {
	c.rtt.Store(int64(rtt))
	if least := c.MinRTT(); least == 0 || rtt < least {
		c.minRTT.Store(int64(rtt))
	}
}

// Beat queues a heartbeat. The returned function reports whether the peer has echoed it.
func (c *Conn) Beat(out *Outbox) (echoed func() bool) {
	now := time.Since(c.since)
	out.Add(func(dst []byte) []byte { return AppendNumber(dst, typeBeat, uint64(now)) })
	return func() bool { return c.echoed.Load() >= int64(now) }
}

// Session configures how [Conn.Serve] runs a connection.
type Session struct {
	Out    *Outbox
	Timing Timing
	// Frame handles each frame except heartbeats. The content is valid only during the call.
	Frame func(t Type, content []byte) error
	// Idle, if set, is called before the connection waits for input, and at its end.
	Idle func()
	// OnRead, if set, is called with the number of bytes of each read from the connection.
	OnRead func(n int)
	// Bulk asks for a large read buffer.
	Bulk bool
	// Silent, if set, is called when no input has arrived for Timing.Silence. It returns how much
	// longer to wait before the connection fails.
	Silent func() time.Duration
	// Heard, if set, is called when input arrives within the time that Silent returned.
	Heard func()
	// Fail is called at once for each error, even while Frame blocks. It must cancel the context
	// that was passed to Serve.
	Fail func(error)
}

// Serve reads, writes and sends heartbeats until ctx ends. It closes the connection and the outbox.
func (c *Conn) Serve(ctx context.Context, s Session) {
	c.session, c.in.limit = &s, maxFrame
	if s.Bulk { // read through a large buffer on top of the small one; that adds little copying, because an empty small buffer passes large reads straight through
		c.in.r = bufio.NewReaderSize(c.in.r, maxWrite)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if err := s.Out.drain(c.conn); err != nil {
			s.Fail(err)
		}
	})
	wg.Go(func() {
		for c.Beat(s.Out); retry.Sleep(ctx, s.Timing.Beat); {
			c.Beat(s.Out)
		}
		s.Out.Close()
		c.Close()
	})
	var err error
	for err == nil && ctx.Err() == nil {
		if err = c.dispatch(&s); s.Idle != nil && !c.in.more() {
			s.Idle()
		}
	}
	switch {
	case errors.Is(err, io.EOF):
		s.Fail(errors.New("it has closed the connection"))
	case err != nil:
		s.Fail(err)
	}
	if s.Idle != nil {
		s.Idle()
	}
}

func (c *Conn) dispatch(s *Session) error {
	t, content, err := c.in.next()
	if err != nil {
		return err
	}
	if t != typeBeat && t != typeEcho {
		return s.Frame(t, content)
	}
	sent, err := DecodeNumber(content)
	if err != nil {
		return err
	}
	if t == typeBeat {
		s.Out.Add(func(dst []byte) []byte { return AppendNumber(dst, typeEcho, sent) })
	} else {
		c.echoed.Store(int64(sent))
		c.measured(time.Since(c.since) - time.Duration(sent))
	}
	return nil
}

// Stream returns the connection as a plain byte stream, without frames. The connection is closed
// when ctx ends.
func (c *Conn) Stream(ctx context.Context) net.Conn {
	early, _ := c.in.r.Peek(c.in.r.Buffered()) // cannot fail
	raw := c.raw
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	return &stream{Conn: c.conn, raw: raw, early: append([]byte(nil), early...), stop: stop}
}

type stream struct {
	net.Conn
	raw   net.Conn
	early []byte // bytes that were already buffered when the handshake ended; they are read first
	stop  func() bool
}

func (s *stream) Read(b []byte) (int, error) {
	if len(s.early) == 0 {
		return s.Conn.Read(b)
	}
	n := copy(b, s.early)
	s.early = s.early[n:]
	return n, nil
}

func (s *stream) Close() error {
	s.stop()
	return s.raw.Close()
}
