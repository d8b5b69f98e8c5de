package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

func TestFoundingByRoutes(t *testing.T) {
	long(t)
	run(t, 4, func(i int, c *nodetest.Config) {
		if c.Node.Cluster.Nodes = nil; i == 0 {
			c.Engine = nil
		}
	}, func(r *rig) {
		r.create("A", 3)
		r.refused(r.tryCreate("B", 4), api.ErrClusterNoPeers, "no suitable peers")
		r.Await("n0 knows the members", func() bool { return slices.Equal(r.node(0).Members(), []string{"n1", "n2", "n3"}) })
		r.Kill(1) // kill the node that has founded the cluster
		r.create("B", 3)
	})
}

func TestStreamsServeWithoutMetaLeader(t *testing.T) {
	long(t)
	run(t, 5, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint(i < 3)} }, func(r *rig) {
		r.create("A", 3, tagged("true"))
		r.create("B", 1, on("n1"))
		r.must(r.first().Put(r.ctx, meta.Change{Key: "k", Value: []byte("v")}))
		r.converged("A", 3, 1)
		for i := range 5 {
			r.Kill(i)
		}
		r.Restart(0)
		r.Restart(1)
		<-r.node(0).Ready()
		for _, name := range []string{"A", "B"} {
			r.publish(name, 2)
			_, err := r.node(0).AwaitLeader(r.ctx, global, name)
			r.must(err)
		}
		if v, _ := r.node(0).Value("k"); string(v) != "v" {
			r.t.Errorf("the value is %q", v)
		}
		r.troubled(0, "no meta leader", "start n2 and n3 and n4")
		r.refused(r.tryCreate("C", 1), api.ErrClusterNotAvail, "")
		_, err := r.node(0).AwaitLeader(r.ctx, global, "C")
		r.refused(err, api.ErrClusterNotAvail, "") // the error must say that the cluster is unavailable, not that the stream was not found
	})
}

func TestNewDisk(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.net.SetDelay(10 * time.Millisecond)
		r.must(r.tryCreate("ONE", 1, on("n0")))
		if !r.entry("ONE").Settled {
			r.t.Error("the cluster does not know yet that the stream exists")
		}
		r.publish("ONE", 1)
		r.Kill(0) // kill the node that has founded the cluster; with a new disk it must not found another
		old := r.Nodes[0].Dir
		r.Nodes[0].Dir = filepath.Join(old, "new")
		r.Restart(0)
		r.converged("A", 3, 1)
		r.troubled(1, "stream ONE on node n0", "only copy is missing")

		r.Kill(0)
		r.Nodes[0].Dir = old
		r.Restart(0)
		r.troubled(1, "node n0 takes no part", "removed")
		r.troubled(0, "was removed", `delete the directory "cluster"`)

		r.lose(0, "cluster")
		r.Restart(0)
		r.healthy()
		r.publish("ONE", 2)
		r.Kill(1)
		r.publish("A", 2)
	})
}

func TestLostFiles(t *testing.T) {
	long(t)
	for _, c := range []struct {
		files                   string
		newIdentity, newReplica bool
	}{
		{"cluster/identity.1", false, false},
		{"cluster/identity.1 cluster/identity.2", true, true},
		{"cluster/state", false, false},
		{"cluster/log", false, true},
		{"streams", false, false},
		{"streams meta.db wal", false, false},
	} {
		t.Run(c.files, func(t *testing.T) {
			run(t, 3, nil, func(r *rig) {
				r.create("A", 3)
				r.publish("A", 2)
				r.must(r.update("A", 3, func(c *api.StreamConfig) { c.MaxMsgSize = 1 })) // this limit would refuse the earlier messages if a replay of the log applied it too early
				r.converged("A", 3, 2)
				identity, replica := r.first().State().Node("n2").Identity, r.entry("A").On("n2").ID
				r.lose(2, strings.Fields(c.files)...)
				r.Restart(2)
				r.healthy()
				r.converged("A", 3, 2)
				if got := r.first().State().Node("n2").Identity != identity; got != c.newIdentity {
					r.t.Errorf("new identity: %v", got)
				}
				if got := r.entry("A").On("n2").ID != replica; got != c.newReplica {
					r.t.Errorf("new replica id: %v", got)
				}
				r.Kill(0)
				r.must(r.update("A", 3))
				r.publish("A", 3)
			})
		})
	}
}

