package cluster_test

import (
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

const smallLimit = 2 << 20 // enough for 32 of the messages that the helper fill publishes

// limited returns a configuration function that gives the storage limit smallLimit to the nodes
// with index first or higher.
func limited(first int) func(int, *nodetest.Config) {
	return func(i int, c *nodetest.Config) {
		if i >= first {
			c.Engine.MaxStore, c.Engine.MaxMemory = smallLimit, smallLimit
		}
	}
}

func (r *rig) withinLimit(i int, memory bool) {
	r.t.Helper()
	if _, used := r.Nodes[i].Engine.Tenants().Quota.Bounds(memory); used > smallLimit+smallLimit/16+65<<10 {
		r.t.Fatalf("n%d stores %d bytes with a limit of %d", i, used, smallLimit)
	}
}

func (r *rig) purge(stream string) {
	r.t.Helper()
	nc := r.Connect(r.up()[0])
	defer nc.Close()
	_, err := nc.Request("$JS.API.STREAM.PURGE."+stream, nil, 5*time.Second)
	r.must(err)
}

func TestFullFollowerFallsBehind(t *testing.T) {
	for limit, storage := range map[string]option{"max_file": func(*api.StreamConfig) {}, "max_mem": inMemory} {
		t.Run(limit, func(t *testing.T) {
			if limit == "max_mem" {
				long(t)
			}
			run(t, 3, limited(2), func(r *rig) {
				r.create("A", 3, on("n0"), storage)
				if n := r.fill("A", 60); n != 60 {
					r.t.Fatalf("one small node stops the stream after %d messages", n)
				}
				r.troubled(0, "node n2 has reached "+limit)
				r.withinLimit(2, limit == "max_mem")
				if r.node(2).Health() == nil {
					r.t.Error("n2 is healthy")
				}
				r.Await("the leader knows", func() bool { return !r.node(0).Info(global, "A").Replicas[1].Current })
				r.refused(r.first().StepDown(r.ctx, global, "A", &api.Placement{Preferred: "n2"}), api.ErrClusterNoPeers, "no current replica")

				r.lose(2, ".") // wipe the follower's store; the snapshot that it then needs does not fit within its limit either
				r.Restart(2)
				r.troubled(0, "node n2 has reached "+limit)
				r.withinLimit(2, limit == "max_mem")
				r.Nodes[2].Engine.SetLimits(0, 0)
				r.converged("A", 3, 61)
				r.healthy()
			})
		})
	}
}

func TestFullLeaderHandsOver(t *testing.T) {
	run(t, 3, limited(2), func(r *rig) {
		r.create("A", 3, on("n2"))
		r.healthy()
		n := r.fill("A", 40)
		time.Sleep(time.Second)
		if more := r.fill("A", 20); n == 40 || more != 20 {
			r.t.Fatalf("the stream took %d messages, and then %d", n, more)
		}
		r.withinLimit(2, false)
		r.Nodes[2].Engine.SetLimits(0, 0) // lift the limit; the replicas then converge only if this one has skipped no entry
		r.converged("A", 3, uint64(1+n+20))
	})
}

// An unreplicated stream fills its node. No replica lags, but the status must name the node.
func TestStatusNamesAnotherFullNode(t *testing.T) {
	run(t, 2, limited(1), func(r *rig) {
		r.create("A", 1, on("n1"))
		r.fill("A", 40)
		r.troubled(0, "messages are refused: node n1 has reached max_file")
		r.purge("A")
		r.healthy()
	})
}

func TestPurgeFreesAFullMajority(t *testing.T) {
	run(t, 3, limited(1), func(r *rig) {
		r.create("A", 3, on("n0"))
		r.fill("A", 50)
		r.troubled(0, "node n1 has reached max_file")
		r.troubled(0, "node n2 has reached max_file")
		if time.Sleep(time.Second); r.fill("A", 1) != 0 {
			r.t.Error("the stream takes messages that no majority can store")
		}
		r.purge("A")
		r.converged("A", 3, 0)
		r.healthy()
		r.Await("the stream takes messages", func() bool { return r.fill("A", 10) == 10 })
	})
}

func TestEqualLimitsKeepLeaderAndFollowers(t *testing.T) {
	long(t)
	run(t, 3, limited(0), func(r *rig) {
		r.create("A", 3, on("n0"))
		r.healthy()
		n := r.fill("A", 40)
		time.Sleep(5 * time.Second)
		r.converged("A", 3, uint64(1+n))
		r.healthy()
		if st := r.node(0).Host().Group(r.entry("A").Group).Status(); n != 31 || !st.Serving || st.Term != 2 {
			r.t.Errorf("after %d messages: %+v", n, st)
		}
	})
}
