package scenario_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// A sink's missing stream is a problem, unless it is planned and has never existed.
func TestSinkWaitsForTheFirstEdge(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hubs := s.Hubs(newArchive(s).settings("1s"), nodes...)
			want := func(problem string, waits bool) {
				time.Sleep(3 * time.Minute)
				for _, hub := range hubs {
					wantCheck(s, hub, problem)
					awaitSink(s, hub, "the note", func(st *fleet.Sink) bool { return st.Conditions.Has(health.SinkAwaitsEdge) == waits })
				}
			}
			want("there is no stream SALES", false)
			_, err := hubs[0].Invite("york", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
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
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hubs, york := s.Hubs(newArchive(s).settings("1s"), nodes...), s.Edge("", "york")
			token, err := hubs[0].Invite("york", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
			s.Must("invite", err)
			york.Stop()
			if err := york.Join(token); !errors.Is(err, admin.ErrNotRunning) {
				s.Must("join", err)
			}
			time.Sleep(3 * time.Minute)
			for _, hub := range hubs {
				var r completeness.Report
				s.Must("reconcile", hub.Do(completeness.ReportCommand, completeness.Request{Sink: "SALES", Fresh: true}, &r))
				if len(r.Blocks) != 1 || !strings.Contains(r.Blocks[0].Problem, "waits for the first edge") {
					s.T.Errorf("reconcile at %s gets %+v", hub.Name, r.Blocks)
				}
				wantCountProblem(s, hub, "there is no stream SALES")
			}
		})
	}
}

// wantCountProblem checks why the stream SALES cannot be counted: alone, with its sink, and for a refill.
func wantCountProblem(s *scenario.Site, hub *scenario.Machine, want string) {
	s.T.Helper()
	for _, req := range []sink.CountRequest{{}, {Sink: "SALES"}, {Sink: "SALES", Pattern: "*", Refill: true}} {
		req.ID, req.Account, req.Stream = "1", accounts.Global, "SALES"
		req.Until = time.Now()
		var c sink.Count
		s.Must("count", hub.Do(periods.CountCommand, req, &c))
		if !c.Done || !strings.Contains(c.Problem, want) {
			s.T.Errorf("%s answers %+v with %+v, want %q", hub.Name, req, c, want)
		}
	}
}

func TestCountBlamesTheLeaderOfAStreamThatExists(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs := s.Hubs(newArchive(s).settings("1s"), "a", "b", "c")
		openOffice(s, hubs[0], 1)
		writer := writerOf(s, hubs)
		time.Sleep(time.Minute)
		writer.Kill()
		time.Sleep(time.Minute)
		for _, hub := range hubs {
			if hub != writer {
				wantCountProblem(s, hub, "the stream's leader does not answer")
			}
		}
	})
}

func TestSinkLogsNoFailureBeforeTheFleetFile(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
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
