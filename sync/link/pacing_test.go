package link

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/bubble"
)

// A handshake starts when an earlier one has logged in or stalled, and waits for a limited time.
func TestHandshakeQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := newHandshakeQueue(2, DefaultAttempt)
		var started atomic.Int32
		for port := range 10 {
			go func() {
				q.enter(t.Context(), &net.UDPAddr{Port: port})
				started.Add(1)
			}()
			synctest.Wait()
		}
		for _, step := range []struct {
			what string
			do   func()
			want int32
		}{
			{"at first", func() {}, 2},
			{"after a login", func() { q.leave(&net.UDPAddr{Port: 1}) }, 3},
			{"after the same again", func() { q.leave(&net.UDPAddr{Port: 1}) }, 3},
			{"after two have stalled", func() { time.Sleep(pendingGrace) }, 5},
			{"after the longest wait", func() { time.Sleep(q.patience - pendingGrace) }, 10},
		} {
			step.do()
			if synctest.Wait(); started.Load() != step.want {
				t.Errorf("%s, %d handshakes have started, want %d", step.what, started.Load(), step.want)
			}
		}
		time.Sleep(pendingGrace)
		if len(q.slots) != 0 {
			t.Errorf("%d slots are still in use", len(q.slots))
		}
	})
}

// Each login frees its slot at once.
func TestLoginsFreeHandshakeSlots(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		hub := r.newHub(t, nil)
		hub.queue = newHandshakeQueue(1, quick.Attempt)
		r.start(t, hub)
		r.dialFrom(t, "127.0.0.2")
		if len(hub.queue.slots) == 0 {
			t.Error("a connection that has not logged in holds no slot")
		}
		time.Sleep(pendingGrace)
		r.stream.AddN(1, 10)
		r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 1)
		if len(hub.queue.slots) > 0 {
			t.Error("an edge that has logged in still holds its slot")
		}
	})
}
