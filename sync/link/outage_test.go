package link

import (
	"testing"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// monthly returns the edge's traffic during the time d, as megabytes a month.
func (s *site) monthly(d time.Duration) float64 {
	before := s.bytes.Load()
	time.Sleep(d)
	return float64(s.bytes.Load()-before) * float64(30*24*time.Hour) / float64(d) / 1e6
}

// usedUp gives the edges a monthly budget that is used up. The slow rounds then begin after two minutes.
func (s *site) usedUp() {
	s.options = func(o *EdgeOptions) {
		o.Budget = func() *fleet.Budget { return &fleet.Budget{Monthly: 1e6, Used: 1e6} }
	}
}

// linkedWithin waits for a link, and checks how long that takes.
func (s *site) linkedWithin(e *Edge, limit time.Duration) {
	s.t.Helper()
	for began := time.Now(); !e.Status().Connected; time.Sleep(time.Second) {
		if time.Since(began) > limit {
			s.t.Fatalf("no link after %v: %+v", limit, e.Status())
		}
	}
}

func revoke(o *HubOptions) {
	o.Admit = func(*auth.Identity) error { return &frame.Error{Code: frame.CodeDenied, Text: "revoked"} }
}

func TestCostOfAnOutage(t *testing.T) {
	cut := func(s *site) { s.line.Partition([]string{"edge"}, []string{"hub"}) }
	refuse := func(s *site) { s.runHub(revoke) }
	for name, c := range map[string]struct {
		prepare, fail func(*site)
		back          time.Duration
	}{
		"QUIC":             {func(*site) {}, cut, 35 * time.Second},
		"TCP":              {func(s *site) { s.dropUDP.Store(true) }, cut, 35 * time.Second},
		"no knocks":        {func(s *site) { s.dropKnocks.Store(true); s.refuseTCP.Store(true) }, cut, 15 * time.Minute},
		"only knocks":      {func(*site) {}, func(s *site) { s.mtu.Store(100); s.refuseTCP.Store(true); s.runHub(nil) }, 15 * time.Minute},
		"refused":          {func(*site) {}, refuse, 15 * time.Minute},
		"refused over TCP": {func(s *site) { s.dropUDP.Store(true) }, refuse, 15 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			simulateSite(t, 40*time.Millisecond, func(s *site) {
				s.usedUp()
				c.prepare(s)
				e := s.runEdge(func(c *EdgeConfig) { c.URLs = append(c.URLs, "quic://198.18.9.1", "quic://198.18.9.2") })
				time.Sleep(10 * time.Second)
				c.fail(s)
				time.Sleep(5 * time.Minute)
				mb := s.monthly(8 * 14 * time.Minute)
				t.Logf("%.1f MB a month", mb)
				if mb > 25 || e.Status().Connected {
					t.Errorf("want at most 25 MB without a link: %+v", e.Status())
				}
				s.line.Heal()
				s.mtu.Store(0)
				s.runHub(nil)
				s.linkedWithin(e, c.back)
			})
		})
	}
}

// Under a monthly budget only the first round dials, and a knock brings the link back at once.
func TestMeteredEdgeKnocks(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		e := s.runEdge(nil)
		time.Sleep(10 * time.Second)
		s.hub.Close()
		if time.Sleep(100 * time.Second); e.Status().Attempts != 1 {
			t.Errorf("%d dials", e.Status().Attempts)
		}
		s.runHub(nil)
		s.linkedWithin(e, time.Second)
	})
}

// A request to a proxy costs far more than a knock, so a metered edge soon makes them rare.
func TestMeteredEdgeSparesItsProxy(t *testing.T) {
	simulateSite(t, 2*time.Millisecond, func(s *site) {
		s.options = func(o *EdgeOptions) {
			o.Budget = func() *fleet.Budget { return &fleet.Budget{Monthly: 5e6} }
		}
		s.runHub(alsoAt443)
		s.runProxy(false)
		e := s.runEdge(through("u:p@proxy:3128"))
		s.linkedWithin(e, 5*time.Second)
		s.hub.Close()
		if time.Sleep(10 * time.Minute); s.tunnels.Load() > 45 {
			t.Errorf("%d requests to the proxy", s.tunnels.Load())
		}
		s.runHub(alsoAt443)
		s.linkedWithin(e, 35*time.Second)
	})
}

// In a long outage a rare dial asks the proxy for one port only.
func TestRareDialTriesOneTunnel(t *testing.T) {
	e := idleEdge(t, nil)
	to := e.targets[0]
	proxy, _ := httpproxy.Parse("https://proxy")
	to.routes = []*route{{port: "7423", proxy: proxy}, {port: webPort, proxy: proxy}}
	e.lastRoute.Store(to.routes[1])
	e.outage.settled, e.outage.dialed = time.Now(), time.Now()
	if _, r := e.slowRound(e.targets, time.Now().Add(time.Hour)); !r.dial || !r.narrow || r.only != to.routes[1] {
		t.Errorf("%+v", r)
	}
}

// Without a budget the slow rounds begin after an hour.
func TestSlowRoundsBegin(t *testing.T) {
	e := idleEdge(t, nil)
	for down, want := range map[time.Duration]bool{59 * time.Minute: false, time.Hour: true} {
		if e.outage.began = time.Now().Add(-down); e.slowedDown() != want {
			t.Errorf("after %v: want %v", down, want)
		}
	}
}

// The quick rounds leave no debt that would keep the first slow ones from knocking.
func TestFirstSlowRoundsKnock(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		e := s.runEdge(nil)
		time.Sleep(10 * time.Second)
		s.line.Partition([]string{"edge"}, []string{"hub"})
		time.Sleep(4 * time.Minute)
		s.line.Heal()
		s.linkedWithin(e, 35*time.Second)
	})
}
