package scenario_test

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/sources"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// runWatchedPlant begins with two watched meters.
func runWatchedPlant(t *testing.T, script func(*guardedPlant)) {
	for _, rule := range []string{"", "changes"} {
		rights := plantExport("METERS", rule)
		rights.Exports[0].ExpectEach = "3m tokens=1,2"
		runGuardedPlant(t, "", rights, func(p *guardedPlant) {
			p.pollMeters(p.edge, 3, "a", "b")
			script(p)
		})
	}
}

func (p *guardedPlant) pollMeters(at *scenario.Machine, minutes int, meters ...string) {
	client := p.Connect(at)
	defer client.Close()
	for range minutes {
		for _, name := range meters {
			p.Must("publish", client.Publish("plant."+name+".kwh", []byte("1")))
		}
		time.Sleep(time.Minute)
	}
}

func TestSwapMissesOnlyUnmovedSources(t *testing.T) {
	runWatchedPlant(t, func(p *guardedPlant) {
		next := p.swap()
		p.pollMeters(next, 6, "a")
		wantAlarms(p.Site, "", p.hub, p.edge, next)
		p.pollMeters(next, 4, "a")
		wantAlarms(p.Site, "source_quiet", p.hub)
		var old sources.Listing
		p.Must("list", p.hub.Do(admin.SourcesCommand, sources.Request{Edge: "plant (old)"}, &old))
		if len(old.Sources) != 2 {
			p.T.Errorf("the old computer lists %+v", old)
		}
		p.pollMeters(next, 3, "a", "b")
		wantAlarms(p.Site, "", p.hub, p.edge, next)

		p.Must("forget", next.Do(admin.ForgetSourcesCommand, sources.Request{Forget: "plant.b"}, &sources.Listing{}))
		p.edge.Stop()
		p.collect(true)
		p.pollMeters(next, 11, "a")
		wantAlarms(p.Site, "", p.hub, next)
	})
}

func TestSwapMissesSourcesOfDeadComputer(t *testing.T) {
	runWatchedPlant(t, func(p *guardedPlant) {
		p.edge.PowerCut()
		cutPower(p.hub)
		next := p.Edge("", "spare")
		token, err := p.hub.Replace("plant")
		p.Must("replace", err)
		p.Must("join", next.Join(token))
		p.pollMeters(next, 5, "a")
		p.Must("ack", p.hub.AckEdges("plant", ""))
		for _, want := range []string{"source_quiet", ""} {
			cutPower(p.hub)
			p.pollMeters(next, 5, "a")
			wantAlarms(p.Site, want, p.hub)
			if want != "" {
				p.Must("ack", p.hub.AckEdges("plant", health.SourceQuiet))
			}
		}
	})
}
