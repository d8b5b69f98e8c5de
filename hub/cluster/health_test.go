package cluster_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/nodetest"
)

// fill publishes messages of 64 KiB, and returns how many were acknowledged before the first refusal.
func (r *rig) fill(stream string, n int) int {
	nc := r.Connect(r.up()[0])
	defer nc.Close()
	for i := range n {
		if reply, err := nc.Request(stream, make([]byte, 64<<10), 5*time.Second); err != nil || strings.Contains(string(reply.Data), `"error"`) {
			return i
		}
	}
	return n
}

// A rolling upgrade stops the next node as soon as the health check passes. So the check must not
// pass before the node's replicas have reached their leaders' commit index.
func TestHealthWaitsForTheCommit(t *testing.T) {
	for name, budget := range map[string]int64{"entries": 0, "snapshot": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			if budget != 0 {
				long(t)
			}
			run(t, 3, func(_ int, c *nodetest.Config) { c.Node.Cluster.Host.Budget = budget }, func(r *rig) {
				r.create("A", 3, on("n0"))
				r.healthy()
				r.Stop(2)
				messages := uint64(1 + r.fill("A", 48))
				time.Sleep(5 * time.Second)
				r.net.SetDelay(100 * time.Millisecond)
				r.Restart(2)
				r.Await("n2 is healthy", func() bool {
					if r.node(2).Health() == nil {
						return true
					}
					if p := r.node(0).Status(r.ctx).Troubles; len(p) > 0 && strings.Contains(p[len(p)-1].Text, "damaged") {
						r.t.Fatalf("a catch-up counts as damage: %v", p)
					}
					return false
				})
				if s, _ := r.Nodes[2].Engine.Stream("A"); s.State().Msgs != messages {
					r.t.Errorf("n2 is healthy with %d of %d messages", s.State().Msgs, messages)
				}
			})
		})
	}
}

func TestHealthOutlastsLoadAndChangesElsewhere(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3, on("n0"))
		r.healthy()
		r.net.SetDelay(10 * time.Millisecond)
		r.keepPublishing(1, "A", 10*time.Millisecond)
		n2, quit, done := r.node(2), make(chan struct{}), make(chan struct{})
		go func() {
			defer close(done)
			for {
				if err := n2.Health(); err != nil {
					r.t.Error(err)
					return
				}
				select {
				case <-quit:
					return
				case <-time.After(5 * time.Millisecond):
				}
			}
		}()
		r.create("B", 3)
		r.create("C", 1, on("n2"))
		r.create("D", 1, on("n1"))
		r.must(r.update("D", 3))
		r.converged("D", 3, 1)
		r.Kill(0) // n0 leads A and the meta group
		time.Sleep(4 * time.Second)
		r.Restart(0)
		r.healthy()
		close(quit)
		<-done
	})
}

// An operator replaces the next disk as soon as the health check passes. So the stream must survive
// another failure from that moment on. The other nodes stay healthy meanwhile.
func TestHealthWaitsForTheChangeOfMembers(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3, on("n0"))
		r.publish("A", 1)
		r.healthy()
		r.net.SetDelay(100 * time.Millisecond)
		r.lose(2, ".")
		r.Restart(2)
		for end := time.Now().Add(time.Minute); r.node(2).Health() != nil; time.Sleep(10 * time.Millisecond) {
			r.must(errors.Join(r.node(0).Health(), r.node(1).Health()))
			if time.Now().After(end) {
				r.t.Fatal(r.node(2).Health())
			}
		}
		r.Kill(0)
		r.net.SetDelay(0)
		r.publish("A", 2)
	})
}
