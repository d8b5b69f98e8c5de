package summaries

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
	"petiole/internal/testkit/effort"
	"petiole/node/ops/admin"
	"petiole/sync/reduce"
	"petiole/test/scenario"
)

// runTicking is run with a clock that moves by itself.
func runTicking(t *testing.T, settings string, script func(*plant)) {
	run(t, "", func(p *plant) {
		p.edge.Stop()
		p.edge.Now = nil
		p.configure(`{subjects: "plant.>", to: OUT, ` + settings + "}")
		p.start()
		script(p)
	})
}

// poll publishes a payload on each subject every ten seconds.
func (p *plant) poll(times int, payload string, subjects ...string) {
	for range times {
		for _, s := range subjects {
			p.publishOn(s, payload)
		}
		time.Sleep(10 * time.Second)
	}
}

// reports checks that the machines have a condition whose severity and text contain want, or with "" none.
func (p *plant) reports(code health.Code, want string, machines ...*scenario.Machine) {
	p.T.Helper()
	for _, m := range machines {
		var got string
		for _, c := range must(m.Status()).Conditions {
			if c.Code == code {
				got += fmt.Sprintln(c.Message(), c.Severity)
			}
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			p.T.Errorf("%s has %q for %s, want %q", m.Name, got, code, want)
		}
	}
}

func (p *plant) sources(at *scenario.Machine, command, forget string) (l sources.Listing) {
	p.T.Helper()
	p.Must(command, at.Do(command, sources.Request{Edge: "plant", Forget: forget}, &l))
	return l
}

func TestSilentMachine(t *testing.T) {
	for _, text := range []string{"none", "changes"} {
		t.Run(text, func(t *testing.T) {
			runTicking(t, `expect_each: "30s tokens=1,2", reduce: `+text, func(p *plant) {
				p.poll(6, "1", "plant.a.t", "plant.b.t", "plant.c.t")
				p.reports(health.SourceQuiet, "", p.edge, p.hub)
				p.poll(9, "1", "plant.a.t", "plant.b.u")
				p.reports(health.SourceQuiet, "Check plant.c: no usable message for 1 min (1 of 3 sources of OUT)", p.edge, p.hub)

				p.hub.Stop()
				p.edge.PowerCut()
				time.Sleep(5 * time.Minute)
				p.start()
				for range 8 { // a rule first waits for the hub
					p.reports(health.SourceQuiet, "(1 of 3 sources", p.edge)
					p.poll(1, "1", "plant.a.t", "plant.b.t")
				}
				p.poll(4, "1", "plant.a.t")
				p.reports(health.SourceQuiet, "(2 of 3 sources of OUT, also plant.c). If it is gone, run `edge sources --forget plant.b`.", p.edge)

				p.hub.Start()
				p.poll(9, "1", "plant.a.t", "plant.b.t")
				if l := p.sources(p.hub, admin.SourcesCommand, "*"); len(l.Sources) != 3 || !l.Sources[0].Quiet {
					p.T.Errorf("a viewer gets %+v", l)
				}
				p.sources(p.hub, admin.ForgetSourcesCommand, "*.c")
				p.poll(1, "1", "plant.a.t", "plant.b.t")
				p.reports(health.SourceQuiet, "", p.edge, p.hub)
				p.edge.PowerCut()
				p.start()
				if l := p.sources(p.edge, admin.SourcesCommand, ""); len(l.Sources) != 2 {
					p.T.Errorf("after a power cut: %+v", l)
				}
			})
		})
	}
}

func TestNewMeterWithOtherFields(t *testing.T) {
	runTicking(t, `expect_each: "1h", reduce: "every=1h fields=kwh,temp stats=increase"`, func(p *plant) {
		p.poll(5, `{"kwh":1,"temp":1}`, "plant.a.data", "plant.b.data")
		p.poll(6, `{"kWh":1,"temp":1}`, "plant.c.data")
		p.reports(health.SourceUnusable, `Check plant.c.data: never a usable value in "kwh"`, p.edge)
		p.reports(health.SourceUnusable, ". note", p.edge)
		p.poll(14, `{"Energy":1}`, "plant.d.data")
		p.reports(health.SourceUnusable, "Check plant.d.data: never a usable value in any", p.edge, p.hub)
		p.reports(health.SourceUnusable, ". warning", p.edge, p.hub)
	})
}

