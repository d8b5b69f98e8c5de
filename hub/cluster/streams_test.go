package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/testwait"
)

func TestScale(t *testing.T) {
	long(t)
	run(t, 5, nil, func(r *rig) {
		r.create("A", 1)
		r.create("M", 1, inMemory)
		for i, replicas := range []int{3, 5, 2, 4, 1} {
			r.must(r.update("A", replicas))
			r.publish("A", uint64(i+2))
			r.converged("A", replicas, uint64(i+2))
		}
		r.must(r.update("M", 3, inMemory))
		r.converged("M", 3, 1)
		r.healthy()
	})
}

func TestMove(t *testing.T) {
	long(t)
	run(t, 5, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint("az:", min(i/2, 1))} }, func(r *rig) {
		r.create("A", 2, tagged("az:0"))
		r.refused(r.update("A", 3, tagged("az:0")), api.ErrClusterNoPeers, "tags not matched ['az:0']")
		r.refused(r.first().RemovePeer(r.ctx, global, "A", "n0"), api.ErrPeerRemap, "")
		r.refused(r.first().RemovePeer(r.ctx, global, "A", "n4"), api.ErrClusterPeerNotMember, "")
		r.must(r.update("A", 2, tagged("AZ:1")))
		r.converged("A", 2, 1)
		leader := r.Leader("A")
		r.must(r.first().RemovePeer(r.ctx, global, "A", r.Nodes[leader].Name))
		r.publish("A", 2)
		r.converged("A", 2, 2)
		if got := r.holders("A"); got[0] < 2 || slices.Contains(got, leader) {
			r.t.Errorf("the stream is on %v", got)
		}
	})
}

func TestStepDown(t *testing.T) {
	run(t, 3, func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = []string{fmt.Sprint("t", i)} }, func(r *rig) {
		n := r.first()
		leads := func(want string) {
			r.t.Helper()
			if got, _ := n.Leader(global, "A"); got != want {
				r.t.Fatalf("%q leads, want %s", got, want)
			}
		}
		r.create("A", 3, on("n2"))
		leads("n2")
		r.must(r.update("A", 3, on("n0")))
		leads("n0")
		r.must(n.StepDown(r.ctx, global, "A", &api.Placement{Preferred: "n1"}))
		leads("n1")
		r.must(n.StepDown(r.ctx, global, "A", &api.Placement{Tags: []string{"t0"}}))
		leads("n0")
		r.refused(n.StepDown(r.ctx, global, "A", &api.Placement{Preferred: "n9"}), api.ErrClusterNoPeers, "")
		r.refused(n.StepDown(r.ctx, global, "B", nil), api.ErrStreamNotFound, "")
		r.Kill(2)
		r.Await("the info shows the followers", func() bool {
			f := n.Info(global, "A").Replicas
			return len(f) == 2 && f[0].Current && f[1].Offline && !f[1].Current && f[1].Peer == n.State().Node("n2").Identity
		})
		r.must(n.MetaStepDown(r.ctx, nil))
		r.Await("n1 knows that it leads", func() bool { return r.node(1).MetaInfo().Leader == "n1" })
		if info := r.node(1).MetaInfo(); n.MetaLeader() != "n1" || info.Size != 3 || info.QuorumNeeded != 2 || len(info.Replicas) != 2 {
			r.t.Errorf("%s leads: %+v", n.MetaLeader(), info)
		}
	})
}

func TestChangesWhileOffline(t *testing.T) {
	long(t)
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3)
		r.create("B", 1, on("n2"))
		r.create("M", 1, on("n2"), inMemory)
		r.converged("A", 3, 1)
		r.Kill(2)
		r.troubled(0, "stream B is offline", "start n2")
		r.must(r.first().PurgeAccount(r.ctx, global))
		r.refused(r.first().DeleteStream(r.ctx, global, "A"), api.ErrStreamNotFound, "")
		r.create("A", 1, ingest)
		r.publish("A", 2)
		r.Restart(2)
		r.converged("A", 3, 2)
		r.healthy()
		if streams, logs := r.Nodes[2].Engine.Streams(), r.node(2).Host().Replicas(); len(streams) != 1 || len(logs) != 2 {
			r.t.Errorf("n2 has %v and %v", streams, logs)
		}
	})
}

