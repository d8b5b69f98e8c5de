package pool_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/nodetest"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

var fleetSize = flag.Int("edges", 0, "run TestFleetLosesNode with so many edges, on the real clock and loopback")

// Each edge sends one message per second while the node that leads the hub's stream is killed.
func TestFleetLosesNode(t *testing.T) {
	if *fleetSize > 0 {
		loseNode(t, start(t, nodetest.Options{}), *fleetSize, 10*time.Second)
		return
	}
	simulate(t, nil, func(t *testing.T, r *rig) { loseNode(t, r, 9, 3*time.Second) })
}

func loseNode(t *testing.T, r *rig, n int, limit time.Duration) {
	var all []*edge
	for i := range n {
		all = append(all, r.edge(fmt.Sprint("store-", i), i%3))
		all[i].add(1)
	}
	r.drain(all...)
	var publisher sync.WaitGroup
	defer publisher.Wait()
	publisher.Go(func() {
		begin := time.Now()
		for i := range 2 * n * int(limit/time.Second) {
			time.Sleep(time.Until(begin.Add(time.Duration(i) * time.Second / time.Duration(n))))
			all[i%n].add(1)
		}
	})
	time.Sleep(limit)
	killed := time.Now()
	r.kill(r.Leader("SALES"))
	for _, e := range all {
		e.add(1)
	}
	r.drain(all...)
	took := time.Since(killed)
	if t.Logf("%d edges replay again %v after the kill", n, took); took > limit {
		t.Errorf("that is more than %v", limit)
	}
	publisher.Wait()
	r.verify(all...)
}

func TestBacklogSurvivesLeaders(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.net.SetDelay(10 * time.Millisecond)
		narrow := func(o *link.EdgeOptions) { o.Config.Window, o.Config.NoCompression = 128<<10, true }
		all := []*edge{r.edge("a", 0, narrow), r.edge("b", 1, narrow)}
		for range 3 {
			from := all[0].last.Load()
			all[0].add(2500)
			all[1].add(2500)
			r.Await("the backlog flows", func() bool { return all[0].acknowledged() > from })
			if all[0].acknowledged() == all[0].last.Load() {
				t.Fatal("the backlog is gone before the kill")
			}
			leader := r.Leader("SALES")
			r.kill(leader)
			r.drain(all...)
			r.restart(leader)
			r.Ready()
		}
		r.verify(all...)
	})
}

// A planned change of the stream's leader is quick, and no edge reports it as a problem. If the
// hub's stream is deleted, the edges fill it again.
func TestStepDownAndDelete(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		all := []*edge{r.edge("a", 0), r.edge("b", 1), r.edge("c", 2)}
		all[0].add(1)
		r.drain(all...)
		for range 8 {
			begin := time.Now()
			all[1].add(10)
			r.check(r.Nodes[0].Node.Cluster.StepDown(t.Context(), accounts.Global, "SALES", nil))
			all[2].add(10)
			if r.drain(all...); time.Since(begin) > time.Second {
				t.Errorf("a hand-over stopped the edges for %v", time.Since(begin))
			}
		}
		for _, e := range all {
			if st := e.Status(); st.Connects != 1 || st.Exports[0].LastError != "" {
				t.Errorf("status %+v", st)
			}
		}
		r.verify(all...)
		r.check(r.js(0).DeleteStream(t.Context(), "SALES"))
		time.Sleep(time.Second)
		r.verify(all...)
	})
}

