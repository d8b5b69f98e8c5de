package link

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
)

func TestLobby(t *testing.T) {
	l := newLobby(4)
	var sent []string
	enter := func(name, addr string) *guest {
		return l.enter(&net.UDPAddr{IP: net.ParseIP(addr), Port: 1}, func() { sent = append(sent, name) })
	}
	crowd := []*guest{enter("a1", "192.0.2.1"), enter("a2", "192.0.2.1"), enter("a3", "192.0.2.1"), enter("b1", "2001:db8::1")}
	if enter("a4", "192.0.2.1") != nil || len(sent) != 0 {
		t.Errorf("an address with the most made room for itself: %v", sent)
	}
	if enter("c1", "198.51.100.1") == nil || len(sent) != 1 || sent[0] != "a1" {
		t.Errorf("for a new address %v left, want a1", sent)
	}
	if enter("b2", "2001:db8::2") == nil || len(sent) != 2 || sent[1] != "a2" { // the same network as b1
		t.Errorf("for a second of a network %v left, want a1 and a2", sent)
	}
	if enter("b3", "2001:db8::3") != nil {
		t.Error("a network with the most got a further place")
	}
	for _, g := range crowd { // some have been sent away
		l.leave(g)
		l.leave(g)
	}
	if l.n != 2 || len(l.guests) != 2 {
		t.Errorf("%d are left of %d addresses, want 2 of 2", l.n, len(l.guests))
	}
}

// Connections of one address that say nothing do not keep an edge of another one out.
func TestSilentCrowd(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.prepareHub(t, func(h *Hub) { h.lobby.max = 8 })
		tr := &quic.Transport{Conn: r.socket(t, net.IPv4(127, 0, 0, 2))}
		defer tr.Close()
		tc, err := clientTLS(&ClientTLS{Pinned: r.hub.Fingerprint()}, r.url(), "127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		for range 20 {
			if _, err := tr.Dial(ctx, r.hub.Addr(), tc, &quic.Config{MaxIdleTimeout: patience}); err != nil {
				t.Fatal(err)
			}
		}
		until(t, "the hub is full of them", func() bool { return r.hub.Status().Refused == 12 })
		r.stream.addN(1, 10)
		start := time.Now()
		e := r.edge(t, r.url(), nil)
		r.sink.waitCount(t, "PLANT", 1)
		if st := e.Status(); st.Attempts > 1 || st.LastError != "" {
			t.Errorf("linked after %v: %+v", time.Since(start), st)
		}
	})
}