func TestSourcesEndWithTheirExport(t *testing.T) {
	runTicking(t, `expect_each: "1h"`, func(p *plant) {
		const narrow = `{subjects: "plant.a", to: OUT, expect_each: "1h"}`
		p.poll(3, "1", "plant.a", "plant.b")
		for i, export := range []string{narrow, raw, narrow} {
			p.export(export)
			time.Sleep(10 * time.Second)
			if l := p.sources(p.edge, admin.SourcesCommand, ""); len(l.Sources) != []int{1, 0, 0}[i] {
				p.T.Errorf("step %d: %+v", i, l)
			}
		}
	})
}

func TestRuleWithTokensHidesItsSources(t *testing.T) {
	runTicking(t, `reduce: "every=1h read=json fields=v tokens=1"`, func(p *plant) {
		p.poll(1, `{}`, "plant.partial")
		p.poll(5, `{"v":1}`, "plant.secret", "plant.partial")
		p.poll(5, `{}`, "plant.partial")
		p.reports(health.SourceUnusable, ". note", p.edge)
		p.poll(14, `{"V":1}`, "plant.secret")
		p.reports(health.SourceUnusable, `Check plant.secret: no usable value in "v"`, p.edge)
		p.reports(health.SourceUnusable, "Check 1 of 2 sources of OUT", p.hub)
		seen := must(json.Marshal([]any{must(p.hub.Edges()), p.sources(p.hub, admin.SourcesCommand, "")}))
		if strings.Contains(string(seen), "secret") || p.sources(p.hub, admin.ForgetSourcesCommand, "plant.s*").Forgotten > 0 {
			p.T.Errorf("the hub learns the name: %s", seen)
		}
	})
}

// The list needs several chunks, and each node can fetch it.
func TestSourcesInACluster(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs, p := s.Hubs("", "a", "b", "c"), &plant{Site: s, edge: s.Edge("", "plant")}
		x := plan.Export{Subjects: []string{"plant.>"}, To: "OUT", ExpectEach: "1h"}
		var token string
		s.Await("invite", func() (err error) {
			token, err = hubs[0].Invite("plant", registry.Rights{Streams: []string{"OUT"}, Exports: []plan.Export{x}})
			return err
		})
		s.Must("join", p.edge.Join(token))
		time.Sleep(20 * time.Second)
		client := s.Connect(p.edge)
		for i := range 1500 {
			s.Must("publish", client.Publish(fmt.Sprintf("plant.%d.%x", i, s.Rand.Uint64()), nil))
		}
		time.Sleep(10 * time.Second)
		for i, h := range hubs {
			forgotten := p.sources(h, admin.ForgetSourcesCommand, fmt.Sprintf("plant.%d.*", i)).Forgotten
			if n := len(p.sources(h, admin.SourcesCommand, "").Sources); forgotten != 1 || n != 1499-i {
				s.T.Errorf("%s has forgotten %d, and lists %d", h.Name, forgotten, n)
			}
		}
	})
}

// The machines repeat their values, so the rule sends nothing.
func TestQuietSourcesCostAnIdleLinkLittle(t *testing.T) {
	runTicking(t, `expect_each: "6m", reduce: changes`, func(p *plant) {
		const pause, month = 4 * time.Minute, 30 * 24 * time.Hour
		rounds := func(n, machines int) (bytes int64) {
			for range n {
				for i := range machines {
					p.Must("publish", p.client.Publish(fmt.Sprint("plant.machine-", i), []byte("1")))
				}
				time.Sleep(pause)
			}
			return p.Net.Bytes("plant", "hub") + p.Net.Bytes("hub", "plant")
		}
		rounds(3, 1000)
		before, n := rounds(3, 990), effort.Pick(15, 90)
		monthly := (rounds(n, 990) - before) * int64(month/pause) / int64(n)
		p.reports(health.SourceQuiet, "(10 of 1,000 sources", p.hub)
		if p.T.Logf("%d bytes a month", monthly); monthly > 15e6 {
			p.T.Fail()
		}
	})
}

