package link

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/session"
)

// A scan between an edge's registration and its welcome must not take it for an old release.
func TestFleetAwaitsTheWelcome(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.limit(t, Limits{})
		r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = nil })
		time.Sleep(time.Second)
		first := r.hub.conns()[0]
		next := &edgeConn{Session: session.New(t.Context(), first.Conn(), session.Hub), h: r.hub, id: first.id, hello: first.hello}
		next.attachServices()
		r.hub.register(next)
		defer r.hub.register(first)

		listed := make(chan []fleet.Edge, 1)
		go func() { listed <- r.hub.Fleet(time.Now()) }()
		synctest.Wait()
		next.SendWelcome(first.Welcome())
		if list := <-listed; len(list) != 1 || !list[0].KnowsRules {
			t.Errorf("the fleet is %+v", list)
		}
	})
}