// The stream's leader is cut off from the other nodes, but edges still reach it. All edges must
// soon get their messages to the new leader.
func TestIsolatedNode(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		first := r.edge("first", 0)
		first.add(1)
		r.drain(first)
		i := r.Leader("SALES")
		all := []*edge{first, r.edge("inside", i), r.edge("outside", (i+1)%3)}
		time.Sleep(time.Second)
		r.net.Partition([]string{r.Nodes[i].Name}, []string{r.Nodes[(i+1)%3].Name, r.Nodes[(i+2)%3].Name})
		begin := time.Now()
		for _, e := range all {
			e.add(100)
		}
		if r.drain(all[2]); time.Since(begin) > 3*time.Second {
			t.Errorf("an edge of the majority waited %v", time.Since(begin))
		}
		if r.drain(all...); time.Since(begin) > 10*time.Second {
			t.Errorf("an edge of the isolated node waited %v", time.Since(begin))
		}
		r.net.Heal()
		r.verify(all...)
	})
}

func firstBatch() *frame.Batch {
	return &frame.Batch{Incarnation: 1, Base: 1, First: 1, Through: 1, Prev: exportdata.Seed(exportdata.UID{}, 1, 1), Msgs: []exportdata.Msg{{Seq: 1, Subject: "s"}}}
}

// An edge has moved to another node, and one of its batches is still delayed at the previous node.
// That batch must not change the export's position after the new node has reported it to the edge.
func TestFormerConnectionIsFenced(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		open := func(node int) transfer.Target {
			return must(r.Nodes[node%3].Node.Edges.Targets.Open(t.Context(), &auth.Identity{EdgeID: "E", Streams: []string{"*"}}, &frame.Offer{To: "SALES"}))
		}
		open(0)
		i := r.Leader("SALES")
		former := open(i + 1)
		r.net.Slow(r.Nodes[(i+1)%3].Name, r.Nodes[i].Name, 300*time.Millisecond)
		outcome := make(chan error, 1)
		r.check(former.Ingest(t.Context(), firstBatch(), func(_ frame.Position, err error) { outcome <- err }))
		for range 2 {
			if pos, known := open(i + 2).Position(); known {
				t.Errorf("the delayed batch was stored: %+v", pos)
			}
			time.Sleep(time.Second)
		}
		var fe *frame.Error
		if err := <-outcome; !errors.As(err, &fe) || fe.Code != frame.CodeBusy {
			t.Errorf("the delayed batch ended with %v", err)
		}
	})
}

// A full stream blocks only its own export, and the error reaches the edge even though another node
// relays the export.
func TestRelayToFullStream(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		js := r.js(0)
		cfg := jetstream.StreamConfig{Name: "SALES", Replicas: 3, MaxMsgs: 10, Discard: jetstream.DiscardNew}
		must(js.CreateStream(t.Context(), cfg))
		must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OTHER", Replicas: 3}))
		i := r.Leader("SALES")
		r.Await("one node leads both", func() bool {
			_ = r.Nodes[0].Node.Cluster.StepDown(t.Context(), accounts.Global, "OTHER", &api.Placement{Preferred: r.Nodes[i].Name}) // the error is ignored: the call fails if that node is the leader already
			return r.Leader("OTHER") == i
		})
		r.unlisten(i) // this shows that the streams' leader need not listen for edges itself
		full, other := r.edge("full", (i+1)%3), r.edge("other", (i+1)%3, func(o *link.EdgeOptions) { o.Config.Exports[0].To = "OTHER" })
		full.add(2000)
		time.Sleep(time.Second)
		other.add(10)
		if time.Sleep(time.Second); other.acknowledged() != 10 {
			t.Error("the other export waits")
		}
		r.Await("the edge is told", func() bool { return strings.Contains(full.Status().Exports[0].LastError, "is full") })
		cfg.MaxMsgs = -1
		must(js.UpdateStream(t.Context(), cfg))
		r.verify(full)
	})
}

