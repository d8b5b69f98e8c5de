package scenario_test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

func (p *guardedPlant) collect(end bool) {
	p.Must("collect", p.hub.Do(upkeep.CollectCommand, registry.CollectRequest{Edge: "plant", End: end}, &registry.Collected{}))
}

// swap lets a new computer join while the old one is collected.
func (p *guardedPlant) swap() *scenario.Machine {
	next := p.Edge("", "spare")
	token, err := p.hub.Replace("plant")
	p.Must("replace", err)
	p.collect(false)
	p.Must("join", next.Join(token))
	return next
}

// queueCommand leaves a message in the session that it returns.
func (p *guardedPlant) queueCommand() mqtttest.Connect {
	session := mqtttest.Connect{ClientID: "valve", Resume: true}
	valve := dialMQTT(p.Site, p.edge, session)
	valve.Subscribe("cmd", 1)
	valve.Disconnect()
	dialMQTT(p.Site, p.edge, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "cmd", Payload: "close", QoS: 1})
	return session
}

func TestSwapCountsRunTimeUpToTheJoin(t *testing.T) {
	for name, linked := range map[string]bool{"linked": true, "back within the window": false} {
		t.Run(name, func(t *testing.T) {
			runGuardedPlant(t, "", plantExport("RUN", "every=1h hold=2h stats=last"), func(p *guardedPlant) {
				began := time.Now()
				p.measure(1, "true", 70*time.Minute)
				if !linked {
					p.edge.PowerCut()
				}
				want := int(time.Since(began).Seconds())
				p.swap()
				time.Sleep(10 * time.Minute)
				if !linked {
					p.edge.Start()
				}
				time.Sleep(2 * time.Minute)
				if ran := int(p.runTime()); ran != want {
					p.T.Errorf("the press has run for %d s, want %d", ran, want)
				}
				wantAlarms(p.Site, "", p.hub)
			})
		})
	}
}

func TestSwapCountsNoRunTimeTwice(t *testing.T) {
	runGuardedPlant(t, "", plantExport("RUN", "every=1m hold=1h stats=last"), func(p *guardedPlant) {
		p.measure(1, "true", 5*time.Minute)
		p.measure(1, "true", 20*time.Second)
		var err error
		p.sensor, err = p.Connect(p.swap()).JetStream()
		p.Must("move the sensor", err)
		p.measure(1, "true", 10*time.Minute)
		p.measure(1, "false", 5*time.Minute)

		if ran := int(p.runTime()); ran != 920 {
			p.T.Errorf("the press has run for %v s, want 920", ran)
		}
		wantAlarms(p.Site, "", p.hub)
	})
}

// A computer without a link does not learn of the swap, and counts until its hold ends.
func TestSwapReportsRunTimeOfUnlinkedComputer(t *testing.T) {
	for name, c := range map[string]struct {
		down        time.Duration // before the swap
		collectLate bool
		want        string
	}{
		"within the hold":       {down: time.Minute, want: "export_surplus"},
		"collected after":       {down: time.Minute, collectLate: true, want: "export_surplus"},
		"after the hold":        {down: time.Hour},
		"after the hold, later": {down: time.Hour, collectLate: true},
	} {
		t.Run(name, func(t *testing.T) {
			runGuardedPlant(t, "", plantExport("RUN", "every=1m hold=30m stats=last"), func(p *guardedPlant) {
				p.measure(1, "true", 5*time.Minute)
				p.edge.PowerCut()
				time.Sleep(c.down)
				token, err := p.hub.Replace("plant")
				p.Must("replace", err)
				if !c.collectLate {
					p.collect(false)
				}
				p.Must("join", p.Edge("", "spare").Join(token))
				time.Sleep(10 * time.Minute)
				if c.collectLate {
					p.collect(false)
				}
				p.edge.Start()
				time.Sleep(2 * time.Minute)
				wantAlarms(p.Site, c.want, p.hub)
				if c.want != "" {
					p.Must("ack", p.hub.Ack(health.ExportSurplus))
				}
				p.edge.Stop()
				p.edge.Start()
				wantAlarms(p.Site, "", p.hub)
			})
		})
	}
}

func TestSwapReportsMessagesInOldSessions(t *testing.T) {
	for fetched, want := range map[bool]string{true: "", false: "mqtt_left_behind"} {
		runGuardedPlant(t, withMQTT, plantExport("TEMPS", ""), func(p *guardedPlant) {
			session := p.queueCommand()
			wantAlarms(p.Site, "", p.hub, p.edge)
			p.swap()
			if fetched {
				valve := dialMQTT(p.Site, p.edge, session)
				valve.Receive()
				valve.Disconnect()
				time.Sleep(time.Minute)
			}
			time.Sleep(3 * time.Second)
			p.edge.Stop()
			p.collect(true)
			wantAlarms(p.Site, want, p.hub)
			p.Must("ack", p.hub.Ack(""))
			wantAlarms(p.Site, "", p.hub)
		})
	}
}

func TestReplaceWarnsOfRunTimeAndSessions(t *testing.T) {
	for rule, want := range map[string]bool{"every=1m stats=last": false, "every=1m hold=1h stats=last": true} {
		runGuardedPlant(t, withMQTT, plantExport("RUN", rule), func(p *guardedPlant) {
			if want {
				p.queueCommand()
			}
			wantAlarms(p.Site, "", p.hub)
			request, response := &planning.InviteRequest{Name: "plant", Replace: true, Valid: time.Hour}, &planning.InviteResponse{}
			p.Must("replace", p.hub.Do(request.Command(), request, response))
			for _, text := range []string{"counts no run time", "absent MQTT clients"} {
				if strings.Contains(strings.Join(response.Warnings, "\n"), text) != want {
					p.T.Errorf("%s: the warnings are %q; want %q among them: %v", rule, response.Warnings, text, want)
				}
			}
		})
	}
}

// A shop gets the filter of another one, and then its own again.
func TestWrongFilterReportsSkippedJobs(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		center, shop := s.Hubs("", "hub")[0], s.Edge("", "shop")
		js, err := s.Connect(center).JetStream()
		s.Must("connect", err)
		office{js, s}.add(nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.*"}})
		jobsOf := func(name string) registry.Rights {
			return registry.Rights{Imports: []plan.Import{{Stream: "JOBS", Filter: "jobs." + name}}}
		}
		token, err := center.Invite("leeds", jobsOf("leeds"))
		s.Must("invite", err)
		s.Must("join", shop.Join(token))
		time.Sleep(time.Minute)
		filter := func(name string) {
			s.Must("set the filter", center.Set("leeds", registry.Edit{Entries: jobsOf(name)}))
			time.Sleep(time.Minute)
		}
		till, err := s.Connect(shop).JetStream()
		s.Must("connect", err)
		_, err = till.Subscribe("", func(*nats.Msg) {}, nats.BindStream("JOBS"), nats.Durable("till"))
		s.Must("subscribe", err)
		filter("york")
		for _, subject := range []string{"jobs.leeds", "jobs.york"} {
			_, err = js.Publish(subject, nil)
			s.Must("publish", err)
		}
		wantAlarms(s, "", center, shop)
		filter("leeds")
		wantAlarms(s, "import_skipped", center, shop)
		s.Must("ack", center.AckEdges("leeds", health.ImportSkipped))
		wantAlarms(s, "", center, shop)
	})
}
