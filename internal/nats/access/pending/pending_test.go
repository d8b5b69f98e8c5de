package pending

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, evicted := NewSet(4, time.Second), ""
		var removes []func()
		for _, step := range []struct {
			name, addr string
			after      time.Duration
			admitted   bool
			evicts     string
		}{
			{"a1", "192.0.2.1", 0, true, ""},
			{"a2", "192.0.2.1", 0, true, ""},
			{"a3", "192.0.2.1", 0, true, ""},
			{"b1", "2001:db8::1", 0, true, ""},
			{"a4", "192.0.2.1", 0, false, ""}, // refused, because its address already has the most connections
			{"c1", "198.51.100.1", 0, true, "a1"},
			{"b2", "2001:db8::2", 0, true, "a2"}, // counts as the same address as b1, because both are in one /64 network
			{"b3", "2001:db8::3", 0, false, ""},
			{"b4", "2001:db8::4", time.Second, true, "b1"},
		} {
			time.Sleep(step.after)
			evicted = ""
			remove, ok := s.Add(&net.TCPAddr{IP: net.ParseIP(step.addr)}, func() { evicted = step.name })
			if ok != step.admitted || evicted != step.evicts {
				t.Errorf("%s: admitted %v in place of %q, want %v and %q", step.name, ok, evicted, step.admitted, step.evicts)
			}
			if ok {
				removes = append(removes, remove, remove)
			}
		}
		for _, remove := range removes {
			remove()
		}
		if s.n != 0 || len(s.byAddr) != 0 {
			t.Errorf("%d connections of %d addresses are left", s.n, len(s.byAddr))
		}
	})
}
