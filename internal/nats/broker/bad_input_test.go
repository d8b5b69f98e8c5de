package broker

import (
	"context"
	"io"
	mrand "math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
)

// TestBadInput throws garbage at the server while a healthy client works.
func TestBadInput(t *testing.T) {
	s := run(t, Options{MaxPending: 2 << 20})
	// Some of the garbage is well-formed enough to reach the service.
	ignore := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	svc, nc := dial(t, s, ignore), dial(t, s)
	_, err := svc.Subscribe("svc", func(m *nats.Msg) { _ = m.Respond(m.Data) })
	check(t, err)
	check(t, svc.Flush())
	ctx, cancel := context.WithCancel(t.Context())
	var healthy sync.WaitGroup
	var served int
	healthy.Go(func() {
		for ctx.Err() == nil {
			m, err := nc.Request("svc", []byte("ping"), testwait.Patience)
			if err != nil || string(m.Data) != "ping" {
				t.Errorf("healthy client: %v", err)
				return
			}
			served++
		}
	})
	rnd := mrand.New(mrand.NewPCG(3, 4))
	noise := func(n int) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(rnd.Uint32())
		}
		return string(b)
	}
	inputs := []string{
		"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"\x16\x03\x01" + noise(500),
		quiet + "PUB svc 1000000\r\nshort\r\n",
		quiet + "PUB svc 3\r\nmuch longer than that\r\n",
		quiet + "PUB svc 1048577\r\n",
		quiet + "HPUB svc 1048576 1048576\r\n" + strings.Repeat("A: b\r\n", 174762) + "\r\n\r\n\r\n",
		quiet + "HPUB svc 999999999999 1\r\n",
		"CONNECT {" + strings.Repeat("[", 4000) + "\r\n",
		"CONNECT " + strings.Repeat("x", 10<<20),
		quiet + "SUB " + strings.Repeat("a.", 5<<20) + " 1\r\n",
		quiet + strings.Repeat("PING\r\n", 200000),
		quiet + strings.Repeat("SUB > 1\r\nUNSUB 1\r\n", 5000),
		strings.Repeat("\r\n", 1000),
		strings.Repeat("P", 100000),
		quiet + "PUB " + strings.Repeat(" ", 4000) + "a 0\r\n\r\n",
	}
	for range 30 {
		inputs = append(inputs, noise(2000), quiet+[]string{"PUB ", "SUB ", "HPUB ", "UNSUB ", "CONNECT "}[rnd.IntN(5)]+noise(300))
	}
	var before runtime.MemStats
	runtime.ReadMemStats(&before)
	var wg sync.WaitGroup
	gate := make(chan struct{}, 8)
	for _, in := range inputs {
		gate <- struct{}{}
		wg.Add(1)
		go func() {
			defer func() { <-gate; wg.Done() }()
			conn, err := net.Dial("tcp", s.Addr().String())
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = conn.Close() }()
			_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
			_, _ = io.WriteString(conn, in) // the test reads no responses until this write has returned
			_ = conn.(*net.TCPConn).CloseWrite()
			_, _ = io.Copy(io.Discard, conn)
		}()
	}
	wg.Wait()
	cancel()
	healthy.Wait()
	testwait.Until(t, "bad clients are gone", func() bool { return s.Stats().Connections == 2 })
	if served == 0 || nc.Stats().Reconnects+svc.Stats().Reconnects != 0 {
		t.Errorf("healthy client: %d requests, reconnected %d times", served, nc.Stats().Reconnects)
	}
	var after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); effort.Idle() && grown > 64<<20 {
		t.Errorf("heap has grown by %d bytes", grown)
	}
	if n := s.Account().index.Len(); n != 2 {
		t.Errorf("%d subscriptions left, want 2", n)
	}
}
