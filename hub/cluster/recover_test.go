package cluster_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

func TestRecover(t *testing.T) {
	long(t)
	for name, oldDisks := range map[string]bool{"new disks": false, "the old majority returns": true} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, nil, func(r *rig) {
				r.create("A", 3)
				r.converged("A", 3, 1)
				r.refused(r.node(2).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "needs no recovery")
				r.refused(r.node(2).RecoverMeta(r.ctx), api.ErrRaftGeneral, "needs no recovery")
				for i := range 2 {
					if r.Kill(i); !oldDisks {
						r.lose(i, ".")
					}
				}
				r.troubled(2, "no meta leader", "`hub recover` on n2")
				r.troubled(2, "stream A has no leader", "`hub recover A` on n2")
				r.refused(r.node(2).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "first run")
				r.must(r.node(2).RecoverMeta(r.ctx))
				r.must(r.node(2).Recover(r.ctx, global, "A"))
				r.publish("A", 2)
				for i := range 3 {
					r.Restart(2 - i)
				}
				r.converged("A", 3, 2)
				r.healthy()
				r.Kill(2)
				r.publish("A", 3)
				r.create("B", 3)
			})
		})
	}
}

// A meta leader that has just lost its majority names the remedy too.
func TestRecoverAtDoomedLeader(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		leader := slices.Index([]string{"n0", "n1", "n2"}, r.node(0).MetaLeader())
		r.Kill((leader + 1) % 3)
		r.Kill((leader + 2) % 3)
		r.refused(r.node(leader).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "first run")
	})
}

func TestRestoreOneNode(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("GROWN", 1, on("n2"))
		r.create("MOVED", 1, on("n2"))
		r.create("DELETED", 3)
		r.create("AGAIN", 3)
		r.healthy()
		restore := r.backup(2)
		r.must(r.update("GROWN", 3))
		r.must(r.update("MOVED", 1, on("n0")))
		r.must(r.first().DeleteStream(r.ctx, global, "DELETED"))
		r.must(r.first().DeleteStream(r.ctx, global, "AGAIN"))
		r.create("AGAIN", 3)
		r.create("NEW", 3)
		r.publish("GROWN", 2)
		r.converged("MOVED", 1, 1)
		r.healthy()
		restore()
		r.Restart(2)
		r.converged("GROWN", 3, 2)
		r.converged("MOVED", 1, 1)
		r.converged("NEW", 3, 1)
		r.converged("AGAIN", 3, 1)
		r.healthy()
	})
}

// A subject moves to another stream after the backup of its first stream's node.
func TestRestoreKeepsLaterEdits(t *testing.T) {
	subjects := func(list ...string) option { return func(c *api.StreamConfig) { c.Subjects = list } }
	for _, nodes := range []int{3, 2} {
		run(t, nodes, nil, func(r *rig) {
			r.create("OLD", 1, on("n1"), subjects("OLD", "NEW"))
			restore := r.backup(1)
			r.healthy()
			r.must(r.update("OLD", 1, on("n1"), subjects("OLD", "more")))
			r.create("NEW", 1, on("n0"))
			restore()
			r.Restart(1)
			if nodes == 2 { // the meta group is recovered, so either configuration may be the newer one
				r.troubled(0, "stream OLD", "has subjects of stream NEW")
				r.must(r.update("OLD", 1, on("n1"), subjects("OLD", "more")))
			}
			r.eventually(func() error {
				s, _ := r.Nodes[1].Engine.Stream("OLD")
				if got := fmt.Sprint(s.Config().Subjects, r.entry("OLD").Config.Subjects); got != "[OLD more] [OLD more]" {
					return fmt.Errorf("with %d nodes, the copy and the meta state have %s", nodes, got)
				}
				return nil
			})
			r.publish("NEW", 2)
			r.converged("OLD", 1, 1)
			r.healthy()
		})
	}
}

func TestRestoreCluster(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		r.backup(1)()
		r.lose(0, ".")
		r.lose(2, ".")
		for i := range 3 {
			r.Restart(i)
		}
		r.troubled(1, "no meta leader", "`hub recover` on n1")
		r.refused(r.node(0).RecoverMeta(r.ctx), api.ErrRaftGeneral, "has not joined")
		r.must(r.node(1).RecoverMeta(r.ctx))
		r.refused(r.node(0).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "no copy")
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.converged("A", 3, 1)
		r.healthy()
	})
}

