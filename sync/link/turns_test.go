package link

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
)

// Linked edges have different turns, and an edge that leaves frees its turn.
func TestEachEdgeHasItsOwnTurn(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		link := func() *Edge {
			e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Device, o.Config.Exports = linktest.Device(t), nil })
			e.Await(t.Context())
			time.Sleep(quick.Reconnect)
			return e
		}
		edges := []*Edge{link(), link(), link()}
		edges[1].Close()
		time.Sleep(quick.Reconnect)
		edges = append(edges, link(), link())
		var got []time.Duration
		for _, e := range edges {
			got = append(got, time.Duration(e.turn.Load())/turnLength)
		}
		if want := []time.Duration{0, 1, 2, 1, 3}; !slices.Equal(got, want) {
			t.Errorf("turns %d, want %d", got, want)
		}
	})
}

// The edges of three nodes together return no faster than those of a single hub.
func TestTurnsOfACluster(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		c.hubs[0].mu.Lock()
		c.hubs[0].turns.next = 100
		c.hubs[0].mu.Unlock()
		e := c.connect(t)
		if got, want := time.Duration(e.turn.Load()), 300*turnLength; got != want {
			t.Errorf("the turn is after %v, want %v", got, want)
		}
	})
}

// After the hub's shutdown an edge is silent until its turn.
func TestEdgeReturnsAtItsTurn(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		const turn = 2000 * turnLength
		r.hub.Close()
		r.start(t, r.newHub(t, nil))
		r.hub.mu.Lock()
		r.hub.turns.next = int(turn / turnLength)
		r.hub.mu.Unlock()
		e := r.edge(t, r.url(), nil)
		e.Await(t.Context())
		time.Sleep(quick.Reconnect)
		back, began := e.Welcomed(), time.Now()
		r.hub.Close()
		r.startHub(t, r.hub.Addr().String(), nil)
		<-back
		if took := time.Since(began); took < turn || took > turn+time.Second {
			t.Errorf("linked again after %v, want %v", took, turn)
		}
	})
}

// An edge that has waited for the hub yields to a crowd, once.
func TestEdgeYieldsToACrowd(t *testing.T) {
	for _, c := range []struct {
		name, turn string
		unanswered int // rounds
		crowded    bool
		wait       time.Duration
	}{
		{"after an outage", "900", 1, true, 900 * time.Millisecond},
		{"with a turn beyond the latest", "4000000", 1, true, latestTurn},
		{"alone", "900", 1, false, 0},
		{"answered at once", "900", 0, true, 0},
		{"without a turn", "soon", 1, true, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, mute := muteEdge(t, 1)
				e.learnTurn([]byte(c.turn))
				e.Start()
				defer e.Close()
				for range c.unanswered {
					mute.await(t, 1)
				}
				if goesOn := mute.await(t, 1).answer(c.crowded); goesOn != (c.wait == 0) {
					t.Fatalf("the attempt goes on: %v", goesOn)
				}
				if c.wait == 0 {
					return
				}
				began := time.Now()
				select {
				case a := <-mute.attempts:
					if waited := time.Since(began); waited != c.wait || !a.answer(true) {
						t.Errorf("the next attempt came after %v, want %v, or it yielded again", waited, c.wait)
					}
				case <-time.After(latestTurn + testwait.Patience):
					t.Error("no further attempt")
				}
			})
		})
	}
}

// An edge that came at its turn does not wait for all of it again, unless the hub stayed away for long.
func TestEdgeWaitsLessAfterItsTurn(t *testing.T) {
	const turn = 9 * time.Second
	for late, want := range map[time.Duration]time.Duration{time.Second: 2 * time.Second, time.Minute: turn} {
		synctest.Test(t, func(t *testing.T) {
			e, mute := muteEdge(t, 1)
			e.turn.Store(int64(turn))
			e.outage.began = time.Now()
			go func() { _, _ = e.connect(t.Context(), time.Now().Add(-late)) }() // it ends with the test
			mute.await(t, 1)
			if mute.await(t, 1).answer(true) {
				t.Fatal("the edge does not yield")
			}
			began := time.Now()
			mute.await(t, 1)
			if got := time.Since(began); got.Round(time.Second) != want {
				t.Errorf("%v after its turn, the edge waits %v, want %v", late, got, want)
			}
		})
	}
}
