package quic_test

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// One-way lanes that are full because their receiver does not read them do not block the control
// lane, in either direction.
func TestUnreadLanes(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		certs, err := auth.LoadCertificates(&auth.ServerTLS{Dir: r.hubDir}, false, slog.New(slog.DiscardHandler))
		check(err)
		o := transport.Options{TLS: certs.Config(), Key: certs.Key, Handshake: testwait.Patience, Idle: testwait.Patience}
		ln, err := r.transport().Listen(anyPort, o)
		check(err)
		defer ln.Close()
		o.TLS, err = auth.ClientConfig(&auth.ClientTLS{Pinned: certs.Fingerprint()}, "quic://"+ln.Addr().String(), "127.0.0.1")
		check(err)
		edge, err := r.transport().Dial(t.Context(), ln.Addr().(*net.UDPAddr).AddrPort(), o)
		check(err)
		defer edge.Close(&frame.Error{})
		hub, err := ln.Accept(t.Context())
		check(err)
		defer hub.Close(&frame.Error{})

		bulk := make([]byte, 1<<20)
		for _, c := range []transport.Conn{edge, edge, edge, hub, hub} {
			l, err := c.OpenLane(t.Context())
			check(err)
			go l.Write(bulk) // this write blocks until the connection ends
		}
		time.Sleep(5 * time.Second)

		up, err := edge.OpenControl()
		check(err)
		_, err = up.Write([]byte{1})
		check(err)
		down, err := hub.AcceptControl(t.Context())
		check(err)
		_, err = io.CopyN(down, down, 1)
		check(err)
		_, err = up.Read(make([]byte, 1))
		check(err)
	})
}