// A source of nats-server notices that sequences are used again only by the stream's identity.
func TestRecoveryChangesTheIdentityOnAllNodes(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		identity := func(node int) (got string) {
			nc := r.Connect(node)
			defer nc.Close()
			ask := &nats.Msg{
				Subject: "$JS.API.CONSUMER.CREATE.A", Header: nats.Header{api.HeaderStreamIdentity: {""}},
				Data: []byte(`{"stream_name":"A","config":{"name":"JS_SRC_x","deliver_subject":"to","ack_policy":"none","direct":true,"sourcing":true}}`),
			}
			r.eventually(func() error {
				res, err := nc.RequestMsg(ask, time.Second)
				if err != nil {
					return err
				}
				if got = res.Header.Get(api.HeaderStreamIdentity); got == "" {
					return fmt.Errorf("no identity in %s", res.Data)
				}
				return nil
			})
			return got
		}
		before := identity(2)
		r.Kill(0)
		r.Kill(1)
		r.troubled(2, "no meta leader", "`hub recover` on n2")
		r.must(r.node(2).RecoverMeta(r.ctx))
		r.must(r.node(2).Recover(r.ctx, global, "A"))
		recovered := identity(2)
		r.Restart(0)
		r.Restart(1)
		r.converged("A", 3, 1)
		r.healthy()
		r.Kill(2)
		if later := identity(0); recovered == before || later != recovered {
			r.must(fmt.Errorf("the identity is %s, after the recovery %s, and at another node %s", before, recovered, later))
		}
	})
}

// All nodes lose their cluster metadata. Replicas that the meta state no longer lists must not be
// removed, so that an operator can recover them.
func TestUnlistedReplicas(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.create("B", 1)
		r.converged("A", 3, 1)
		for i := range 3 {
			r.lose(i, "cluster")
		}
		for i := range 3 {
			r.Restart(i)
		}
		r.troubled(0, "stream A on node n1", "does not list", "hub recover A")
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.converged("A", 3, 1)
		r.converged("B", 1, 1)
		r.healthy()
	})
}

func TestRecoverOldMetadata(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3, func(c *api.StreamConfig) { c.MaxMsgs = 1 })
		r.converged("A", 3, 1)
		r.Kill(2)
		r.must(r.update("A", 3))
		r.publish("A", 2)
		r.Kill(0)
		r.Kill(1)
		r.Restart(2)
		r.must(r.node(2).RecoverMeta(r.ctx))
		r.Restart(0)
		r.Restart(1)
		r.Await("the entry follows the stream", func() bool { return r.node(2).State().Stream(global, "A").Config.MaxMsgs == -1 })
		r.converged("A", 3, 2)
		r.healthy()
	})
}

func TestOnlyReplicaDamaged(t *testing.T) {
	run(t, 2, nil, func(r *rig) {
		r.create("A", 2)
		r.must(r.update("A", 1, on("n1")))
		r.converged("A", 1, 1)
		before := r.entry("A").Group
		r.node(1).Host().Group(before).Damaged(api.ErrStreamStoreFailed)
		r.Await("it is recovered", func() bool { return r.entry("A").Group > before })
		r.publish("A", 2)
		r.healthy()
	})
}

// Nodes that restart without reaching the meta leader still serve streams that were deleted or
// recovered meanwhile. Those outdated streams must not get the messages that are published on other
// nodes.
func TestStaleLeadersGetNoMessages(t *testing.T) {
	long(t)
	run(t, 5, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint(i >= 2)} }, func(r *rig) {
		streams := []string{"AGAIN", "RECOVERED"}
		for _, name := range streams {
			r.create(name, 3, tagged("true"))
			r.converged(name, 3, 1)
		}
		r.Kill(2)
		for range 4 { // each round raises the Raft terms of the old groups
			for _, name := range streams {
				r.must(r.first().StepDown(r.ctx, global, name, nil))
			}
		}
		r.Kill(3)
		r.Kill(4)
		r.Restart(2)
		r.Await("there is a meta leader", func() bool { return r.node(2).Sync(r.ctx) == nil })
		r.must(r.node(2).Recover(r.ctx, global, "RECOVERED"))
		r.must(r.first().DeleteStream(r.ctx, global, "AGAIN"))
		r.create("AGAIN", 1)
		if r.first().MetaLeader() != "n1" {
			r.must(r.first().MetaStepDown(r.ctx, &api.Placement{Preferred: "n1"}))
		}
		r.net.Partition([]string{"n1"}, []string{"n3", "n4"})
		r.Restart(3)
		r.Restart(4)
		time.Sleep(5 * time.Second)
		for _, name := range streams {
			r.publish(name, 2)
		}
		r.net.Heal()
		r.healthy()
		r.converged("AGAIN", 1, 2)
		r.converged("RECOVERED", 3, 2)
	})
}

