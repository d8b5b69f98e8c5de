package ledger

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/transfertest"
	"petiole/node/ops/admin"
	"petiole/sync/transfer"
)

// A backup has the unsent messages 2 and 3. The hub gets them, and then more batches than it has chain points.
func TestBacklogOfABackup(t *testing.T) {
	for name, repeats := range map[string][]int{"the same run delivers it": nil, "a later run delivers it": {2, 3}} {
		t.Run(name, func(t *testing.T) {
			withExport(t, transfer.Export{Stream: "ORIGIN", To: "ALL"}, func(t *testing.T, r *run) {
				r.edge.put("n", 1)
				r.expectAll(t, "[1]", 0)
				r.cut(true)
				r.killHub()
				r.edge.put("n", 2, 3)
				backup := must(r.edge.Backup())
				if repeats != nil {
					r.killEdge()
				}
				r.cut(false)
				r.expectAll(t, "[1 2 3]", 0)
				want := append([]int{1, 2, 3, 99}, repeats...)
				for id := 4; id < 44; id++ {
					r.edge.put("n", id)
					r.settle()
					want = append(want, id)
				}
				r.cut(true)
				r.edge.Stop()
				r.edge.Restore(backup)
				r.startEdge()
				r.edge.put("n", 99) // this is no repeat, although it precedes a start
				r.killEdge()
				r.cut(false)
				slices.Sort(want)
				r.expectAll(t, fmt.Sprint(want), uint64(len(repeats)))
			})
		})
	}
}

// A former mirror has the edge's messages, but not its position.
func TestTargetIsAPromotedMirror(t *testing.T) {
	withExport(t, transfer.Export{Stream: "ORIGIN", To: "ALL"}, func(t *testing.T, r *run) {
		r.edge.put("n", 1, 2)
		r.expectAll(t, "[1 2]", 0)
		r.cut(true)
		for _, move := range [][2]string{{"ALL", "INTERIM"}, {"INTERIM", "ALL"}} {
			r.hub.create(api.StreamConfig{Name: move[1], Mirror: &api.StreamSource{Name: move[0]}})
			time.Sleep(time.Minute)
			r.hub.ask("$JS.API.STREAM.UPDATE."+move[1], fmt.Appendf(nil, `{"name":%q,"metadata":{%q:"true"}}`, move[1], api.MetaIngest))
			r.hub.ask("$JS.API.STREAM.DELETE."+move[0], nil)
		}
		r.edge.put("n", 3)
		r.cut(false)
		r.expectAll(t, "[1 1 2 2 3]", 2)
		r.killEdge()
		r.expectAll(t, "[1 1 2 2 3]", 2)
	})
}

// The hub's stream loses the messages 2 and 3, and the edge sends them again. A source at each end has them already.
func TestSourcesOfARefilledStream(t *testing.T) {
	for how, repeats := range map[string]int{"restored": 2, "recreated": 3} {
		t.Run(how, func(t *testing.T) {
			withExport(t, transfer.Export{Stream: "ORIGIN", To: "ALL"}, func(t *testing.T, r *run) {
				r.edge.put("n", 1)
				r.expectAll(t, "[1]", 0)
				r.hub.create(api.StreamConfig{Name: "NEAR", Sources: []*api.StreamSource{{Name: "ALL"}}})
				r.edge.create(api.StreamConfig{Name: "FAR", Sources: []*api.StreamSource{{Name: "ALL", External: &api.ExternalStream{APIPrefix: api.HubAPIPrefix}}}})
				backup := must(transfertest.Take(r.hub.client(), "ALL", nil))
				r.edge.put("n", 2, 3)
				r.expectAll(t, "[1 2 3]", 0)
				r.cut(true)
				time.Sleep(10 * time.Minute) // until the link has ended
				r.hub.ask("$JS.API.STREAM.DELETE.ALL", nil)
				if how == "restored" {
					must(backup.Restore(r.hub.client()))
					time.Sleep(2 * time.Minute) // until NEAR has noticed
				}
				r.cut(false)
				r.expectAll(t, "[1 2 3]", 0)
				time.Sleep(2 * time.Minute)
				want := fmt.Sprintf("may have copied up to %d messages twice", repeats)
				for stream, n := range map[string]*node{"NEAR": &r.hub, "FAR": &r.edge} {
					switch held := must(must(n.client().JetStream()).StreamInfo(stream)).State.Msgs; {
					case held == 3 && stream == "FAR": // it asked after the refill, and found its newest message in place
						continue
					case held != uint64(3+repeats):
						t.Errorf("%s has %d messages, want %d", stream, held, 3+repeats)
					}
					st := must(n.Status())
					if !slices.ContainsFunc(st.Troubles(), func(tr admin.Trouble) bool {
						return strings.Contains(tr.Text, stream) && strings.Contains(tr.Text, want)
					}) {
						t.Errorf("the check does not say that %s %s: %v", stream, want, st.Troubles())
					}
				}
			})
		})
	}
}