func TestDoubtsOutlastPowerCuts(t *testing.T) {
	runTicking(t, `reduce: "every=10m stats=increase"`, func(p *plant) {
		for _, values := range [][3]int{{31200, 100, 100}, {31201, 101, 110}, {0, 9000, 120}, {31203, 9001, 130}} {
			for i, subject := range []string{"plant.zero", "plant.leap", "plant.moved"} {
				p.publishOn(subject, values[i])
			}
			time.Sleep(15 * time.Second)
			p.edge.PowerCut()
			p.start()
		}
		time.Sleep(4 * time.Minute)
		p.publishOn("plant.moved", 520)
		time.Sleep(6 * time.Minute)
		p.edge.PowerCut()
		p.start()
		time.Sleep(time.Minute)
		for i, want := range []string{`"increase":3,"resets"`, `"increase":8901,"doubtful":8899,`, `"increase":420,"doubtful":390,`} {
			if got := string(p.stored()[i].Data); !strings.Contains(got, want) {
				p.T.Errorf("got %s, want %s", got, want)
			}
		}
		p.reports(health.CounterDoubtful, "1 summary has a counter's step that may be false, the last from plant.leap. warning", p.edge, p.hub)
		p.reports(health.CounterDoubtful, "plant.moved. note", p.edge, p.hub)
		p.Must("acknowledge", p.hub.AckEdges("plant", health.CounterDoubtful))
		time.Sleep(time.Minute)
		for _, m := range []*scenario.Machine{p.edge, p.hub} {
			if failing := must(m.Status()).Conditions.Failing(); failing.Has(health.CounterDoubtful) {
				p.T.Errorf("%s still has %v", m.Name, failing)
			}
		}
	})
}

func TestTemperaturesRaiseNoDoubt(t *testing.T) {
	files := [][][]string{rows("../../../testdata", "readings.csv")}
	if *data != "" {
		files = append(files, rows(*data, "machine_temperature.csv"), rows(*data, "ambient_temperature.csv"))
	}
	for i, file := range files {
		r := reduce.New(must(rule.Parse("every=1h stats=increase")))
		for _, row := range file {
			at := must(time.Parse(time.DateTime, row[0])).UnixNano()
			r.Add(reduce.Reading{Time: at, Arrival: at, Subject: sensor, Data: []byte(row[1])})
		}
		if b := r.Take(); b.Doubts != (reduce.Doubts{}) || len(b.Results) == 0 {
			t.Errorf("file %d: %+v in %d summaries", i, b.Doubts, len(b.Results))
		}
	}
}

// Only the engine's clock can be set, so the stuck timestamps lie before or after the link's time.
func TestBootWithASlowClock(t *testing.T) {
	for _, before := range []time.Duration{0, 5 * time.Hour} {
		runTicking(t, `reduce: "every=1m hold=1h stats=sum"`, func(p *plant) {
			p.edge.Stop()
			p.edge.Clock = before
			p.start()
			p.publish(1)
			time.Sleep(90 * time.Second)
			p.edge.PowerCut()
			p.edge.Clock -= 5 * time.Hour
			p.start()
			p.expect("1/1", "/0 partial")
			time.Sleep(30 * time.Second)
			for range 20 {
				p.publish(1)
				time.Sleep(3 * time.Second)
				p.reports(health.RuleSlow, "", p.edge, p.hub)
			}
			p.reports(health.ClockBehind, "clock is behind", p.edge, p.hub)
		})
	}
}
