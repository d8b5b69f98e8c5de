package broker

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/bubble"
)

func TestSilentClientsGiveWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, err := New(Options{NoListen: true, MaxConn: 2})
		check(t, err)
		defer s.Shutdown(context.Background())
		quiet, err := nats.Connect("", nats.InProcessServer(s))
		check(t, err)
		defer quiet.Close()
		silent, err := s.InProcessConn()
		check(t, err)
		go io.Copy(io.Discard, silent)

		if _, err := nats.Connect("", nats.InProcessServer(s)); err == nil {
			t.Fatal("a connection gave way before it had time to speak")
		}
		time.Sleep(silentGrace)
		nc, err := nats.Connect("", nats.InProcessServer(s))
		check(t, err)
		defer nc.Close()
		check(t, quiet.Flush())
	})
}
