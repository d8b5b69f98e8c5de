package broker

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/testwait"
)

// only returns the server's only client.
func only(t *testing.T, s *Server) *client {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.clients) != 1 {
		t.Fatalf("%d clients", len(s.clients))
	}
	for _, c := range s.clients {
		return c
	}
	return nil
}

// pipeDial returns an in-process client. No kernel buffer lies between it and the server, so the
// server can write only as much as the client reads.
func pipeDial(t *testing.T, s *Server) *raw {
	t.Helper()
	conn, err := s.InProcessConn()
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
	r := &raw{tb: t, conn: conn, r: bufio.NewReader(conn)}
	r.info, err = r.r.ReadString('\n')
	check(t, err)
	return r
}

// TestOwnPace makes a client cause far more messages to itself than MaxPending allows. The client
// must get all of them, although it starts to read only after the server has stopped reading from
// it.
func TestOwnPace(t *testing.T) {
	const maxPending, total = 4 << 20, 24 << 20
	for name, tc := range map[string]struct {
		subs, size int // the number of subscriptions that get each message, and the message size in bytes
		answered   bool
	}{
		"small messages":            {1, 1 << 10, false},
		"messages of the size":      {1, maxPending, false},
		"many subscriptions":        {12, 1 << 20, false},
		"answers to small requests": {1, 1 << 20, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := run(t, Options{MaxPayload: maxPending, MaxPending: maxPending}, func(s *Server) { s.stallMax = time.Microsecond })
			data := bytes.Repeat([]byte("x"), tc.size)
			_, err := s.Account().Handle("ask", func(m *Msg) { m.Respond(nil, data) })
			check(t, err)
			r := rawDial(t, s)
			_ = r.conn.SetDeadline(noDeadline)
			r.send(quiet)
			for i := range tc.subs {
				r.send(fmt.Sprintf("SUB own %d\r\n", i))
			}
			r.send("PING\r\n")
			r.expect("PONG\r\n")
			one := fmt.Sprintf("PUB own %d\r\n%s\r\n", tc.size, data)
			if tc.answered {
				one = "PUB ask own 0\r\n\r\n"
			}
			n := total / tc.size / tc.subs
			sent := make(chan error, 1)
			go func() {
				_, err := io.WriteString(r.conn, strings.Repeat(one, n)+"PING\r\n")
				sent <- err
			}()
			c := only(t, s)
			testwait.Until(t, "the client is held back", func() bool {
				c.out.mu.Lock()
				defer c.out.mu.Unlock()
				return c.out.wake != nil || c.out.dropped
			})
			want := n * tc.subs * len(fmt.Sprintf("MSG own 0 %d\r\n%s\r\n", tc.size, data))
			if tc.subs > 10 {
				want += n * (tc.subs - 10) // add a byte for each subscription ID that has two digits
			}
			if got, err := io.CopyN(io.Discard, r.r, int64(want)); err != nil {
				t.Fatalf("%d of %d bytes: %v", got, want, err)
			}
			r.expect("PONG\r\n")
			check(t, <-sent)
			if st := s.Stats(); st.SlowConsumers != 0 {
				t.Errorf("%+v", st)
			}
		})
	}
}

