package broker

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/testwait"
)

// TestStale simulates ping intervals for a client that answers and one that does not.
func TestStale(t *testing.T) {
	s := run(t, Options{PingInterval: time.Hour})
	live := dial(t, s)
	r := rawDial(t, s)
	r.send(quiet + "PING\r\n")
	r.expect("PONG\r\n")
	testwait.Until(t, "the read loops to be idle", func() bool { // wait until all input is processed, because any input counts as an answer to a PING
		s.mu.Lock()
		defer s.mu.Unlock()
		return !slices.ContainsFunc(s.admitted(), func(c *client) bool { return c.parsing.Load() })
	})
	tick := func(id uint64) {
		s.mu.Lock()
		c := s.clients[id]
		s.mu.Unlock()
		c.pingTick()
	}
	answers, mute := s.Conns()[0].ID, s.Conns()[1].ID
	for i := range 4 {
		tick(answers)
		testwait.Until(t, "the answer to a ping", func() bool { return s.clientPings(answers) == 0 })
		if i < 3 {
			tick(mute)
		}
	}
	r.expect("PING\r\nPING\r\n-ERR 'Stale Connection'\r\n")
	r.expectEOF()
	check(t, live.Flush())
	if st := s.Stats(); st.StaleConns != 1 || live.Stats().Reconnects != 0 {
		t.Errorf("%d stale, %d reconnects", st.StaleConns, live.Stats().Reconnects)
	}
	testwait.Until(t, "round trip time", func() bool { c := s.Conns(); return len(c) == 1 && c[0].RTT > 0 })
}

// clientPings returns the number of PINGs that a client has not answered.
func (s *Server) clientPings(id uint64) int {
	s.mu.Lock()
	c := s.clients[id]
	s.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pings
}

// TestPinger checks that the timer sends PINGs.
func TestPinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := run(t, Options{NoListen: true, PingInterval: time.Second, MaxPingsOut: 3})
		r := in(t, s)
		r.send(quiet)
		r.expect("PING\r\nPING\r\nPING\r\n-ERR 'Stale Connection'\r\n")
		if took := time.Since(s.start); took != 4*time.Second {
			t.Errorf("stale after %v, want 4s", took)
		}
	})
}
