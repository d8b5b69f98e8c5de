package broker

import (
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

func TestMaxConn(t *testing.T) {
	s := run(t, Options{MaxConn: 2})
	dial(t, s)
	a := dial(t, s)
	r := rawDial(t, s)
	r.expect("-ERR 'maximum connections exceeded'\r\n")
	r.expectEOF()
	a.Close()
	testwait.Until(t, "place for a third client", func() bool { return s.Stats().Connections == 1 })
	dial(t, s)
}

func TestMaxSubs(t *testing.T) {
	s := run(t, Options{MaxSubs: 1})
	r := rawDial(t, s)
	r.send(quiet + "SUB a 1\r\nSUB b 2\r\nUNSUB 1\r\nSUB b 3\r\nPUB b 0\r\n\r\nPING\r\n")
	r.expect("-ERR 'maximum subscriptions exceeded'\r\nMSG b 3 0\r\n\r\nPONG\r\n")
}

// TestLargestMessage delivers a message of max_payload when max_pending is no larger and other data
// is already queued. It also delivers a message above both limits, as a hub may get from an edge.
func TestLargestMessage(t *testing.T) {
	const size = 1 << 20
	s := run(t, Options{MaxPayload: size, MaxPending: size})
	nc, pub := dial(t, s), dial(t, s)
	sub, err := nc.SubscribeSync("large.>")
	check(t, err)
	check(t, nc.Flush())
	taken := func() bool { // data that a client has read may still count as pending for a moment
		return !slices.ContainsFunc(s.Conns(), func(c ConnInfo) bool { return c.Pending > 0 })
	}
	for i := range 3 {
		m := &nats.Msg{Subject: "large." + strings.Repeat("s", 1000), Data: make([]byte, size)}
		testwait.Until(t, "everything is taken", taken)
		s.Account().Publish("large.before", "", nil, []byte("queued"))
		s.Account().Publish(m.Subject, "", []byte("NATS/1.0\r\nAdded-By: JetStream\r\n\r\n"), make([]byte, 2*size))
		for _, want := range []int{len("queued"), 2 * size} {
			got, err := sub.NextMsg(testwait.Patience)
			if err != nil {
				t.Fatalf("message %d: %v", i, err)
			}
			if len(got.Data) != want {
				t.Fatalf("message %d has %d bytes, want %d", i, len(got.Data), want)
			}
		}
		testwait.Until(t, "everything is taken", taken)
		check(t, pub.PublishMsg(m))
		if got, err := sub.NextMsg(testwait.Patience); err != nil || len(got.Data) != size {
			t.Fatalf("message %d: %v", i, err)
		}
	}
	if n := s.Stats().SlowConsumers; n != 0 {
		t.Errorf("%d slow consumers", n)
	}
}