// Of a stream's three nodes, one was down when the stream was created, and another loses its files.
// If both created an empty replica, they would elect a leader that lacks an acknowledged message.
func TestReplicaIsCreatedOnce(t *testing.T) {
	long(t)
	run(t, 5, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint(i >= 2)} }, func(r *rig) {
		r.Kill(4)
		r.create("A", 3, tagged("true"))
		r.Kill(2)
		r.lose(3, "cluster/log", "streams", "meta.db", "wal")
		r.Restart(3)
		r.Restart(4)
		time.Sleep(10 * time.Second)
		if leader, _ := r.first().Leader(global, "A"); leader != "" {
			r.t.Fatalf("%s leads", leader)
		}
		r.troubled(0, "stream A has no leader", "start n2")
		r.Restart(2)
		r.converged("A", 3, 1)
	})
}

func TestStoreOfAnotherNode(t *testing.T) {
	run(t, 1, nil, func(r *rig) {
		dir := t.TempDir()
		r.must(os.Link(filepath.Join(r.Nodes[0].Dir, "cluster", "identity.1"), filepath.Join(dir, "identity.1")))
		_, err := cluster.Open(cluster.Options{Dir: dir, Name: "other", Engine: r.Nodes[0].Engine})
		if !errors.Is(err, cluster.ErrRenamed) || !strings.Contains(err.Error(), `belongs to node "n0"`) {
			r.t.Fatal(err)
		}
	})
}

func TestNodeOfAnotherCluster(t *testing.T) {
	apart := true
	run(t, 2, func(i int, c *nodetest.Config) {
		if i == 2 && apart {
			c.Node.Cluster.Nodes, c.Node.Mesh.Routes = []string{"n2"}, nil
		}
	}, func(r *rig) {
		<-r.node(r.Add()).Ready()
		_, err := r.node(2).CreateStream(r.ctx, global, config("A", 1))
		r.must(err)
		apart = false
		r.Restart(2)
		r.troubled(0, "node n2", "another cluster")
		r.refused(r.tryCreate("B", 3), api.ErrClusterNoPeers, "")
		if r.entry("A") != nil || !slices.Equal(r.holders("A"), []int{2}) {
			r.t.Error("the clusters have mixed")
		}
	})
}

func TestRemoveDeadNode(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.Kill(2)
		r.troubled(0, "node n2 is offline")
		r.refused(r.first().RemoveNode(r.ctx, "n9"), api.ErrClusterServerNotMember, "")
		r.refused(r.first().RemoveNode(r.ctx, "n1"), api.ErrRaftGeneral, "no majority")
		r.must(r.first().RemoveNode(r.ctx, r.first().State().Node("n2").Identity))
		r.converged("A", 2, 1)
		r.troubled(0, "2 of 3 replicas", "add a node")
		r.Add()
		r.converged("A", 3, 1)
		r.healthy()
		r.Kill(0)
		r.create("B", 3)
		r.publish("A", 2)
	})
}

func TestRemoveLiveNode(t *testing.T) {
	run(t, 2, nil, func(r *rig) {
		r.create("A", 2)
		r.create("B", 1, on("n0"))
		r.must(r.node(0).RemoveNode(r.ctx, "n0")) // remove the meta leader itself
		r.troubled(1, "node n0 takes no part", "removed")
		if streams := r.Nodes[0].Engine.Streams(); len(streams) > 0 {
			r.t.Errorf("n0 keeps %v", streams)
		}
		r.Kill(0)
		r.publish("A", 2)
		r.publish("B", 2)
		r.create("C", 1)
	})
}

