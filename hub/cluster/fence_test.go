package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/testkit/nodetest"
	"petiole/storage/vfs"
)

// unacknowledged fails the test if any stream acknowledges a message that is published on node i.
func (r *rig) unacknowledged(i int, subject string) {
	r.t.Helper()
	synctest.Wait()
	nc := r.Connect(i)
	defer nc.Close()
	ctx, cancel := context.WithTimeout(r.ctx, time.Second)
	defer cancel()
	if reply, err := nc.RequestWithContext(ctx, subject, nil); err == nil && !strings.Contains(string(reply.Data), `"error"`) {
		r.t.Errorf("a stale copy has acknowledged a message: %s", reply.Data)
	}
}

// After a stream was recovered from one replica, the other replicas return and form a majority of
// the old Raft group. They must not serve clients, because their data is overwritten later.
func TestFenceOldGroup(t *testing.T) {
	long(t)
	run(t, 4, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint(i > 0)} }, func(r *rig) {
		r.create("A", 3, tagged("true"))
		r.converged("A", 3, 1)
		r.net.Partition([]string{"n1"}, []string{"n2", "n3"})
		r.net.Partition([]string{"n2"}, []string{"n3"})
		time.Sleep(7 * time.Second)
		r.must(r.node(1).Recover(r.ctx, global, "A"))
		r.publish("A", 2)
		r.Kill(1)
		r.net.Heal()
		time.Sleep(8 * time.Second)
		r.unacknowledged(0, "A")
		r.troubled(0, "stream A has no leader", "start n1")
		r.Restart(1)
		r.converged("A", 3, 2)
	})
}

func TestFenceRemovedNodes(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.create("B", 1, on("n1"))
		r.converged("A", 3, 1)
		r.Kill(1)
		r.Kill(2)
		r.troubled(0, "no meta leader")
		r.must(r.node(0).RecoverMeta(r.ctx))
		r.must(r.node(0).Recover(r.ctx, global, "A"))
		r.must(r.node(0).DeleteStream(r.ctx, global, "B"))
		for i := 1; i <= 2; i++ {
			r.must(r.node(0).RemoveNode(r.ctx, r.Nodes[i].Name))
			r.Restart(i)
			r.troubled(i, "this node was removed")
		}
		r.unacknowledged(0, "B")
		r.Kill(0)
		time.Sleep(3 * time.Second)
		r.unacknowledged(1, "A")
	})
}

// A node is restored from a backup that holds an unreplicated stream which has since moved to
// another node. The outdated copy must not serve clients.
func TestFenceRestoredCopy(t *testing.T) {
	long(t)
	run(t, 4, nil, func(r *rig) {
		r.create("A", 1, on("n2"))
		r.healthy()
		restore := r.backup(2)
		r.must(r.update("A", 1, on("n3")))
		r.converged("A", 1, 1)
		r.healthy()
		restore()
		r.net.Partition([]string{"n2"}, []string{"n0", "n1", "n3"})
		r.Restart(2)
		r.unacknowledged(2, "A")
		r.net.Heal()
		r.net.Partition([]string{"n2"}, []string{"n3"})
		r.Await("n2 has caught up", func() bool { return r.node(2).Sync(r.ctx) == nil })
		r.unacknowledged(2, "A")
		r.net.Heal()
		r.converged("A", 1, 1)
	})
}

// A new node has its own streams, which are newer than the cluster's streams of the same names. The
// node must suspend them, or they would get the clients' messages.
func TestFenceNamesakes(t *testing.T) {
	run(t, 2, func(i int, c *nodetest.Config) {
		if i == 2 {
			singleHub(t, *c.Engine, config("A", 1), config("M", 1, inMemory))
		}
	}, func(r *rig) {
		for _, name := range []string{"A", "M"} {
			r.create(name, 1, on("n0"))
			r.publish(name, 2)
		}
		r.Kill(1) // without a majority the new node cannot be admitted
		time.Sleep(3 * time.Second)
		r.Add()
		time.Sleep(time.Second)
		r.publish("A", 3)
		r.Restart(1)
		r.troubled(0, "stream M on node n2", "kept but not served")
		r.publish("M", 3)
		r.must(r.first().DeleteStream(r.ctx, global, "M"))
		r.publish("M", 1)
	})
}

func TestSuccessorOutranksDeletedStream(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
		r.create("A", 1, on("n2"))
		old := r.entry("A").Created
		r.Kill(2)
		r.must(r.first().DeleteStream(r.ctx, global, "A"))
		r.create("A", 1)
		if now := r.entry("A").Created; now.Unix() <= old.Unix() {
			r.t.Errorf("created at %v and again at %v", old, now)
		}
	})
}

// unrepairable is a file system on which a repair cannot recreate a stream's directory.
type unrepairable struct {
	vfs.FS
	dirs []string
}

func (d unrepairable) MkdirAll(dir string) error {
	if slices.Contains(d.dirs, dir) {
		return os.ErrPermission
	}
	return d.FS.MkdirAll(dir)
}