// The meta group is recovered from an outdated copy. That copy still orders a replica's removal and
// holds a stream limit, both of which have since been undone. Neither may remove any messages.
func TestOldMetadataRemovesNothing(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("LIMITED", 3, func(c *api.StreamConfig) { c.MaxMsgs = 1 })
		r.create("MOVED", 3)
		r.healthy()
		r.Kill(1)
		r.must(r.update("MOVED", 1, on("n0")))
		r.Await("n2 knows n1's tombstone", func() bool { return r.node(2).State().Stream(global, "MOVED").On("n1") == nil })
		r.lose(2, "cluster/log")
		r.Restart(1)
		r.Await("n1 is back", func() bool { return r.node(1).Health() == nil })
		r.must(r.update("MOVED", 1, on("n1")))
		r.converged("MOVED", 1, 1)
		r.must(r.update("LIMITED", 3))
		r.publish("LIMITED", 2)
		r.Kill(0)
		r.Kill(1)

		r.Restart(2)
		r.must(r.node(2).RecoverMeta(r.ctx))
		r.Restart(1)
		r.must(r.node(1).Recover(r.ctx, global, "LIMITED"))
		time.Sleep(time.Second)
		for name, want := range map[string]uint64{"LIMITED": 2, "MOVED": 1} {
			if s, ok := r.Nodes[1].Engine.Stream(name); !ok || s.State().Msgs != want {
				r.t.Errorf("stream %s has lost messages", name)
			}
		}
		r.Restart(0)
		r.converged("LIMITED", 3, 2)
		r.converged("MOVED", 1, 1)
	})
}

// A recovery must not ignore a surviving node that responds late, because that node may have the
// only copy of acknowledged data.
func TestRecoverDoesNotPassOverSlowSurvivors(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		restore := r.backup(0)
		r.publish("A", 2)
		r.converged("A", 3, 2)
		r.healthy()
		r.lose(2, ".")
		restore()
		r.Restart(0)
		r.troubled(0, "stream A has no leader", "on n1")
		whileSlow := func(recovery func() error) {
			r.net.Slow("n1", "n0", 3500*time.Millisecond)
			r.refused(recovery(), api.ErrRaftGeneral, "n1 is connected but has not answered")
			r.troubled(0, "stream A has no leader", "first check n1")
			r.net.Slow("n1", "n0", 0)
			r.troubled(0, "stream A has no leader", "on n1")
		}
		r.troubled(0, "no meta leader")
		whileSlow(func() error { return r.node(0).RecoverMeta(r.ctx) })
		r.must(r.node(1).RecoverMeta(r.ctx))
		r.Restart(2) // node 2 is made the meta leader below, so that the meta leader's responses arrive in time
		r.Ready()
		r.eventually(func() error { return r.node(0).MetaStepDown(r.ctx, &api.Placement{Preferred: "n2"}) })
		whileSlow(func() error { return r.node(0).Recover(r.ctx, global, "A") })
		r.refused(r.node(0).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "n1 has a newer replica")
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.converged("A", 3, 2)
	})
}

// The surviving node still takes itself for the leader when the operator asks.
func TestRecoverMetaOnTheLastLeader(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		leader := r.node(0).MetaLeader()
		var last int
		for i := range 3 {
			if fmt.Sprint("n", i) == leader {
				last = i
			} else {
				r.Kill(i)
			}
		}
		r.must(r.node(last).RecoverMeta(r.ctx))
		r.must(r.node(last).Recover(r.ctx, global, "A"))
	})
}
