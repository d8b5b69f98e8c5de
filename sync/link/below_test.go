package link

import (
	"context"
	"fmt"
	"testing"
	"time"

	"petiole/internal/fleet"
	books "petiole/internal/fleet/completeness"
	"petiole/sync/report"
	"petiole/sync/transport"
)

// restlessEdges stands for 100 edges with an old gap each. Their backlog changes all the time, and every ten
// minutes another one is silent for five.
func restlessEdges() *report.Below {
	gaps := make([]books.Statement, 100)
	for i := range gaps {
		since := time.Now().AddDate(0, 0, -1-i)
		gaps[i].Findings = []books.Finding{{Since: since, Until: since.Add(time.Hour), State: books.Gap, Cause: books.Replaced}}
	}
	return &report.Below{
		Edges: func() *fleet.Below {
			now := time.Now().Unix()
			b := &fleet.Below{Edges: 100, States: map[fleet.State]int{fleet.InStep: 100}, Waiting: uint64(now % 997)}
			if now/300%2 == 0 {
				b.Failing, b.States = 1, map[fleet.State]int{fleet.InStep: 99, fleet.Silent: 1}
				b.Worst = []fleet.EdgeBelow{{Name: fmt.Sprint("gateway-", now/600%100), State: fleet.Silent, Code: "link_down"}}
			}
			return b
		},
		Statements: func(context.Context, time.Time, [][]books.ExportedStream) ([]books.Supply, error) {
			return []books.Supply{{Statements: gaps}}, nil
		},
	}
}

func TestIdleLinkOfASite(t *testing.T) {
	for _, name := range []string{transport.QUIC, transport.TCP} {
		cost := func(isSite bool) (mb float64) {
			simulateSite(t, 40*time.Millisecond, func(s *site) {
				if isSite {
					s.options = func(o *EdgeOptions) { o.Below = restlessEdges() }
				}
				s.runEdge(func(o *EdgeConfig) { o.Transport, o.Site = name, isSite })
				time.Sleep(2 * time.Minute)
				mb = s.monthlyWithWatermarks()
				if e := s.hub.Fleet(time.Now())[0]; isSite && (e.Below.Edges != 100 || len(e.Exports[0].Watermark.Basis.Periods) != 32) {
					s.t.Errorf("got %+v and %+v", e.Below, e.Exports[0].Watermark.Basis)
				}
			})
			return mb
		}
		ofEdge, ofSite := cost(false), cost(true)
		if t.Logf("%s: %.1f MB a month for a site, and %.1f for an edge", name, ofSite, ofEdge); ofSite > 2*ofEdge {
			t.Fail()
		}
	}
}
