package member_test

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/nodetest"
)

// This test uses real sockets and real time, unlike the other tests of whole nodes. An election may
// then happen at any moment, so each step is repeated until it succeeds.
func TestNode_ReplicatesOverLoopback(t *testing.T) {
	c := nodetest.Start(t, nodetest.Options{})
	js, _ := c.Connect(0).JetStream()
	c.Await("the stream exists", func() bool {
		_, err := js.AddStream(&nats.StreamConfig{Name: "S", Replicas: 3})
		return err == nil
	})
	c.Await("the message is stored", func() bool {
		_, err := js.Publish("S", []byte("kept"))
		return err == nil
	})
	for _, end := range []func(int){c.Kill, c.Stop} {
		leader := c.Leader("S")
		end(leader)
		c.Restart(leader)
		js, _ = c.Connect(leader).JetStream()
		c.Await("the message is read", func() bool {
			m, err := js.GetMsg("S", 1)
			return err == nil && string(m.Data) == "kept"
		})
	}
}