func TestAdoption(t *testing.T) {
	long(t)
	subject := func(c *api.StreamConfig) { c.Subjects = []string{"EDGE"} }
	run(t, 3, func(i int, c *nodetest.Config) {
		switch i {
		case 1:
			singleHub(t, *c.Engine, config("A", 1), config("EDGE", 1, ingest))
		case 3:
			singleHub(t, *c.Engine, config("A", 1), config("OVERLAP", 1, subject))
		}
	}, func(r *rig) {
		if created, err := r.first().CreateStream(r.ctx, global, config("EDGE", 1, ingest)); created || err != nil {
			r.t.Fatalf("created %v, %v", created, err)
		}
		r.converged("A", 1, 1)
		r.converged("EDGE", 3, 1)
		r.must(r.update("EDGE", 1, ingest))

		r.Add()
		r.troubled(0, "stream A on node n3", "kept but not served")
		r.troubled(0, "stream OVERLAP on node n3", "stream EDGE has")
		r.publish("A", 2)
		r.publish("EDGE", 2)
		r.converged("EDGE", 1, 2) // the stream keeps one replica, because a client has set the number of replicas explicitly
		r.must(r.first().DeleteStream(r.ctx, global, "A"))
		r.must(r.first().DeleteStream(r.ctx, global, "EDGE"))
		r.healthy()
		r.converged("OVERLAP", 1, 1)
		r.converged("A", 1, 1)
		r.publish("A", 2)
	})
}

func TestLimits(t *testing.T) {
	bytes := func(n int64) option { return func(c *api.StreamConfig) { c.MaxBytes = n } }
	run(t, 3, func(_ int, c *nodetest.Config) {
		c.Engine.MaxStore = 5000
		c.Engine.Accounts = map[string]jetstream.AccountLimits{global: {MaxStreams: 2, MaxStore: 9000}}
	}, func(r *rig) {
		r.refused(r.tryCreate("A", 3, bytes(3001)), api.ErrStorageResourcesExceeded, "")
		r.refused(r.tryCreate("A", 1, bytes(5001)), api.ErrClusterNoPeers, "insufficient storage")
		r.create("A", 1, bytes(5000))
		r.refused(r.update("A", 1, bytes(5001)), api.ErrStorageResourcesExceeded, "")
		r.create("B", 3)
		r.refused(r.tryCreate("C", 1), api.ErrMaximumStreamsLimit, "")

		nc := r.Connect(0)
		full := func(stream string, size int) bool {
			reply, err := nc.RequestWithContext(r.ctx, stream, make([]byte, size))
			r.must(err)
			return strings.Contains(string(reply.Data), "10002")
		}
		if full("B", 2800) {
			r.t.Fatal("the account is full too early")
		}
		if time.Sleep(time.Second); !full("A", 1000) {
			r.t.Error("the other nodes' bytes do not count")
		}
	})
}

func TestAdvisories(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		nc := r.Connect(0)
		ctx, cancel := context.WithTimeout(r.ctx, testwait.Patience)
		defer cancel()
		listen := func(subject string) func() api.LeaderEvent {
			sub, err := nc.SubscribeSync(subject + ".A")
			r.must(err)
			r.must(nc.FlushWithContext(ctx))
			return func() (e api.LeaderEvent) {
				m, err := sub.NextMsgWithContext(ctx)
				r.must(err)
				r.must(json.Unmarshal(m.Data, &e))
				return e
			}
		}
		elected, lost := listen(api.StreamLeaderElectedSubject), listen(api.StreamQuorumLostSubject)
		r.create("A", 3, on("n2"))
		if e := elected(); e.Leader != "n2" || e.Stream != "A" || len(e.Replicas) != 2 || e.Type != api.StreamLeaderElectedType {
			r.t.Errorf("%+v", e)
		}
		r.Kill(2)
		if e := elected(); index(e.Leader) != r.Leader("A") {
			r.t.Errorf("%+v", e)
		}
		r.Kill(1)
		if e := lost(); len(e.Replicas) != 3 || e.Type != api.StreamQuorumLostType {
			r.t.Errorf("%+v", e)
		}
	})
}

func TestAlignedDigestsOfABusyStream(t *testing.T) {
	run(t, 3, nil, func(r *rig) {
		r.create("A", 3, func(c *api.StreamConfig) { c.MaxMsgs = 5 })
		r.healthy()
		r.net.SetDelay(time.Millisecond)
		r.keepPublishing(0, "A", 5*time.Millisecond)
		d, err := r.first().AlignedDigests(r.ctx, global, "A")
		r.must(err)
		if d[0].Index < 20 || d[1].Index != d[0].Index || d[2].Index != d[0].Index || d[1].Sum != d[0].Sum || d[2].Sum != d[0].Sum {
			r.t.Errorf("the digests are %v", d)
		}
	})
}
