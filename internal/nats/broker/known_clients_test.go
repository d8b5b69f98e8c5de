package broker

import (
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker/known"
	"petiole/internal/testkit/testwait"
)

func TestFailedHandshakeLocksOutAKnownClient(t *testing.T) {
	ca, table := newAuthority(t), known.New([]known.Record{{IP: "127.0.0.1"}})
	s := run(t, Options{TLS: ca.server(t), TLSOptions: TLSOptions{First: true, Timeout: testwait.Patience}, Known: func() *known.Table { return table }})
	var events atomic.Int32
	s.Observe(func(*ConnEvent) { events.Add(1) })
	after := func(what string, seen int32, want int) {
		t.Helper()
		testwait.Until(t, what, func() bool { return events.Load() == seen })
		if got := table.LockedOut(time.Now().Add(time.Minute)); len(got) != want {
			t.Errorf("after %s, %v are locked out, want %d", what, got, want)
		}
	}
	probe, err := net.Dial("tcp", s.Addr().String())
	check(t, err)
	probe.Close()
	after("a probe of the port", 1, 0)
	if _, err := tls.Dial("tcp", s.Addr().String(), &tls.Config{RootCAs: newAuthority(t).pool}); err == nil {
		t.Fatal("the client trusts a foreign authority")
	}
	after("a refused certificate", 2, 1)
	dial(t, s, nats.Secure(&tls.Config{RootCAs: ca.pool}), nats.TLSHandshakeFirst())
	after("a login", 3, 0)
}