// If the cluster has no majority, both edge and hub report that as the cause of the problem,
// whether the edge is connected or not.
func TestNoMajorityIsNamed(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		e := r.edge("shop", 0)
		e.add(1)
		r.drain(e)
		r.Await("the bucket has the edge", func() bool {
			s, ok := r.Nodes[0].Engine.Stream(tracker.Stream)
			return ok && s.DurableState().Msgs > 0
		})
		r.kill(1)
		r.kill(2)
		e.add(1)
		named := func(report fleet.Report) bool {
			report.Judge()
			return len(report.Edges) == 1 && strings.Contains(report.Edges[0].Advice, "reaches no majority")
		}
		atEdge := func() fleet.Report {
			return fleet.Report{Time: time.Now(), Here: "shop", Edges: []fleet.Edge{e.Fleet()}}
		}
		r.Await("the edge hears why", func() bool { return named(atEdge()) })
		for range 30 { // long enough for the edge to be disconnected twice
			time.Sleep(400 * time.Millisecond)
			for _, report := range []fleet.Report{atEdge(), r.hubs[0].Report()} {
				if !named(report) {
					t.Fatalf("at %q: %+v", report.Here, report.Edges)
				}
			}
		}
		r.restart(1)
		r.drain(e)
		r.Await("the cause has passed", func() bool { return !named(atEdge()) && !named(r.hubs[0].Report()) })
	})
}

