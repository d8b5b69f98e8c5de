package link

import (
	"strings"
	"sync/atomic"
	"testing"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// The same device key in two accounts gives two edges. Neither disconnects the other.
func TestOneDeviceInTwoAccounts(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) {
			c.Users = []auth.User{
				{Name: "a", Password: password, Account: "A", Streams: []string{"*"}},
				{Name: "b", Password: password, Account: "B", Streams: []string{"*"}},
			}
		})
		other := linktest.NewStream(2)
		r.sources.Set("OWN/READINGS", other)
		r.stream.AddN(10, 10)
		other.AddN(20, 10)
		a := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth.User = "a" })
		b := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Config.Auth.User = "b"
			o.Config.Exports[0].Account = "OWN"
			o.States = linktest.NewStates()
		})
		r.targets.WaitCount(t, "A/PLANT", 10)
		r.targets.WaitCount(t, "B/PLANT", 20)
		r.stream.AddN(10, 10)
		r.targets.WaitCount(t, "A/PLANT", 20)
		if a, b := a.Status(), b.Status(); a.Connects != 1 || b.Connects != 1 || a.HubAccount != "A" || b.HubAccount != "B" || b.Exports[0].Label() != "OWN/READINGS" {
			t.Errorf("%+v\n%+v", a, b)
		}
		edges := r.hub.Status().Edges
		if len(edges) != 2 || edges[0].Account != "A" || edges[1].Account != "B" || edges[1].Exports[0].Label() != "OWN/READINGS" {
			t.Errorf("%+v", edges)
		}
	})
}

// An edge that loses its rights gets the reason, and reconnects when it has them again.
func TestReview(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var closed atomic.Bool
		admit := func(id *auth.Identity) error {
			if closed.Load() {
				return &frame.Error{Code: frame.CodeDenied, Text: "account closed to " + id.User}
			}
			return nil
		}
		r.prepareHub(t, func(o *HubOptions) { o.Admit = admit })
		r.stream.AddN(10, 10)
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 10)
		r.hub.Review()
		closed.Store(true)
		r.hub.Review()
		testwait.Until(t, "the reason", func() bool {
			st := e.Status()
			return !st.Connected && strings.Contains(st.LastError, "account closed to edge")
		})
		r.stream.AddN(10, 10)
		refused := r.hub.Status().Refused
		testwait.Until(t, "refused again", func() bool { return r.hub.Status().Refused > refused })
		if st := e.Status(); st.Connects != 1 {
			t.Errorf("connected %d times", st.Connects)
		}
		closed.Store(false)
		r.targets.WaitCount(t, "PLANT", 20)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 20)
	})
}

// An edge that loses its rights during a network outage learns the reason afterwards. The hub
// stores none of the batches that were in flight.
func TestReviewDuringOutage(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var closed atomic.Bool
		admit := func(*auth.Identity) error {
			if closed.Load() {
				return &frame.Error{Code: frame.CodeDenied, Text: "account closed"}
			}
			return nil
		}
		r.prepareHub(t, func(o *HubOptions) { o.Admit = admit })
		r.stream.AddN(10, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Timing = brisk() })
		r.targets.WaitCount(t, "PLANT", 10)
		r.net.SetBlackhole(true)
		r.stream.AddN(10, 10)
		closed.Store(true)
		r.hub.Review()
		testwait.Until(t, "the hub to end the link", func() bool { return len(r.hub.Status().Edges) == 0 })
		r.net.SetBlackhole(false)
		testwait.Until(t, "the reason", func() bool { return strings.Contains(e.Status().LastError, "account closed") })
		if n := r.targets.Count("PLANT"); n != 10 {
			t.Errorf("%d messages arrived", n)
		}
		closed.Store(false)
		r.targets.WaitCount(t, "PLANT", 20)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 20)
	})
}