func TestDrainAndRebalance(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		for i := range 6 {
			r.create(fmt.Sprint("S", i), 1+i/3*2)
		}
		shares := func(want string) {
			r.t.Helper()
			r.eventually(func() error {
				got := ""
				for _, m := range r.first().Status(r.ctx).Members {
					got += fmt.Sprintf("%d/%d ", m.Leads, m.Replicas)
				}
				if !strings.HasPrefix(got, want) {
					return fmt.Errorf("leads/replicas are %s, want %s", got, want)
				}
				return nil
			})
		}
		shares("2/4 2/4 2/4")
		r.must(r.first().Drain(r.ctx, "n0", true))
		shares("0/3")
		r.Await("the meta leader has moved", func() bool { return r.first().MetaLeader() > "n0" })
		r.must(r.first().Drain(r.ctx, "n0", false))
		moved, _, err := r.first().Rebalance(r.ctx)
		if r.must(err); moved != 1 {
			r.t.Errorf("%d replicas moved", moved)
		}
		shares("2/4 2/4 2/4")
		r.Add()
		r.must(r.first().Drain(r.ctx, "n0", true))
		shares("0/0")
		for i := range 6 {
			r.converged(fmt.Sprint("S", i), 1+i/3*2, 1)
		}
	})
}

func TestValues(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.net.SetDelay(10 * time.Millisecond)
		done := make(chan error)
		go func() { // each Put must take effect exactly once, although its response may be lost
			var err error
			for i := 0; i < 20 && err == nil; i++ {
				err = r.node(1).Put(r.ctx, meta.Change{Key: fmt.Sprint("k", i), Value: []byte{}, IfRev: meta.Absent})
			}
			done <- err
		}()
		time.Sleep(105 * time.Millisecond)
		r.Kill(0)
		r.must(<-done)
		err := r.node(2).Put(r.ctx, meta.Change{Key: "k0"}, meta.Change{Key: "k1", IfRev: meta.Absent})
		if _, rev := r.node(2).Value("k0"); !errors.Is(err, meta.ErrRevision) || rev == 0 {
			r.t.Fatalf("got %v, and revision %d", err, rev)
		}
	})
}

func TestValuesWakeNoWatcherOfStreams(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.converged("A", 3, 1)
		time.Sleep(time.Minute) // the nodes have announced their leaders
		var all, ofStreams atomic.Int32
		defer r.node(1).Watch(func() { all.Add(1) })()
		defer r.node(1).WatchStreams(func() { ofStreams.Add(1) })()
		for i := range 20 {
			change := meta.Change{Key: fmt.Sprint("k", i), Value: []byte("v"), IfRev: meta.Absent}
			r.must(r.node(1).Put(r.ctx, change))
			if err := r.node(2).Put(r.ctx, change); !errors.Is(err, meta.ErrRevision) {
				r.t.Fatalf("the second Put has returned %v", err)
			}
			synctest.Wait()
		}
		if all.Load() < 20 || ofStreams.Load() > 0 {
			r.t.Errorf("20 values cause %d calls, and %d of a watcher of streams", all.Load(), ofStreams.Load())
		}
		r.create("B", 1, on("n0"))
		r.Await("a new stream wakes the watcher", func() bool { return ofStreams.Load() > 0 })
	})
}

func TestIsolatedMetaLeader(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.net.Partition([]string{"n0"}, []string{"n1", "n2"})
		ctx, cancel := context.WithTimeout(r.ctx, 200*time.Millisecond)
		defer cancel()
		r.refused(r.node(0).Sync(ctx), api.ErrClusterNotAvail, "")
		_, err := r.node(1).CreateStream(r.ctx, global, config("A", 3))
		r.must(err)
		r.net.Heal()
		r.converged("A", 3, 0)
	})
}

func TestOnlyFounderGetsNewDisk(t *testing.T) {
	long(t)
	run(t, 1, nil, func(r *rig) {
		r.Add()
		r.Add()
		r.healthy()
		r.create("A", 3)
		r.lose(0, ".")
		time.Sleep(2 * time.Second)
		r.Restart(0)
		r.healthy()
		r.converged("A", 3, 1)
	})
}
