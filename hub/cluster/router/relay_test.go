package router_test

import (
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// Messages that another node republishes wait for their stream, and do not pile up in memory.
func TestRepublishedMessagesAreHeldBack(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		create(r.js(0), "S", 3)
		leader := r.Leader("S")
		r.isolate(leader)
		const messages = 64
		var taken atomic.Int32
		go func() {
			p := r.Nodes[leader].Broker.Account().NewPublisher()
			m := &broker.Forwarded{Subject: []byte("S"), Groups: []string{broker.AnyLeader}, Data: make([]byte, 512<<10)}
			for range messages {
				p.Relay(m)
				p.FlushRead()
				taken.Add(1)
			}
		}()
		time.Sleep(100 * time.Millisecond)
		equal(t, "held back without a majority", taken.Load() < messages, true)
		time.Sleep(3 * time.Second)
		equal(t, "taken after the leader has resigned", taken.Load(), messages)
	})
}
