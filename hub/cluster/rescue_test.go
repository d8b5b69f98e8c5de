package cluster_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

// A stream with two replicas loses one. The remedies that the manual gives for that must work
// without `hub recover`.
func TestOneOfTwoReplicasIsLost(t *testing.T) {
	for _, c := range []struct {
		remedy string
		nodes  int
	}{{"new disk", 3}, {"new disk at once", 3}, {"backup", 3}, {"no log", 3}, {"removal", 3}, {"new disk", 2}, {"backup", 2}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			if c.remedy != "new disk" {
				long(t)
			}
			run(t, c.nodes, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{"all", fmt.Sprint(i < 2)} }, func(r *rig) {
				r.create("A", 2, tagged("true"))
				r.must(r.update("A", 2, tagged("all")))
				r.healthy()
				restore := r.backup(1)
				r.publish("A", 2)
				before := r.entry("A").Group
				r.Kill(1)
				if c.remedy != "new disk at once" { // skip the wait in one case, so that the new disk appears while the leader still proposes a learner
					time.Sleep(10 * time.Second)
				}
				if r.entry("A").Group != before {
					r.t.Fatal("a node that is only offline counts as lost")
				}
				switch c.remedy {
				case "new disk", "new disk at once":
					r.lose(1, ".")
				case "backup":
					restore()
				case "no log":
					r.lose(1, "cluster/log")
				}
				if c.remedy == "removal" {
					r.must(r.first().RemoveNode(r.ctx, "n1"))
				} else {
					r.Restart(1)
				}
				r.publish("A", 3)
				r.converged("A", 2, 3)
				r.healthy()
			})
		})
	}
}

// A stream with one replica that was moved to another node remains a Raft group of one. Restoring
// that node must work too.
func TestRestoreMovedStream(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 1, on("n1"))
		r.must(r.update("A", 1, on("n2")))
		r.converged("A", 1, 1)
		r.healthy()
		r.backup(2)()
		r.Restart(2)
		r.publish("A", 2)
		r.healthy()
	})
}

// Two of a stream's three nodes get new disks. The remaining replica may lack acknowledged
// messages, so the stream must wait until an operator recovers it.
func TestTwoNewDisksNeedRecovery(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.healthy()
		r.lose(1, ".")
		r.lose(2, ".")
		for i := range 3 {
			r.Restart(i)
		}
		time.Sleep(10 * time.Second)
		for i := range 3 {
			if err := r.node(i).Health(); err == nil || !strings.Contains(err.Error(), "`hub recover`") || strings.Contains(err.Error(), "start a") {
				r.t.Errorf("the health of n%d: %v", i, err)
			}
		}
		r.troubled(0, "too many replicas are lost", "`hub recover` on n0")
	})
}

// Node n0 has the longest log, but that log ends in entries of an older term that were never
// committed. So a recovery must prefer the replica with the higher term.
func TestRecoverRanksByTerm(t *testing.T) {
	long(t)
	run(t, 5, nil, func(r *rig) {
		r.create("A", 5, on("n0"))
		r.healthy()
		nc := r.Connect(0)
		for i := 1; i < 5; i++ {
			r.Kill(i)
		}
		for range 8 {
			r.must(nc.Publish("A", make([]byte, 300<<10)))
		}
		time.Sleep(time.Second)
		nc.Close()
		r.Kill(0)
		for i := 1; i < 5; i++ {
			r.Restart(i)
		}
		r.publish("A", 2)
		time.Sleep(time.Second)
		for i := 2; i < 5; i++ {
			r.Kill(i)
		}
		time.Sleep(3 * time.Second)
		r.Restart(0)
		r.troubled(0, "stream A has no leader", "`hub recover A` on n1")
		if a := r.node(0).Status(r.ctx).Streams[0].Replicas; a[0].Index <= a[1].Index {
			r.t.Fatalf("the older log is not longer: %+v", a)
		}
		r.refused(r.node(0).RecoverMeta(r.ctx), api.ErrRaftGeneral, "n1 has a newer")
		r.must(r.node(1).RecoverMeta(r.ctx))
		r.eventually(func() error { return r.node(0).Sync(r.ctx) })
		r.refused(r.node(0).Recover(r.ctx, global, "A"), api.ErrRaftGeneral, "n1 has a newer replica")
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.publish("A", 3)
	})
}

