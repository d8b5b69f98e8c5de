package link

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/carrier"
	"petiole/sync/session"
	"petiole/sync/window"
)

// Notices, requests and reports keep their pace under a used-up budget, and none is lost.
func TestUpkeepIsFixed(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		var (
			current atomic.Pointer[session.Session]
			heard   sync.Map
			free    atomic.Int64
		)
		s.runHub(func(o *HubOptions) {
			o.Respond = func(context.Context, *auth.Identity, string, []byte) ([]byte, error) { return make([]byte, 500), nil }
		})
		s.options = func(o *EdgeOptions) {
			o.Services = append(o.Services, current.Store)
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: free.Load(), Limit: fmt.Sprint(free.Load())} }
			o.Respond = func(_ context.Context, _ string, items []byte) ([]byte, error) {
				for item := range strings.FieldsSeq(string(items)) {
					heard.Store(item, true)
				}
				return nil, nil
			}
		}
		e := s.runEdge(nil)
		s.linkedWithin(e, time.Second)
		current.Load().Window().SetLimits(window.Limits{Stopped: window.SetOf(carrier.UrgencyLive)})
		flood := func(d time.Duration) (mb float64) {
			before := s.bytes.Load()
			for i := range int(d / (2 * time.Second)) {
				s.hub.Notify("changed", fmt.Append(nil, i%20))
				free.Add(1)
				ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
				e.Request(ctx, "lookup", []byte("unknown"))
				<-ctx.Done()
				cancel()
			}
			return float64(s.bytes.Load()-before) * float64(30*24*time.Hour) / float64(d) / 1e6
		}
		flood(3 * time.Minute) // uses up the savings
		s.hub.Notify("changed", []byte("revoked"))
		answered := make(chan error, 1)
		go func() {
			_, err := e.Request(s.t.Context(), "refresh", nil)
			answered <- err
		}()
		mb := flood(40 * time.Minute)
		t.Logf("%.1f MB a month", mb)
		if _, ok := heard.Load("revoked"); mb > 15+3*2.6 || !ok || len(answered) == 0 || <-answered != nil {
			t.Errorf("the notice has arrived: %v; the status is %+v", ok, e.Status())
		}

		s.hub.Notify("changed", []byte("last"))
		current.Load().Window().SetLimits(window.Limits{})
		time.Sleep(3 * time.Second)
		if _, ok := heard.Load("last"); !ok || s.hub.Fleet(time.Now())[0].Disk.Free != free.Load() {
			t.Errorf("with a higher budget the notice has arrived: %v; the hub knows %+v", ok, s.hub.Fleet(time.Now())[0].Disk)
		}
	})
}

// Links that end soon after their handshake become as rare under a used-up budget as the dials of an outage.
func TestCostOfFlapping(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		s.udpLimit.Store(8)
		e := s.runEdge(func(c *EdgeConfig) { c.Carrier = carrier.QUIC })
		e.handshakes.AllowN(time.Now(), spareHandshakes-2)
		time.Sleep(20 * time.Minute)
		mb := s.monthly(4 * 14 * time.Minute)
		t.Logf("%.1f MB a month, %d links", mb, e.Status().Connects)
		if mb > 40 || e.Status().Connects < 6 {
			t.Errorf("want at most 40 MB: %+v", e.Status())
		}
		s.udpLimit.Store(0)
		time.Sleep(15 * time.Minute)
		s.linkedWithin(e, time.Minute)
	})
}