func TestQuarantinedStreamIsAdopted(t *testing.T) {
	run(t, 1, func(_ int, c *nodetest.Config) {
		singleHub(t, *c.Engine, config("A", 1))
		dirs, _ := filepath.Glob(filepath.Join(c.Engine.Dir, "streams", "*"))
		if len(dirs) != 1 || os.RemoveAll(dirs[0]) != nil {
			t.Errorf("cannot ruin %v", dirs)
		}
		c.Engine.FS = unrepairable{c.Engine.FS, dirs}
	}, func(r *rig) {
		if len(r.Nodes[0].Engine.OfflineStreams()) != 1 {
			r.t.Fatal("the stream is not offline")
		}
		r.must(r.first().DeleteStream(r.ctx, global, "A"))
		r.create("A", 1)
	})
}

type shrinkingDisk struct {
	vfs.FS
	free *atomic.Int64
}

func (d shrinkingDisk) Free(string) (int64, error) { return d.free.Load(), nil }

// A stream is scaled up, but must wait for disk space before it can become replicated. Meanwhile it
// must keep serving, because a client may have to purge it to make that space.
func TestStreamIsLedUntilItIsReplicated(t *testing.T) {
	long(t)
	var free atomic.Int64
	free.Store(64 << 20)
	run(t, 2, func(i int, c *nodetest.Config) {
		if i == 1 {
			c.Engine.FS = shrinkingDisk{vfs.OS, &free}
		}
	}, func(r *rig) {
		r.create("M", 1, inMemory, on("n1"))
		free.Store(1 << 20)
		r.update("M", 2, inMemory) // the change stays pending, because there is no space for the replication
		r.troubled(0, "stream M on node n1", "insufficient")
		_, err := r.first().AwaitLeader(r.ctx, global, "M")
		r.must(err)
		free.Store(64 << 20)
		r.converged("M", 2, 1)
	})
}

// fullDisk fails all file allocations while full is set.
type fullDisk struct {
	vfs.FS
	full *atomic.Bool
}

type fullFile struct {
	vfs.File
	full *atomic.Bool
}

func (d fullDisk) Open(path string, create bool) (vfs.File, error) {
	f, err := d.FS.Open(path, create)
	if err != nil || !strings.Contains(path, filepath.Join("cluster", "log")) {
		return f, err
	}
	return fullFile{f, d.full}, nil
}

func (f fullFile) Preallocate(size int64) error {
	if had, err := f.Size(); err == nil && had < size && f.full.Load() {
		return syscall.ENOSPC
	}
	return f.File.Preallocate(size)
}

// A node whose Raft log has no disk space cannot catch up with the meta leader. It must serve its
// streams anyway, because a purge may be the only way to free space.
func TestFullNodeServesWithoutCatchingUp(t *testing.T) {
	var full atomic.Bool
	run(t, 3, func(i int, c *nodetest.Config) {
		if i == 2 {
			c.Engine.FS, c.Node.Cluster.Host.SegmentSize = fullDisk{c.Engine.FS, &full}, 64<<10
		}
	}, func(r *rig) {
		r.create("A", 1, on("n2"))
		r.healthy()
		full.Store(true)
		for i := range 40 {
			r.must(r.first().Put(r.ctx, meta.Change{Key: fmt.Sprint(i), Value: make([]byte, 8<<10)}))
		}
		r.Kill(2)
		r.Restart(2)
		r.Await("n2 serves its stream", func() bool { leader, _ := r.first().Leader(global, "A"); return leader == "n2" })
		if r.node(2).State().Rev == r.first().State().Rev {
			r.t.Error("n2 has caught up")
		}
		r.purge("A")
		full.Store(false)
		r.converged("A", 1, 0)
		r.healthy()
	})
}

// A node's saved meta state lists streams that were deleted while the node was down. So after a
// start it must wait for the meta leader before it serves any stream.
func TestStartingNodeWaitsForTheMetaLeader(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("KEPT", 1, on("n2"))
		r.create("LOCAL", 1, on("n2"))
		r.create("MOVED", 1, on("n1"))
		r.must(r.update("MOVED", 1, on("n2"))) // moving the stream makes it a Raft group of one replica, which elects itself
		r.converged("MOVED", 1, 1)
		r.healthy()
		r.Kill(2)
		for _, name := range []string{"LOCAL", "MOVED"} {
			r.must(r.first().DeleteStream(r.ctx, global, name))
		}
		r.net.Partition([]string{"n2"}, []string{"n0", "n1"})
		r.Restart(2)
		time.Sleep(500 * time.Millisecond)
		r.unacknowledged(2, "LOCAL")
		r.unacknowledged(2, "MOVED")

		time.Sleep(3 * time.Second) // by now the node has stopped waiting for a meta leader, and serves from its saved meta state
		if reply, err := r.Connect(2).Request("KEPT", nil, time.Second); err != nil || !strings.Contains(string(reply.Data), `"seq":2`) {
			r.t.Errorf("a node that is cut off does not serve its stream: %v, %v", reply, err)
		}
		r.net.Heal()
		r.healthy()
	})
}
