package broker

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLockouts(t *testing.T) {
	for _, c := range []struct {
		ip, server string
		pause      time.Duration
		want       int
	}{
		{"192.168.7.2", "203.0.113.1:4222", 20 * time.Second, 1},
		{"192.168.7.2", "203.0.113.1:4222", time.Second, 0},
		{"192.168.7.2", "203.0.113.1:4222", time.Hour, 0},
		{"203.0.113.9", "203.0.113.1:4222", 20 * time.Second, 1},
		{"198.51.100.9", "203.0.113.1:4222", 20 * time.Second, 0},
		{"2001:db8::9", "[2001:db8::1]:4222", 20 * time.Second, 1},
		{"2001:db8:1::9", "[2001:db8::1]:4222", 20 * time.Second, 0},
		{"", "pipe", 20 * time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := new(Server)
			for range lockoutFailures {
				time.Sleep(c.pause)
				s.lockouts.failed(c.ip, "till", c.server)
				s.lockouts.succeeded(c.ip, "scale")
			}
			got := s.LockedOut()
			time.Sleep(2 * lockoutFor)
			if later := s.LockedOut(); len(got) != c.want || len(later) > 0 {
				t.Errorf("%+v: locked out are %q, and later %q", c, got, later)
			}
		})
	}
}
