package pool_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/fleet/pool"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
)

// expectFleet waits until every listening node reports these edges.
func (r *rig) expectFleet(want string) {
	r.t.Helper()
	for i, h := range r.hubs {
		if h == nil {
			continue
		}
		r.Await(r.Nodes[i].Name+" reports "+want, func() bool {
			report := h.Report()
			var got []string
			for _, e := range report.Edges {
				got = append(got, fmt.Sprintf("%s:%t", e.Name, e.Online))
			}
			slices.Sort(got)
			return strings.Join(got, " ") == want && report.Hub.Name == r.Nodes[i].Name
		})
	}
}

func TestFleetOnEveryNode(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		all := []*edge{r.edge("a", 0), r.edge("b", 1), r.edge("c", 2), r.edge("d", 2)}
		all[0].add(7)
		r.drain(all...)
		r.expectFleet("a:true b:true c:true d:true")
		for _, h := range r.hubs {
			if got := tracker.Streams(h.Report().Edges, h.Measure); len(got) != 1 || got[0].Msgs != 7 {
				t.Errorf("streams %+v", got)
			}
		}
		time.Sleep(5 * time.Second)
		bucket := must(r.js(1).Stream(t.Context(), tracker.Stream)).CachedInfo()
		if bucket.Config.Replicas != 3 || bucket.State.Msgs != 5 { // the count includes the key of the hub's own heartbeat record
			t.Errorf("bucket %+v", bucket)
		}
		all[1].Close()
		all[3].Close()
		r.expectFleet("a:true b:false c:true d:false")
		if n, err := r.hubs[2].Forget("d"); n != 1 {
			t.Errorf("%d forgotten: %v", n, err)
		}
		time.Sleep(5 * time.Second)

		r.kill(0) // kill the node that runs the edge tracker
		all[0].add(1)
		r.drain(all[0])
		r.expectFleet("a:true b:false c:true")
		time.Sleep(5 * time.Second)
		all[0].Close()
		r.kill(1) // with a second node gone, the cluster has no majority either
		r.expectFleet("a:false b:false c:true")
	})
}

// The report on the edges must arrive in time even while a node hangs, because `hub status`
// includes it and gives up after five seconds.
func TestReportWhileNodeHangs(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.edge("a", 2)
		for _, hung := range [][]string{{"n1", "n0", "n2"}, {"n0", "n1", "n2"}} { // n0 is the node that runs the tracker of edge health
			time.Sleep(5 * time.Second)
			r.net.Partition(hung[:1], hung[1:])
			begin, report := time.Now(), r.hubs[2].Report()
			tracker.Streams(report.Edges, r.hubs[2].Measure)
			if took := time.Since(begin); took > 2500*time.Millisecond || len(report.Edges) != 1 || !report.Edges[0].Online {
				t.Errorf("%s hangs; after %v the edges are %+v", hung[0], took, report.Edges)
			}
			r.net.Heal()
		}
	})
}

// An idle edge needs time to notice that its node is gone. That must not raise an alert.
func TestEdgesOfLostNodeAreAwaited(t *testing.T) {
	for lost, name := range []string{"the keeper", "another node"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, r *rig) {
				orphan, other := r.edge("orphan", lost), r.edge("other", 2)
				expect := func(after time.Duration, want fleet.State) {
					t.Helper()
					time.Sleep(after)
					got := map[string]fleet.State{}
					report := r.hubs[2].Report()
					report.Judge() // as the status does, with what has reached this node
					for _, e := range report.Edges {
						got[e.Name] = e.State
					}
					if got["orphan"] != want || got["other"] != fleet.Silent {
						t.Errorf("states %v, want the orphan %s", got, want)
					}
				}
				time.Sleep(10 * time.Second)
				r.kill(lost)
				orphan.Close()
				other.Close()
				expect(8*time.Second, fleet.Awaited)
				r.restart(lost)
				expect(5*time.Second, fleet.Awaited)
				expect(2*time.Minute, fleet.Silent)
			})
		})
	}
}

// A tracker that was replaced for a while does not undo its successor's work, even if its node has
// never felt isolated.
func TestReplacedTrackerIsFenced(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		time.Sleep(5 * time.Second)
		closed := r.edge("closed", 2)
		r.expectFleet("closed:true")
		closed.Close()
		time.Sleep(5 * time.Second)

		// This is all that a frozen node finds when it wakes: another claim, and other records.
		r.check(r.Nodes[1].Node.Cluster.Put(t.Context(), meta.Change{Key: "edges/tracker", Value: []byte("n1 elsewhere")}))
		for _, m := range r.Nodes {
			if st, ok := m.Engine.Stream(tracker.Stream); ok && st.Leading() {
				doc := must(json.Marshal(fleet.Edge{Name: "new", ID: "UNEW", Seen: time.Now()}))
				r.check(tracker.WriteBucket(m.Engine, st, []tracker.Record{{Key: "new.UNEW", Time: time.Now(), Value: doc}}))
			}
		}
		r.expectFleet("closed:false new:false")
	})
}

func TestFleetAtNodeWithoutEdges(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.unlisten(2)
		e := r.edge("a", 1)
		e.add(7)
		r.drain(e)
		r.Await("the report", func() bool {
			report, ok := pool.RemoteReport(r.Nodes[2].Node.Mesh)
			return ok && len(report.Edges) == 1 && len(report.Hub.Streams) == 1 && report.Hub.Streams[0].Msgs == 7
		})
	})
}

// The counts of a link that ends between two polls reach the tracker.
func TestBriefLink(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		time.Sleep(5 * time.Second)
		e := r.edge("brief", 2)
		e.add(100)
		r.drain(e)
		e.Close()
		r.expectFleet("brief:false")
		time.Sleep(5 * time.Second)
		if left := r.hubs[2].Hub.FleetAndEnded(time.Now()); len(left) > 0 {
			t.Errorf("the node still keeps %+v", left)
		}
		r.kill(0)
		r.expectFleet("brief:false")
		if x := r.hubs[1].Report().Edges[0].Exports; len(x) != 1 || x[0].Counts().Stored != 100 || x[0].Waiting != 0 {
			t.Errorf("exports %+v", x)
		}
	})
}