// TestOwnPaceFits fills a client's queue so that the largest payload still fits, but its control
// line does not. The client must get that message too.
func TestOwnPaceFits(t *testing.T) {
	const size = 512 << 10
	s := run(t, Options{MaxPayload: size, MaxPending: 2 * size})
	r := pipeDial(t, s)
	r.send(quiet + "SUB own 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	half := size - len("MSG own 1 524266\r\n\r\n")
	first := fmt.Sprintf("%d\r\n%s\r\n", half, strings.Repeat("x", half))
	second := fmt.Sprintf("%d\r\n%s\r\n", size, strings.Repeat("y", size))
	sent := make(chan error, 1)
	go func() {
		_, err := io.WriteString(r.conn, "PUB own "+first+"PUB own "+second)
		sent <- err
	}()
	c := only(t, s)
	testwait.Until(t, "the client is held back", func() bool {
		c.out.mu.Lock()
		defer c.out.mu.Unlock()
		return c.out.wakeAt > c.out.low || c.out.dropped
	})
	r.expect("MSG own 1 " + first + "MSG own 1 " + second)
	check(t, <-sent)
}

// TestOwnPaceEnds checks that a client that fills its own queue and never reads is disconnected.
func TestOwnPaceEnds(t *testing.T) {
	s := run(t, Options{MaxPending: 4 << 20}, func(s *Server) { s.stallMax = time.Microsecond })
	r := rawDial(t, s)
	check(t, reload(s, Options{MaxPending: 4 << 20, WriteDeadline: 100 * time.Millisecond})) // set the write deadline only now, because it would have been too short for sending INFO
	r.send(quiet + "SUB own 1\r\n")
	one := "PUB own 65536\r\n" + strings.Repeat("x", 65536) + "\r\n"
	for {
		if _, err := io.WriteString(r.conn, one); err != nil {
			break
		}
	}
	testwait.Until(t, "it is counted", func() bool { return s.Stats().SlowConsumers > 0 }) // the counter rises only after the client has been disconnected
	if st := s.Stats(); st.SlowConsumers != 1 || st.Connections != 0 {
		t.Errorf("%+v", st)
	}
}

// TestBehindLargest checks that small messages and PONGs can be queued after an unread message of
// the largest size.
func TestBehindLargest(t *testing.T) {
	const size = 1 << 20
	s := run(t, Options{MaxPayload: size, MaxPending: size, WriteDeadline: time.Hour})
	r := pipeDial(t, s)
	r.send(quiet + "SUB a 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	data := bytes.Repeat([]byte("x"), size)
	s.Account().Publish("a", "", nil, data)
	s.Account().Publish("a", "", nil, []byte("small"))
	r.send("PING\r\nPING\r\n")
	want := fmt.Sprintf("MSG a 1 %d\r\n%s\r\nMSG a 1 5\r\nsmall\r\nPONG\r\nPONG\r\n", size, data)
	c := only(t, s)
	testwait.Until(t, "all is queued", func() bool {
		c.out.mu.Lock()
		defer c.out.mu.Unlock()
		return c.out.pending >= int64(len(want)) || c.out.dropped
	})
	r.expect(want)
}

// TestHalfClosed checks that a client that has half-closed gets its whole queue, including the
// responses to its last input.
func TestHalfClosed(t *testing.T) {
	const count, size = 512, 64 << 10
	ca := newAuthority(t)
	for name, o := range map[string]Options{"TCP": {WriteDeadline: testwait.Patience}, "TLS": {WriteDeadline: testwait.Patience, TLS: ca.server(t)}} {
		t.Run(name, func(t *testing.T) {
			s := run(t, o)
			var conn interface {
				io.ReadWriter
				CloseWrite() error
			}
			tcp, err := net.Dial("tcp", s.Addr().String())
			check(t, err)
			defer func() { _ = tcp.Close() }()
			_ = tcp.SetDeadline(time.Now().Add(testwait.Patience))
			_, err = bufio.NewReader(tcp).ReadString('\n')
			check(t, err)
			conn = tcp.(*net.TCPConn)
			if o.TLS != nil {
				conn = tls.Client(tcp, &tls.Config{RootCAs: ca.pool, ServerName: "127.0.0.1"})
			}
			_, err = io.WriteString(conn, quiet+"SUB a 1\r\n")
			check(t, err)
			testwait.Until(t, "it has subscribed", func() bool { return s.Account().HasInterest("a") })
			data := bytes.Repeat([]byte("x"), size)
			for range count {
				s.Account().Publish("a", "", nil, data)
			}
			_, err = io.WriteString(conn, "PING\r\n")
			check(t, err)
			check(t, conn.CloseWrite())
			testwait.Until(t, "the server knows", func() bool { return !s.Account().HasInterest("a") })
			got, err := io.ReadAll(conn)
			if want := count*(size+len("MSG a 1 65536\r\n\r\n")) + len("PONG\r\n"); err != nil || len(got) != want {
				t.Errorf("%d of %d bytes, then %v", len(got), want, err)
			}
		})
	}
}

// TestHalfClosedForGood checks that a half-closed client that does not read is disconnected.
func TestHalfClosedForGood(t *testing.T) {
	s := run(t, Options{})
	r := rawDial(t, s)
	check(t, reload(s, Options{WriteDeadline: 50 * time.Millisecond})) // set the write deadline only now, because it would have been too short for sending INFO
	r.send(quiet + "SUB a 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	for range 32 {
		s.Account().Publish("a", "", nil, make([]byte, 1<<20))
	}
	check(t, r.conn.(*net.TCPConn).CloseWrite())
	testwait.Until(t, "it is gone", func() bool { return s.Stats().Connections == 0 })
}
