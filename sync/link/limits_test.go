package link

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
)

// limit restarts the hub with limits, and returns how to change them.
func (r *rig) limit(t *testing.T, first Limits) (set func(Limits)) {
	var now atomic.Pointer[Limits]
	now.Store(&first)
	r.prepareHub(t, func(o *HubOptions) { o.Limits = func(context.Context, string) Limits { return *now.Load() } })
	return func(l Limits) {
		now.Store(&l)
		r.hub.Review()
	}
}

func TestEdgesLimit(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		set := r.limit(t, Limits{Edges: 2})
		var all []*Edge
		for range 3 {
			all = append(all, r.edge(t, r.url(), func(o *EdgeOptions) { o.Device, o.Config.Exports = linktest.Device(t), nil }))
			time.Sleep(time.Second)
		}
		// expect checks that the first n edges are connected, and that the others report why they
		// are refused.
		expect := func(n int) {
			t.Helper()
			time.Sleep(5 * time.Second)
			for i, e := range all {
				if st := e.Status(); st.Connected != (i < n) || !st.Connected && !strings.Contains(st.LastError, "raise its `leaf` limit") {
					t.Errorf("limit %d, edge %d: %+v", n, i, st)
				}
			}
			if links, refused := r.hub.LinksOf(""), r.hub.RefusedEdges(); links != n || len(refused) != len(all)-n {
				t.Errorf("limit %d: %d connected, refused %+v", n, links, refused)
			}
		}
		expect(2)
		set(Limits{Edges: 1})
		expect(1)
		if n := all[0].Status().Connects; n != 1 {
			t.Errorf("the oldest edge has connected %d times", n)
		}
		set(Limits{Edges: -1})
		expect(0)
		set(Limits{})
		expect(3)
	})
}

// The export waits at the first message that is too large, and goes on when the limit is raised.
func TestPayloadLimit(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		set := r.limit(t, Limits{Payload: 100})
		r.stream.AddN(1, 100)
		r.stream.AddN(1, 101)
		r.stream.AddN(1, 8)
		e := r.edge(t, r.url(), nil)
		testwait.Until(t, "the cause", func() bool { return strings.Contains(e.Status().Exports[0].LastError, "`payload`") })
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 1)
		set(Limits{Payload: 101})
		r.targets.WaitCount(t, "PLANT", 3)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 3)
	})
}

// The lower of the account's and the user's limit applies.
func TestLowerPayloadLimit(t *testing.T) {
	for _, c := range []struct{ account, user, want int }{{10, 0, 10}, {0, 10, 10}, {10, 20, 10}, {20, 10, 10}, {-1, 10, -1}, {10, -1, -1}} {
		h := &Hub{opts: HubOptions{Limits: func(context.Context, string) Limits { return Limits{Payload: c.account} }}}
		if got := h.limitsOf(t.Context(), "", &auth.Grant{Payload: c.user}).Payload; got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
