package link

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/internal/pending"
)

// Connections of one address that say nothing do not keep an edge of another one out.
func TestSilentCrowd(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.prepareHub(t, func(h *Hub) { h.strangers = pending.NewSet(8, strangerGrace) })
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
