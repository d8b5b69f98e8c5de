package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/nodetest"
	"petiole/node/ops/admin"
	"petiole/storage/vfs"
)

// image copies a part of a node's store directory. The returned function kills the node and puts
// that copy back, without the marker file that a restore from a backup leaves.
func (r *rig) image(i int, part string) (rollBack func()) {
	r.Stop(i)
	dir, path := r.t.TempDir(), filepath.Join(r.Nodes[i].Dir, part)
	r.must(os.CopyFS(dir, os.DirFS(path)))
	r.Restart(i)
	return func() {
		r.lose(i, part)
		r.must(os.CopyFS(path, os.DirFS(dir)))
	}
}

// Nodes n0 and n2 acknowledge a message while n1 is down. Then n2's disk goes back to an older
// state. Node n2 must not vote, because its vote could elect n1, which lacks the message.
func TestRolledBackNodeDoesNotVote(t *testing.T) {
	for name, part := range map[string]string{"whole disk": ".", "tail of the log": "cluster/log"} {
		t.Run(name, func(t *testing.T) {
			if part != "." {
				long(t)
			}
			run(t, 3, nil, func(r *rig) {
				r.create("A", 3)
				r.healthy()
				if part != "." { // if only part of the store is rolled back, stop another node, so that only n2's own files show that it has run since the copy was made
					r.Stop(1)
				}
				rollBack := r.image(2, part)
				r.Await("n2 is back", func() bool { return r.node(2).Health() == nil })
				r.Kill(1)
				r.publish("A", 2)
				r.Kill(0)
				rollBack()
				for range 2 { // the replica stays lost across restarts
					r.Restart(2)
					r.Restart(1)
					time.Sleep(6 * time.Second)
					r.unacknowledged(1, "A")
					r.troubled(1, "stream A has no leader", "start n0")
				}
				r.Restart(0)
				r.converged("A", 3, 2)
				r.healthy()

				replica := r.entry("A").On("n2").ID
				for i := range 3 {
					r.Restart(i)
					r.healthy()
				}
				if r.entry("A").On("n2").ID != replica {
					r.t.Error("the node is condemned twice")
				}
			})
		})
	}
}

// A node's disk goes back to an older state, and no running node can notice. So the stream
// continues with a log that contradicts the one on an absent node. When that node returns, its
// replica must keep its files.
func TestDivergedReplicaKeepsItsFiles(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.healthy()
		r.Stop(1)
		rollBack := r.image(2, ".")
		for seq := range uint64(20) {
			r.publish("A", 2+seq)
		}
		r.Stop(0)
		rollBack()
		r.Restart(1)
		r.Restart(2)
		r.publish("A", 2)
		for range 3 { // raise the Raft term, because of two conflicting logs the one with the higher term wins
			r.must(r.node(1).StepDown(r.ctx, global, "A", nil))
		}
		r.Restart(0)
		diverged := func() {
			r.t.Helper()
			r.troubled(1, "stream A", "node n0", "has diverged", "Back up")
			a := r.node(1).Status(r.ctx).Streams[0]
			if s, ok := r.Nodes[0].Engine.Stream("A"); !ok || s.State().Msgs != 21 || a.Replicas[0].State != admin.ReplicaDiverged || r.node(0).Health() == nil {
				r.t.Fatalf("n0 has lost its messages, or counts as sound: %+v", a)
			}
		}
		diverged()
		r.troubled(1, "stream A has no leader", "`hub recover A` on n1")
		if time.Sleep(5 * time.Second); r.node(1).MetaLeader() == "" {
			r.must(r.node(1).RecoverMeta(r.ctx))
		}
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.publish("A", 3)
		r.Restart(0)
		time.Sleep(5 * time.Second)
		diverged()

		r.lose(0, "cluster")
		r.Restart(0)
		r.eventually(func() error { return r.node(0).Sync(r.ctx) })
		r.converged("A", 3, 3)
		r.healthy()
	})
}

// hangingDisk blocks the replacement of files while hangs is set, until thaw is closed.
type hangingDisk struct {
	vfs.FS
	hangs *atomic.Bool
	thaw  chan struct{}
}

func (d hangingDisk) Rename(from, to string) error {
	if d.hangs.Load() {
		<-d.thaw
	}
	return d.FS.Rename(from, to)
}

// Node n2 writes its history file when n1 stops, and reads the history when n1 reconnects. If that
// write hangs on the disk, the reconnection must not be blocked.
func TestHangingDiskDoesNotHoldUpRoutes(t *testing.T) {
	var hangs atomic.Bool
	var thaw chan struct{}
	run(t, 3, func(i int, c *nodetest.Config) {
		if i == 2 {
			thaw = make(chan struct{})
			c.Engine.FS = hangingDisk{c.Engine.FS, &hangs, thaw}
		}
	}, func(r *rig) {
		defer close(thaw)
		r.create("A", 1, on("n1"))
		r.healthy()
		hangs.Store(true)
		r.Restart(1)
		r.Await("n2 finds the stream on n1", func() bool {
			leader, _ := r.node(2).Leader(global, "A")
			return leader == "n1" && r.node(1).Health() == nil
		})
	})
}

// A node that was removed from the cluster gets no responses from the members. It must not report
// their replicas as lagging because of that.
func TestRemovedNodeJudgesNoReplica(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.healthy()
		r.Kill(2)
		r.troubled(0, "node n2 is offline")
		r.must(r.first().RemoveNode(r.ctx, "n2"))
		r.converged("A", 2, 1)
		r.Restart(2)
		r.troubled(2, "this node was removed")
		synctest.Wait() // one member has said so, and the route to the other may still be opening
		st := r.node(2).Status(r.ctx)
		behind := func(m admin.Replica) bool { return m.Node != "n2" && m.State != admin.ReplicaUnknown }
		if len(st.Troubles) != 1 || slices.ContainsFunc(slices.Concat(st.Meta.Replicas, st.Streams[0].Replicas), behind) {
			r.t.Errorf("%+v", st)
		}
	})
}
