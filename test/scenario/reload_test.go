package scenario_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// A reload that restarts the hub's listener loses no live message in either direction.
func TestHubReloadLosesNothing(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) { hubReloadLosesNothing(s, s.Hubs("", nodes...)) })
		})
	}
}

func hubReloadLosesNothing(s *scenario.Site, hubs []*scenario.Machine) {
	time.Sleep(5 * time.Second) // a new cluster first agrees on its state
	edge := s.Edge("", "shop")
	token, err := hubs[0].Invite("shop", registry.Rights{Live: []plan.Live{{Up: "up"}, {Down: "down"}}})
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	atHub, atEdge := s.Connect(hubs[0]), s.Connect(edge)
	var got atomic.Int64
	for subj, nc := range map[string]*nats.Conn{"up": atHub, "down": atEdge} {
		_, err := nc.Subscribe(subj, func(*nats.Msg) { got.Add(1) })
		s.Must("subscribe", err)
	}
	time.Sleep(5 * time.Second)
	for _, hub := range hubs {
		const each = 300
		got.Store(0)
		restarted := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() { restarted <- hub.Node().RestartListener() })
		for range each {
			s.Must("publish", atEdge.Publish("up", nil))
			s.Must("publish", atHub.Publish("down", nil))
			time.Sleep(10 * time.Millisecond)
		}
		s.Must("restart the link", <-restarted)
		time.Sleep(10 * time.Second)
		if n := got.Load(); n != 2*each {
			s.T.Errorf("%d of %d messages have arrived during the reload of %s", n, 2*each, hub.Name)
		}
	}
}
