package pool_test

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	engine "petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/sync/imports"
	"petiole/sync/link"
)

// importer starts an edge that imports JOBS through one node.
func (r *rig) importer(node int) (*imports.Edge, *engine.Engine, *broker.Server) {
	b, e := enginetest.Start(r.t, engine.Options{Dir: r.t.TempDir(), SegmentSize: 1 << 20})
	imports := imports.NewEdge(imports.EdgeOptions{Engine: e})
	imports.Set(&plan.Settings{Imports: []plan.Import{{Stream: "JOBS"}}})
	r.t.Cleanup(imports.Close)
	r.edge(fmt.Sprint("shop", node), node, func(o *link.EdgeOptions) {
		o.Config.Exports, o.Services = nil, append(o.Services, imports.Attach)
	})
	return imports, e, b
}

// Edges import a replicated stream, some through its leader and some through other nodes. When the
// leader is killed, they continue from their positions.
func TestImportsFollowTheLeader(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		must(r.js(0).CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Replicas: 3}))
		leader := r.Leader("JOBS")
		js := r.js((leader + 1) % 3)
		must(js.Publish(t.Context(), "JOBS", []byte("a")))
		var edges [3]*imports.Edge
		var engines [3]*engine.Engine
		for i := range edges {
			edges[i], engines[i], _ = r.importer(i)
		}
		await := func(through, msgs uint64) (uids [3][16]byte) {
			for i, e := range edges {
				r.Await(fmt.Sprint("edge ", i, " has ", msgs, " messages through ", through), func() bool {
					st := e.Status()[0]
					return st.State == imports.Current && st.Through == through && st.Messages == msgs
				})
				s, _ := engines[i].Stream("JOBS")
				uids[i] = s.UID()
			}
			return uids
		}
		before := await(1, 1)
		r.kill(leader)
		r.Leader("JOBS")
		must(js.Publish(t.Context(), "JOBS", []byte("b")))
		must(js.Publish(t.Context(), "JOBS", []byte("c")))
		await(3, 3)
		r.check(must(js.Stream(t.Context(), "JOBS")).DeleteMsg(t.Context(), 2))
		if await(3, 2) != before {
			t.Error("a change of leader has made an edge read the stream again")
		}
	})
}
