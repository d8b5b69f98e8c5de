package site_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
	"petiole/internal/fleet/plan"
	"petiole/internal/health"
	"petiole/internal/ops/admin"
	"petiole/test/site"
)

// A sink's missing stream is a problem, unless it is planned and has never existed.
func TestSinkWaitsForTheFirstEdge(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		site.Run(t, 1, func(s *site.Site) {
			hubs := s.Hubs(newArchive(s).settings("1s"), nodes...)
			want := func(problem string, waits bool) {
				time.Sleep(3 * time.Minute)
				for _, hub := range hubs {
					wantCheck(s, hub, problem)
					awaitSink(s, hub, "the note", func(st *fleet.Sink) bool { return st.Conditions.Has(health.SinkAwaitsEdge) == waits })
				}
			}
			want("there is no stream SALES", false)
			_, err := hubs[0].Invite("york", devices.Rights{Plan: plan.Plan{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}}})
			s.Must("invite", err)
			want("", true)
			o := openOffice(s, hubs[0], 1)
			want("", false)
			s.Must("delete the stream", o.DeleteStream("SALES"))
			want("there is no stream SALES", false)
		})
	}
}

func TestReconcileSaysThatASinkWaitsForTheFirstEdge(t *testing.T) {
	site.Run(t, 1, func(s *site.Site) {
		hub, york := s.Hubs(newArchive(s).settings("1s"), "hub")[0], s.Edge("", "york")
		token, err := hub.Invite("york", devices.Rights{Plan: plan.Plan{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}}})
		s.Must("invite", err)
		york.Stop()
		if err := york.Join(token); !errors.Is(err, admin.ErrNotRunning) {
			s.Must("join", err)
		}
		time.Sleep(3 * time.Minute)
		var r book.Report
		s.Must("reconcile", hub.Do(book.ReportCommand, book.Request{Sink: "SALES", Fresh: true}, &r))
		if len(r.Blocks) != 1 || !strings.Contains(r.Blocks[0].Problem, "waits for the first edge") {
			s.T.Errorf("reconcile gets %+v", r.Blocks)
		}
	})
}

func TestSinkLogsNoFailureBeforeTheFleetFile(t *testing.T) {
	site.Run(t, 1, func(s *site.Site) {
		hub := s.Hubs(newArchive(s).settings("1s"), "hub")[0]
		hub.Stop()
		var waits atomic.Bool
		hub.Logged = func(line string) {
			if strings.Contains(line, "a sink fails") {
				s.T.Error(line)
			}
			if strings.Contains(line, "a sink waits for its stream") {
				waits.Store(true)
			}
		}
		hub.Start()
		time.Sleep(time.Minute)
		if !waits.Load() {
			s.T.Error("the log does not say that the sink waits")
		}
	})
}