// store publishes messages whose texts [rig.flip] can find.
func (r *rig) store(stream string, texts ...string) {
	nc := r.Connect(r.up()[0])
	defer nc.Close()
	for _, text := range texts {
		_, err := nc.Request(stream, []byte(text), time.Second)
		r.must(err)
	}
}

// flip stops a node, and damages the messages with these texts in its files.
func (r *rig) flip(i int, texts ...string) {
	r.Stop(i)
	for _, file := range r.files(i, "msgs.db") {
		b, err := os.ReadFile(file)
		r.must(err)
		for _, text := range texts {
			b = bytes.ReplaceAll(b, []byte(text), []byte(strings.ToUpper(text)))
		}
		r.must(os.WriteFile(file, b, 0o600))
	}
}

func (r *rig) files(i int, pattern string) []string {
	list, err := filepath.Glob(filepath.Join(r.Nodes[i].Dir, "streams", "*", pattern))
	r.must(err)
	return list
}

// The first snapshot of an unreplicated stream finds damage that no reader has met.
func TestOnlyCopyIsDamagedWhileItSpreads(t *testing.T) {
	for name, replicas := range map[string]int{"scale": 3, "drain": 1} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, nil, func(r *rig) {
				r.create("A", 1)
				r.store("A", "the second text", "the third text")
				home := r.holders("A")[0]
				r.flip(home, "the second text")
				r.Restart(home)
				r.healthy()
				if name == "scale" {
					_ = r.update("A", 3) // the request may time out
				} else {
					r.must(r.first().Drain(r.ctx, r.Nodes[home].Name, true))
					r.Await("it has moved", func() bool { return r.entry("A").On(r.Nodes[home].Name) == nil })
				}
				r.publish("A", 4)
				r.converged("A", replicas, 3)
				if lost := r.Nodes[home].Engine.Damage().LostMsgs; lost != 1 {
					r.t.Errorf("%d messages are reported as lost", lost)
				}
			})
		})
	}
}

// Every replica is damaged. A recovery loses only the messages that no replica can read, and then keeps
// the files of all.
func TestRecoverCombinesDamagedReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		flipped [3][]string
		lost    uint64
	}{
		"different messages": {[3][]string{{"text a", "text b", "text d"}, {"text a", "text c"}, {"text b", "text d"}}, 0},
		"the same message":   {[3][]string{{"text a", "text b"}, {"text a"}, {"text a"}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, nil, func(r *rig) {
				r.create("A", 3)
				r.store("A", "text a", "text b", "text c", "text d")
				r.converged("A", 3, 5)
				for i, texts := range c.flipped {
					r.flip(i, texts...)
				}
				for i := range 3 {
					r.Restart(i)
				}
				r.healthy()
				_, _ = r.first().Digests(r.ctx, global, "A") // finds the damage
				r.troubled(0, "stream A has no leader", "hub recover A")
				r.eventually(func() error { return r.node(0).Recover(r.ctx, global, "A") })
				r.converged("A", 3, 5-c.lost)
				if lost := r.Nodes[0].Engine.AllReplicated()[0].SalvageLoss(); lost != c.lost {
					r.t.Errorf("%d messages are reported as lost", lost)
				}
				time.Sleep(time.Minute)
				for i := 1; i < 3; i++ {
					if kept := r.files(i, "msgs.db.damaged-*"); uint64(len(kept)) != c.lost {
						r.t.Errorf("n%d has kept %v", i, kept)
					}
				}
			})
		})
	}
}
