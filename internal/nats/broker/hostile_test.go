package broker

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
)

// heap returns the bytes in use after a garbage collection.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse + m.StackInuse)
}

// p99 returns the 99th percentile of the request latency between two clients of s. It takes the
// best of several rounds of measurement, to filter out other load on the machine.
func p99(tb testing.TB, s *Server, rounds int) time.Duration {
	tb.Helper()
	svc, c := rawDial(tb, s), rawDial(tb, s)
	for _, r := range []*raw{svc, c} {
		_ = r.conn.SetDeadline(time.Now().Add(time.Minute))
	}
	svc.send(quiet + "SUB svc 1\r\nPING\r\n")
	svc.expect("PONG\r\n")
	c.send(quiet + "SUB r.1 1\r\nPING\r\n")
	c.expect("PONG\r\n")
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		req := make([]byte, len("MSG svc 1 r.1 2\r\nhi\r\n"))
		for {
			if _, err := io.ReadFull(svc.r, req); err != nil {
				return
			}
			if _, err := io.WriteString(svc.conn, "PUB r.1 2\r\nho\r\n"); err != nil {
				return
			}
		}
	}()
	best := time.Hour
	times := make([]time.Duration, 400)
	for range rounds {
		for i := range times {
			began := time.Now()
			c.send("PUB svc r.1 2\r\nhi\r\n")
			c.expect("MSG r.1 1 2\r\nho\r\n")
			times[i] = time.Since(began)
		}
		slices.Sort(times)
		best = min(best, times[len(times)*99/100])
	}
	_ = svc.conn.Close()
	_ = c.conn.Close()
	<-stop
	return best
}

// TestHalfOpen runs a working client beside thousands of connections that never send CONNECT. Some
// are plain, and some are stuck in a TLS handshake.
func TestHalfOpen(t *testing.T) {
	n := halfOpenConns(t)
	if testing.Short() || !effort.Full() {
		n = min(n, 500)
	}
	ca := newAuthority(t)
	plain := run(t, Options{})
	secure := run(t, Options{TLS: ca.server(t), TLSOptions: TLSOptions{Optional: true, Timeout: time.Minute}, AuthTimeout: time.Minute})
	before := max(p99(t, plain, 5), p99(t, secure, 5))
	// The first bytes of a ClientHello of 512 bytes.
	hello := []byte{recordHandshake, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}
	used := heap()
	conns := make([]net.Conn, 0, n)
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	for i := range n {
		s := plain
		if i%2 == 1 {
			s = secure
		}
		c, err := net.Dial("tcp", s.Addr().String())
		check(t, err)
		conns = append(conns, c)
		switch i % 4 {
		case 1:
			_, err = c.Write(hello)
		case 2:
			_, err = c.Write([]byte("CONN"))
		}
		check(t, err)
	}
	testwait.Until(t, "all to be taken", func() bool { return len(plain.Conns())+len(secure.Conns()) == n })
	per := (heap() - used) / int64(n)
	// Every request must be answered. The latency is judged by test/faults/badinput, which has its
	// own processes and can wait for a quiet machine.
	after := max(p99(t, plain, 5), p99(t, secure, 5))
	t.Logf("p99 %v before, %v with %d connections half open, %d bytes each", before, after, n, per)
	if effort.Idle() && per > 40<<10 {
		t.Errorf("%d bytes for a connection that does nothing", per)
	}
}

// TestHalfOpenEnds checks that a connection that does not finish its login or handshake is closed
// after the timeout.
func TestHalfOpenEnds(t *testing.T) {
	ca := newAuthority(t)
	opts := Options{AuthToken: "t", AuthTimeout: 300 * time.Millisecond, TLS: ca.server(t), TLSOptions: TLSOptions{Optional: true, Timeout: 300 * time.Millisecond}}
	s := run(t, opts)
	for i := range 200 {
		c, err := net.Dial("tcp", s.Addr().String())
		check(t, err)
		defer c.Close()
		if i%2 == 0 {
			_, _ = c.Write([]byte{recordHandshake, 3, 1, 2, 0}) // ignore the error: the server may already have closed the connection
		}
	}
	testwait.Until(t, "all to be taken", func() bool { return s.Stats().TotalConns == 200 })
	testwait.Until(t, "all to be gone", func() bool { return len(s.Conns()) == 0 })
	opts.AuthTimeout, opts.TLSOptions.Timeout = testwait.Patience, testwait.Patience
	check(t, s.Reload(opts))
	tc := tls.Client(rawDial(t, s).conn, &tls.Config{RootCAs: ca.pool, ServerName: "127.0.0.1"})
	check(t, tc.Handshake())
}

