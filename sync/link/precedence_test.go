package link

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"petiole/sync/transport"
)

func TestPrecedence(t *testing.T) {
	const length = time.Second
	a, b := new(target), new(target)
	for _, c := range []struct {
		name  string
		then  func(*precedence) // after a has claimed it
		left  time.Duration
		bGets bool
	}{
		{"at once", func(*precedence) {}, length, false},
		{"after its time", func(*precedence) { time.Sleep(length) }, 0, true},
		{"released", func(p *precedence) { p.release(a) }, 0, true},
		{"released by another", func(p *precedence) { p.release(b) }, length, false},
		{"not prolonged", func(p *precedence) { time.Sleep(length / 2); p.claim(a) }, length / 2, false},
		{"not twice in a row", func(p *precedence) { p.release(a); p.claim(a) }, 0, true},
		{"not by turns", func(p *precedence) { p.release(a); p.claim(b); p.release(b); p.claim(a) }, 0, true},
		{"again after a reset", func(p *precedence) { p.reset(length); p.claim(a) }, length, false},
		{"without a length", func(p *precedence) { p.reset(0); p.claim(a) }, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p precedence
				p.reset(length)
				if !p.claim(a) {
					t.Fatal("the first claim fails")
				}
				c.then(&p)
				if left, bGets := max(p.left(), 0), p.claim(b); left != c.left || bGets != c.bGets {
					t.Errorf("%v left, and another URL gets it: %v", left, bGets)
				}
			})
		})
	}
}

// While a node is slow with the handshake, an edge spares the others for as long as its turn.
func TestEdgeSparesOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const turn = 900 * time.Millisecond
		e, mute := muteEdge(t, 1, 2)
		e.turn.Store(int64(turn))
		e.Start()
		defer e.Close()
		first, second := mute.await(t, 1), mute.await(t, 2)
		if !first.answer(false) || second.answer(false) {
			t.Fatal("the second answer has won, or both go on")
		}
		began := time.Now()
		later := mute.await(t, 2)
		if waited := time.Since(began); waited < turn || waited > turn+e.conf.Timing.Reconnect {
			t.Errorf("the other node was dialed after %v, want %v", waited, turn)
		}
		if !later.answer(false) {
			t.Error("a stalled handshake locks the other node out")
		}
	})
}

// A busy hub accepts TCP at once, and answers QUIC late. An edge of a large fleet waits for that, but not for ever.
func TestTCPWaitsForABusyHub(t *testing.T) {
	for _, c := range []struct {
		name         string
		turn, silent time.Duration // silent is how long QUIC gets no answer
		want         string
		within       time.Duration
	}{
		{"a small fleet", 0, time.Second, transport.TCP, time.Second},
		{"a large fleet", 8 * time.Second, time.Second, transport.QUIC, 3 * time.Second},
		{"a large fleet without UDP", latestTurn, time.Hour, transport.TCP, 6 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulateSite(t, 10*time.Millisecond, func(s *site) {
				e := s.runEdge(nil)
				s.awaitTransport(e, transport.QUIC)
				e.Close()
				time.Sleep(2 * DefaultReconnect) // until the next round is due
				e.turn.Store(int64(c.turn))
				s.dropUDP.Store(true)
				defer time.AfterFunc(c.silent, func() { s.dropUDP.Store(false) }).Stop()
				ctx, cancel := context.WithTimeout(s.t.Context(), c.within)
				defer cancel()
				d, err := e.connect(ctx, time.Time{})
				if err != nil {
					s.t.Fatalf("no connection within %v: %v", c.within, err)
				}
				defer d.discard()
				if got := transport.Name(d.Conn); got != c.want {
					s.t.Errorf("connected by %s, want %s", got, c.want)
				}
			})
		})
	}
}