// An election with a majority present raises no alert for any edge.
func TestElectionIsNoIsolation(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		leader := slices.IndexFunc(r.Nodes, func(m *nodetest.Member) bool { return m.Name == m.Node.Cluster.MetaLeader() })
		other := (leader + 1) % len(r.Nodes)
		e := r.edge("shop", other)
		e.add(1)
		r.drain(e)
		r.Await("the bucket has the edge", func() bool {
			s, ok := r.Nodes[other].Engine.Stream(tracker.Stream)
			return ok && s.DurableState().Msgs > 0
		})
		r.kill(leader)
		for range 500 {
			for _, e := range r.hubs[other].Report().Edges {
				if strings.Contains(e.Advice, "reaches no majority") {
					t.Fatal(e.Advice)
				}
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// deletable is an edge's stream that disappears when its flag deleted is set.
type deletable struct {
	export.Sources
	deleted atomic.Bool
}

func (d *deletable) Stream(account, name string) (export.Source, bool) {
	if d.deleted.Load() {
		return nil, false
	}
	return d.Sources.Stream(account, name)
}

// An export has an error because the cluster has lost its majority. Then the edge's stream is
// deleted, so the export is never opened again. The error must clear anyway once the majority is
// back.
func TestIsolationEndsForADeletedStream(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		var stream deletable
		e := r.edge("shop", 0, func(o *link.EdgeOptions) { stream.Sources, o.Sources = o.Sources, &stream })
		e.add(1)
		r.drain(e)
		r.kill(1)
		r.kill(2)
		e.add(1)
		r.Await("the edge hears why", func() bool { return e.Status().Exports[0].Failing })
		stream.deleted.Store(true)
		r.restart(1)
		r.Await("the error has passed", func() bool { return e.Fleet().Online && !e.Status().Exports[0].Failing })
	})
}

// An export that has run before may have filled a stream of the cluster that is down.
func TestStreamMayLiveInUnheardCluster(t *testing.T) {
	simulateAs(t, nodetest.Options{Name: "south", Gateways: []string{"north"}}, func(t *testing.T, south *rig) {
		id := &auth.Identity{EdgeID: "E", Streams: []string{"*"}}
		for incarnation, refused := range map[uint64]bool{1: false, frame.NextIncarnation(1, false): true} {
			offer := &frame.Offer{Stream: "POS", To: fmt.Sprint("SALES", incarnation), Incarnation: incarnation}
			_, err := south.Nodes[0].Node.Edges.Targets.Open(t.Context(), id, offer)
			if refused != (err != nil) || refused && !strings.Contains(err.Error(), `may live in cluster "north"`) {
				t.Errorf("incarnation %d: %v", incarnation, err)
			}
		}
	})
}

// An edge's export does not create a stream that another cluster already has. The two clusters'
// key-value buckets of edge health do not count as a name conflict.
func TestEdgesOfTwoClusters(t *testing.T) {
	simulateAs(t, nodetest.Options{Name: "north", Gateways: []string{"south"}}, func(t *testing.T, north *rig) {
		south := start(t, nodetest.Options{Name: "south", Gateways: []string{"north"}, Net: north.net})
		first := north.edge("first", 0)
		first.add(1)
		north.drain(first)
		known := func(r *rig, stream string) bool {
			_, ok := r.Nodes[0].Node.Gateway.Locate("$G", stream)
			return ok
		}
		south.Await("south knows SALES", func() bool { return known(south, "SALES") })
		if w := south.Nodes[0].Node.Edges.TargetWarning(t.Context(), "$G", "SALES"); w != "" {
			t.Errorf("the warning for a new export is %q", w)
		}
		second := south.edge("second", 0)
		second.add(1)
		south.Await("the export waits", func() bool {
			return strings.Contains(second.Status().Exports[0].LastError, `lives in cluster "north", and only a right that names it without a wildcard`)
		})
		south.Await("both keep a bucket", func() bool { return known(south, tracker.Stream) && known(north, tracker.Stream) })
		for _, r := range []*rig{north, south} {
			if conflicts := r.Nodes[0].Node.Gateway.Status().Troubles; len(conflicts) > 0 {
				t.Error(conflicts)
			}
		}
		first.Close()
		for stream, refused := range map[string]bool{"SALES": true, "OTHER": false} {
			err := north.Nodes[1].Node.Edges.CheckMove(t.Context(), "$G", stream)
			if refused != strings.Contains(fmt.Sprint(err), `edge "first" uses stream SALES by a wildcard right`) {
				t.Errorf("a move of %s: %v", stream, err)
			}
		}
		if err := north.Nodes[0].Node.Cluster.DeleteStream(t.Context(), "$G", "SALES"); err != nil {
			t.Fatal(err)
		}
		south.Await("the export leaves the name to a restore", func() bool {
			return strings.Contains(second.Status().Exports[0].LastError, `was in cluster "north"`)
		})
	})
}

// A cluster that has lost a stream asks the cluster that has one of that name for the edge's position.
func TestStreamMovesToAnotherCluster(t *testing.T) {
	simulateAs(t, nodetest.Options{Name: "north", Gateways: []string{"south"}}, func(t *testing.T, north *rig) {
		south := start(t, nodetest.Options{Name: "south", Gateways: []string{"north"}, Net: north.net})
		device := must(nkeys.CreateUser(nkeys.AlgEd25519))
		sameDevice := func(o *link.EdgeOptions) { o.Device = device }
		deliver := func(r *rig) {
			e := r.edge("shop", 0, sameDevice)
			e.add(5)
			r.drain(e)
			time.Sleep(5 * time.Second)
			e.Close()
		}
		awaitCounts := func(stored, lost uint64) {
			north.Await(fmt.Sprint(stored, " stored and ", lost, " lost"), func() bool {
				r := north.hubs[0].Report()
				return len(r.Edges) == 1 && r.Edges[0].Exports[0].Counts().Stored == stored && r.Edges[0].Exports[0].Lost == lost
			})
		}
		deliver(north)
		north.check(north.Nodes[0].Node.Cluster.DeleteStream(t.Context(), "$G", "SALES"))
		awaitCounts(0, 5)
		deliver(south)
		awaitCounts(5, 0)
	})
}

// A stream with one replica grows by itself. One that a client has sized stays as it is.
func TestTargetWithFewReplicasGetsAWarning(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		for replicas, warns := range map[int]bool{1: false, 2: true, 3: false} {
			name := fmt.Sprint("R", replicas)
			must(r.js(0).CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Replicas: replicas}))
			if w := r.Nodes[0].Node.Edges.TargetWarning(t.Context(), "$G", name); strings.Contains(w, "--replicas 3") != warns {
				t.Errorf("%s: %q", name, w)
			}
		}
	})
}