// TestAnnouncedIsNotAllocated checks that the server does not allocate the size that a PUB
// announces before the payload arrives.
func TestAnnouncedIsNotAllocated(t *testing.T) {
	const n, size = 200, 8 << 20
	s := run(t, Options{MaxPayload: size})
	used := heap()
	for i := range n {
		r := rawDial(t, s)
		verb := fmt.Sprintf("PUB a %d\r\n", size)
		if i%2 == 1 {
			verb = fmt.Sprintf("HPUB a %d %d\r\n", size, size)
		}
		r.send(quiet + verb + strings.Repeat("x", 100))
	}
	testwait.Until(t, "all to be read", func() bool {
		c := s.Conns()
		return len(c) == n && !slices.ContainsFunc(c, func(c ConnInfo) bool { return c.Lang != "" })
	})
	if per := (heap() - used) / n; effort.Idle() && per > 160<<10 {
		t.Errorf("%d bytes for a message of which 100 arrived", per)
	}
	r := rawDial(t, s)
	r.send(quiet + "PING\r\n")
	r.expect("PONG\r\n")
}

// TestFloods sends endless or oversized operations. The server must close the connection with the
// reason, and use only one buffer.
func TestFloods(t *testing.T) {
	s := run(t, Options{})
	used := heap()
	many := func(s string, n int) string { return strings.Repeat(s, n/len(s)) }
	for name, tt := range map[string]struct{ begin, more, want string }{
		"a line without end":         {"SUB ", many("a", 1<<20), "-ERR 'maximum control line exceeded'\r\n"},
		"CONNECT without end":        {`CONNECT {"name":"`, many("a", 1<<20), "-ERR 'maximum control line exceeded'\r\n"},
		"tokens without end":         {"PUB a", many(".a", 1<<20), "-ERR 'maximum control line exceeded'\r\n"},
		"blanks without end":         {"PING", many(" ", 1<<20), "-ERR 'maximum control line exceeded'\r\n"},
		"noise":                      {"\x00\x01\x02", many("\xff\xfe", 1<<20), "-ERR 'Unknown Protocol Operation'\r\n"},
		"a message that is too long": {"PUB a 10000000\r\n", many("x", 1<<20), "-ERR 'Maximum Payload Violation'\r\n"},
		"headers that are too long":  {`CONNECT {"headers":true,"verbose":false}` + "\r\nHPUB a 10000000 10000000\r\n", many("a: b\r\n", 1<<20), "-ERR 'Maximum Payload Violation'\r\n"},
		"a length of many digits":    {"PUB a " + strings.Repeat("9", 3000) + "\r\n", many("x", 1<<20), "-ERR 'Maximum Payload Violation'\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r := rawDial(t, s)
			r.send(quiet)
			go func() {
				// The server may close the connection meanwhile.
				_, err := io.WriteString(r.conn, tt.begin)
				for i := 0; i < 10 && err == nil; i++ {
					_, err = io.WriteString(r.conn, tt.more)
				}
			}()
			r.expect(tt.want)
			rest, _ := io.ReadAll(r.r) // may end in a reset, because the client kept sending
			if len(rest) > 0 {
				t.Errorf("then %q", rest)
			}
		})
	}
	testwait.Until(t, "all to be gone", func() bool { return len(s.Conns()) == 0 })
	if grown := heap() - used; effort.Idle() && grown > 16<<20 {
		t.Errorf("%d bytes more in use", grown)
	}
}

// TestHeaderBomb sends the largest possible header, with as many fields as fit. Clients with header
// support get it, and others get the message without it. The time must not depend on the number of
// fields.
func TestHeaderBomb(t *testing.T) {
	s := run(t, Options{})
	hdr := "NATS/1.0\r\n" + strings.Repeat("a:\r\n", (1<<20-14)/4) + "\r\n"
	with, without, pub := rawDial(t, s), rawDial(t, s), rawDial(t, s)
	with.send(quiet + "SUB a 1\r\nPING\r\n")
	with.expect("PONG\r\n")
	without.send(`CONNECT {"verbose":false}` + "\r\nSUB a 1\r\nPING\r\n")
	without.expect("PONG\r\n")
	const n = 20
	go func() {
		_, _ = io.WriteString(pub.conn, quiet)
		for range n {
			_, _ = fmt.Fprintf(pub.conn, "HPUB a %d %d\r\n%s\r\n", len(hdr), len(hdr), hdr)
		}
	}()
	began := time.Now()
	for range n {
		with.expect(fmt.Sprintf("HMSG a 1 %d %d\r\n", len(hdr), len(hdr)))
		got := make([]byte, len(hdr)+2)
		_, err := io.ReadFull(with.r, got)
		check(t, err)
		if !bytes.Equal(got[:len(hdr)], []byte(hdr)) {
			t.Fatal("the header changed")
		}
		without.expect("MSG a 1 0\r\n\r\n")
	}
	if took := time.Since(began); effort.Idle() && took > testwait.Patience/2 {
		t.Errorf("%v for %d messages", took, n)
	}
}
