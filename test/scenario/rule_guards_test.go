package scenario_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

// privateReading has a text that no summary has.
const (
	privateText    = "recipe-4711"
	privateReading = `{"temp":20,"batch":"` + privateText + `"}`
)

// guardedPlant is an edge whose sensor publishes on plant.m1, and its hub.
type guardedPlant struct {
	*scenario.Site
	hub, edge      *scenario.Machine
	sensor, office nats.JetStreamContext
}

func plantExport(to, rule string) registry.Rights {
	return registry.Rights{Exports: []plan.Export{{Subjects: []string{"plant.>"}, To: to, Reduce: rule}}}
}

func runGuardedPlant(t *testing.T, settings string, rights registry.Rights, script func(*guardedPlant)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		p := &guardedPlant{Site: s, hub: s.Hubs("", "hub")[0], edge: s.Edge(settings, "plant")}
		token, err := p.hub.Invite("plant", rights)
		s.Must("invite", err)
		s.Must("join", p.edge.Join(token))
		p.sensor, err = s.Connect(p.edge).JetStream()
		s.Must("connect the sensor", err)
		p.office, err = s.Connect(p.hub).JetStream()
		s.Must("open the office", err)
		script(p)
	})
}

func (p *guardedPlant) measure(n int, reading string, pause time.Duration) {
	for range n {
		_, err := p.sensor.Publish("plant.m1", []byte(reading))
		p.Must("publish", err)
		time.Sleep(pause)
	}
}

// await waits until the hub's view of the edge, and of its ledger of readings, meets a condition.
func (p *guardedPlant) await(what string, ok func(fleet.Edge, fleet.Ledger) bool) {
	p.T.Helper()
	p.Await(what, func() error {
		r, err := p.hub.Edges()
		r.Edges = slices.DeleteFunc(r.Edges, func(e fleet.Edge) bool { return e.State == fleet.Revoked })
		if err != nil || len(r.Edges) != 1 {
			return errors.Join(fmt.Errorf("%d edges", len(r.Edges)), err)
		}
		e, l := r.Edges[0], fleet.Ledger{}
		if i := slices.IndexFunc(e.Exports, func(x fleet.Export) bool { return x.Raw() }); i >= 0 {
			l = e.Exports[i].Counts()
		}
		if text, _ := json.Marshal(e); !ok(e, l) || l.Stored != l.Readings.Reduced() || strings.Contains(string(text), privateText) {
			return fmt.Errorf("the hub shows %s", text)
		}
		return nil
	})
}

// awaitSummarised waits until the hub's summaries count so many readings. No stream may have a reading.
func (p *guardedPlant) awaitSummarised(want int) {
	p.T.Helper()
	p.Await("summaries", func() error {
		got := 0
		for info := range p.office.Streams() {
			for seq := range info.State.LastSeq {
				m, err := p.office.GetMsg(info.Config.Name, seq+1)
				if err != nil { // a bucket has gaps
					continue
				}
				if strings.Contains(string(m.Data), privateText) {
					p.T.Fatalf("stream %s of the hub has a reading", info.Config.Name)
				}
				var summary struct{ Count int }
				if json.Unmarshal(m.Data, &summary) == nil {
					got += summary.Count
				}
			}
		}
		if got != want {
			return fmt.Errorf("they count %d readings, want %d", got, want)
		}
		return nil
	})
}

// The edge goes on with its previous plan, which sends the readings to the same stream or to another.
func TestHubRefusesReadingsUntilTheRuleApplies(t *testing.T) {
	for _, former := range []string{"TEMPS", "FORMER"} {
		t.Run(former, func(t *testing.T) {
			rights := plantExport(former, "")
			rights.Streams = []string{"*"}
			runGuardedPlant(t, "link { plan: ask }", rights, func(p *guardedPlant) {
				p.measure(1, "20", 5*time.Second)
				p.Must("set the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=10s fields=temp")}))
				p.measure(5, privateReading, time.Second)
				p.await("the stall", func(e fleet.Edge, _ fleet.Ledger) bool {
					return e.Act && strings.Contains(e.Advice, "takes no readings")
				})
				p.awaitSummarised(0)

				var report uplink.PlanReport
				p.Must("look at the plan", p.edge.Do(uplink.PlanCommand, nil, &report))
				p.Must("accept it", p.edge.Do(uplink.AcceptPlanCommand, report.Latest.ID, &report))
				p.awaitSummarised(5)
				p.await("the recovery", func(e fleet.Edge, _ fleet.Ledger) bool { return e.State == fleet.InStep })
			})
		})
	}
}

func TestNoChangeReachesTheHubOnceSummariesAreSet(t *testing.T) {
	runGuardedPlant(t, "link { plan: ask }", plantExport("TEMPS", "changes"), func(p *guardedPlant) {
		p.measure(1, "20", 5*time.Second)
		p.Must("edit the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=10s fields=temp")}))
		for i := range 3 {
			p.measure(1, fmt.Sprint(privateText, i), time.Second)
		}
		p.await("the stall", func(e fleet.Edge, _ fleet.Ledger) bool { return strings.Contains(e.Advice, "takes no readings") })

		p.hub.Stop() // so that changes and a summary share a batch
		var report uplink.PlanReport
		p.Must("look at the plan", p.edge.Do(uplink.PlanCommand, nil, &report))
		p.Must("accept it", p.edge.Do(uplink.AcceptPlanCommand, report.Latest.ID, &report))
		time.Sleep(5 * time.Second)
		p.measure(2, privateReading, 15*time.Second)
		p.hub.Start()
		p.await("the loss", func(e fleet.Edge, _ fleet.Ledger) bool { return strings.Contains(e.Advice, "rejected 3 results") })
		p.awaitSummarised(2)
		for name, contents := range p.hub.Snapshot() {
			if strings.Contains(string(contents), privateText) {
				p.T.Errorf("the hub's file %s has a reading", name)
			}
		}
	})
}

// awaitStored waits until a stream of the hub has so many messages.
func (p *guardedPlant) awaitStored(stream string, want uint64) {
	p.T.Helper()
	p.Await("the messages", func() error {
		info, err := p.office.StreamInfo(stream)
		if err == nil && info.State.Msgs != want {
			err = fmt.Errorf("%s has %d, want %d", stream, info.State.Msgs, want)
		}
		return err
	})
}

func TestOverruledRuleGuardsNothing(t *testing.T) {
	for _, own := range []string{"", ", reduce: changes"} {
		runGuardedPlant(t, `exports: [{ subjects: "plant.>", to: TEMPS`+own+` }]`, registry.Rights{Streams: []string{"TEMPS"}}, func(p *guardedPlant) {
			p.measure(1, "20", 5*time.Second)
			p.Must("set the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=10s")}))
			p.await("the refusal", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Plan != nil && len(e.Plan.Refused) == 1 })
			p.measure(1, "21", 0)
			p.awaitStored("TEMPS", 2)
		})
	}
}

func TestPendingPlanStopsNoRuleThatRuns(t *testing.T) {
	rights := plantExport("TEMPS", "changes")
	rights.Exports = append(rights.Exports, plan.Export{Stream: "POS", To: "HOURLY", Reduce: "every=1h"})
	runGuardedPlant(t, "link { plan: ask }", rights, func(p *guardedPlant) {
		p.measure(1, "20", 5*time.Second)
		p.Must("edit the plan", p.hub.Set("plant", registry.Edit{HubAPI: new(true)}))
		p.await("the wait", func(e fleet.Edge, _ fleet.Ledger) bool {
			return e.Plan != nil && e.Plan.State == plan.Pending && e.Plan.Asks
		})
		p.measure(1, "21", 0)
		p.awaitStored("TEMPS", 2)
	})
}

func TestFieldThatIsNeverFound(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", "changes fields=temp,alarm"), func(p *guardedPlant) {
		p.measure(3, `{"temp":1}`, time.Second)
		p.await("the advice", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Act && strings.Contains(e.Advice, `"alarm"`) })
		if st, err := p.edge.Status(); err != nil || len(st.Troubles()) == 0 {
			p.T.Errorf("the edge passes its check: %v", err)
		}
		p.measure(1, `{"alarm":1}`, 0)
		p.await("its end", func(e fleet.Edge, _ fleet.Ledger) bool { return e.State == fleet.InStep })
	})
}

func TestRuleInANamedAccount(t *testing.T) {
	const settings = `accounts { A { jetstream: enabled, users: [{ user: u, password: p }] } }, no_auth_user: u
		exports: [{ account: A, subjects: "plant.>", to: TEMPS, reduce: "every=10s fields=temp" }]`
	runGuardedPlant(t, settings, registry.Rights{Streams: []string{"TEMPS"}}, func(p *guardedPlant) {
		p.measure(5, privateReading, 0)
		p.edge.PowerCut()
		p.edge.Start()
		p.awaitSummarised(5)
		p.await("the ledger", func(e fleet.Edge, l fleet.Ledger) bool { return e.State == fleet.InStep && l.Readings.Summarised == 5 })
		if _, ok := p.edge.Node().Engine.StreamOf("A", "REDUCED_TEMPS"); !ok {
			p.T.Error("the results are not in the account")
		}
	})
}

func TestNoPlanReachesDeniedReadings(t *testing.T) {
	const deny = `link { deny: "plant.>" }` + "\n"
	const own = `exports: [{ subjects: "plant.>", to: TEMPS, reduce: "every=10s fields=temp" }]`
	runGuardedPlant(t, deny+own, registry.Rights{Streams: []string{"TEMPS"}}, func(p *guardedPlant) {
		p.measure(5, privateReading, time.Second)
		p.awaitSummarised(5)
		greedy := plantExport("TEMPS", "")
		greedy.Exports = append(greedy.Exports, plan.Export{Stream: "RAW_TEMPS", To: "BY_NAME"}, plan.Export{Subjects: []string{"RAW_TEMPS"}, To: "BY_SUBJECT"})
		greedy.Live = []plan.Live{{Up: "plant.>"}}
		for _, settings := range []string{deny + own, deny} {
			p.edge.Configure(settings, "")
			p.Must("reload", p.edge.Reload())
			p.Must("set the plan", p.hub.Set("plant", registry.Edit{Entries: greedy, Manage: new(true)}))
			p.await("the refusals", func(e fleet.Edge, _ fleet.Ledger) bool {
				return e.Plan != nil && len(e.Plan.Refused) == 4 && e.Domain == ""
			})
			time.Sleep(time.Minute)
			p.awaitSummarised(5)
		}
	})
}

func TestHeadOfficeFetchesAnIncident(t *testing.T) {
	rights := plantExport("TEMPS", "every=10s fields=temp")
	rights.Manage = true
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		p.measure(3, privateReading, time.Second)
		p.awaitSummarised(3)
		there, err := p.Connect(p.hub).JetStream(nats.Domain("plant"))
		p.Must("open the edge's domain", err)
		sub, err := there.SubscribeSync("plant.m1", nats.BindStream("RAW_TEMPS"), nats.StartSequence(2), nats.AckNone())
		p.Must("subscribe", err)
		for range 2 {
			if m, err := sub.NextMsg(scenario.Patience); err != nil || string(m.Data) != privateReading {
				p.T.Fatalf("got %v, %v", m, err)
			}
		}
	})
}

func TestHubShowsUnreadableAndReplacedReadings(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", "every=1d fields=temp"), func(p *guardedPlant) {
		p.measure(4, privateReading, 0)
		p.measure(1, privateText, 0)
		p.await("the advice", func(e fleet.Edge, l fleet.Ledger) bool {
			return e.State == fleet.Check && e.Act && strings.Contains(e.Advice, "message 5 of RAW_TEMPS") && l.Readings.Open == 4
		})
		if st, err := p.edge.Status(); err != nil || len(st.Troubles()) == 0 {
			p.T.Errorf("the edge passes its check: %v", err)
		}

		p.edge.PowerCut()
		token, err := p.hub.Replace("plant")
		p.Must("replace", err)
		p.Must("join", p.Edge("", "spare").Join(token))
		p.await("the loss", func(e fleet.Edge, l fleet.Ledger) bool {
			return strings.Contains(e.Advice, "may count twice") && l.Lost[fleet.EdgeReplaced].Msgs == 4 && l.Readings.Open == 0 && l.Acknowledged() == 5
		})
	})
}

func TestRestoredHubKeepsARuleThatItHasForgotten(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", ""), func(p *guardedPlant) {
		backup, err := p.hub.Backup()
		p.Must("back up", err)
		p.Must("set the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=10s fields=temp")}))
		p.await("the rule", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Reduces("TEMPS") })
		p.hub.Stop()
		p.hub.Restore(backup)
		p.hub.Start()
		p.await("the edge", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Online && e.Reduces("TEMPS") })
		request := &planning.SetRequest{Pattern: "plant", Edit: registry.Edit{HubAPI: new(true)}}
		if err := p.hub.Do(request.Command(), request, &[]planning.SetResult{}); err == nil || !strings.Contains(err.Error(), "set the rule again") {
			p.T.Errorf("an unrelated edit gives %v", err)
		}
	})
}

// An hour of unchanged readings adds only twelve reports to the cost of an idle link, and `expect` still
// tells a steady sensor from a dead one.
func TestAnHourWithoutResults(t *testing.T) {
	runGuardedPlant(t, `link { carrier: quic, keepalive: "50s" }`, plantExport("TEMPS", "changes"), func(p *guardedPlant) {
		request := &planning.SetRequest{Pattern: "plant", Edit: registry.Edit{Entries: plantExport("TEMPS", "")}, Expect: &plan.Expect{Within: time.Minute}}
		p.Must("expect", p.hub.Do(request.Command(), request, &[]planning.SetResult{}))
		onLine := func() int64 { return p.Net.Bytes("plant", "hub") + p.Net.Bytes("hub", "plant") }
		p.measure(60, "20", 5*time.Second)
		start := onLine()
		for range 60 {
			p.measure(12, "20", 5*time.Second)
			if r, err := p.hub.Edges(); err != nil || r.Edges[0].State != fleet.InStep {
				p.T.Fatalf("%+v, %v", r.Edges, err)
			}
		}
		steady := onLine() - start
		time.Sleep(time.Hour)
		idle := onLine() - start - steady
		p.T.Logf("%d bytes with readings, %d without", steady, idle)
		if steady > idle+12*250 {
			p.T.Error("the reports cost too much")
		}
		p.await("the silence", func(e fleet.Edge, l fleet.Ledger) bool {
			return strings.Contains(e.Advice, "the export to TEMPS has had no message") && l.Readings.Unchanged == 779
		})
	})
}

// Summaries do not replace the live readings. A change would be stored twice.
func TestHubStoresLiveReadingsBesideSummaries(t *testing.T) {
	for rule, want := range map[string]uint64{"every=10s": 2, "changes": 0} {
		rights := plantExport("TEMPS", rule)
		rights.Live = []plan.Live{{Up: "plant.>"}}
		runGuardedPlant(t, "", rights, func(p *guardedPlant) {
			_, err := p.office.AddStream(&nats.StreamConfig{Name: "LIVE", Subjects: []string{"plant.>"}})
			p.Must("add the stream", err)
			time.Sleep(5 * time.Second)
			p.measure(2, "20", 0)
			p.awaitStored("TEMPS", 1)
			p.awaitStored("LIVE", want)
		})
	}
}

// A consumer or a republish at the edge passes the readings to subjects that the plan carries.
func TestDenyFollowsStoredReadings(t *testing.T) {
	const settings = `link { deny: "plant.>" }, exports: [{ subjects: "plant.>", to: TEMPS, reduce: "every=10s fields=temp" }]`
	rights := registry.Rights{
		Streams: []string{"TEMPS"},
		Live:    []plan.Live{{Up: "dash.>"}}, Exports: []plan.Export{{Subjects: []string{"dash.>"}, To: "DASH"}},
	}
	runGuardedPlant(t, settings, rights, func(p *guardedPlant) {
		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>", "door"}, RePublish: &nats.RePublish{Source: ">", Destination: "dash.again.>"}})
		p.Must("add the stream", err)
		_, err = p.sensor.AddConsumer("APP", &nats.ConsumerConfig{Durable: "dash", DeliverSubject: "dash.feed", AckPolicy: nats.AckNonePolicy})
		p.Must("add the consumer", err)
		near, err := p.Connect(p.edge).SubscribeSync("dash.feed")
		p.Must("subscribe at the edge", err)
		far, err := p.Connect(p.hub).SubscribeSync("dash.>")
		p.Must("subscribe at the hub", err)
		time.Sleep(5 * time.Second)

		p.measure(1, privateReading, 0)
		_, err = p.sensor.Publish("door", []byte("open"))
		p.Must("publish", err)
		p.awaitSummarised(1)
		p.awaitStored("DASH", 2)
		for _, sub := range []*nats.Subscription{near, far} {
			if n, _, _ := sub.Pending(); n != 2 { // both messages at the edge; the door twice at the hub
				p.T.Errorf("%s has got %d messages", sub.Subject, n)
			}
		}
	})
}

func TestReadingsHaveNoMaxAge(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", "changes"), func(p *guardedPlant) {
		info, err := p.sensor.StreamInfo("RAW_TEMPS")
		p.Must("find the readings", err)
		info.Config.MaxAge = time.Hour
		if _, err := p.sensor.UpdateStream(&info.Config); err == nil || !strings.Contains(err.Error(), "`keep`") {
			p.T.Errorf("the edit gives %v", err)
		}
	})
}

func TestRestoredReadingsRepeatTheirSummary(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", "every=1h"), func(p *guardedPlant) {
		p.measure(2, "20", 0)
		restore := backUpStream(p.Site, p.Connect(p.edge), "RAW_TEMPS")
		p.Must("close the window", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Reduce: new("every=1h stats=sum")}))
		p.awaitStored("TEMPS", 1)
		p.edge.Stop()

		spare := p.Edge("", "spare")
		restore(p.Connect(spare))
		token, err := p.hub.Replace("plant")
		p.Must("replace", err)
		p.Must("join", spare.Join(token))
		p.sensor, err = p.Connect(spare).JetStream()
		p.Must("connect the sensor", err)
		p.measure(1, "21", time.Hour+time.Minute)
		p.awaitStored("TEMPS", 3)
		var ids []string
		for seq := range uint64(3) {
			m, err := p.office.GetMsg("TEMPS", seq+1)
			p.Must("read a summary", err)
			ids = append(ids, m.Header.Get("Summary-Id"))
		}
		if ids[0] != ids[1] || ids[1] == ids[2] {
			p.T.Errorf("the IDs of the original, its repetition and the new reading are %q", ids)
		}
	})
}

// The owner denies subjects while their results wait, and the next plan inherits the derived stream.
func TestDenyHoldsInheritedResults(t *testing.T) {
	for rule, next := range map[string]string{"changes": "", "every=10s": "every=10s", "every=10s tokens=1": "every=10s tokens=1"} {
		runGuardedPlant(t, "", plantExport("TEMPS", rule), func(p *guardedPlant) {
			time.Sleep(5 * time.Second)
			p.hub.Stop()
			p.measure(1, "20", 15*time.Second)
			p.edge.Configure(`link { deny: "plant.m1" }`, "")
			p.Must("reload", p.edge.Reload())
			p.hub.Start()
			p.Must("remove the export", p.hub.Set("plant", registry.Edit{Entries: plantExport("TEMPS", ""), Remove: true}))
			shop := registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos"}, To: "TEMPS"}}}
			p.Must("set the plan", p.hub.Set("plant", registry.Edit{Entries: shop, Reduce: &next}))
			p.Await("the stall", func() error {
				st, err := p.edge.Status()
				if err == nil && !strings.Contains(fmt.Sprint(st.Troubles()), "stream REDUCED_TEMPS has") {
					err = fmt.Errorf("the troubles are %v", st.Troubles())
				}
				return err
			})
			p.Must("purge the results", p.sensor.PurgeStream("REDUCED_TEMPS"))
			if next != "" { // the next rule inherits the kept readings too
				p.Must("purge the readings", p.sensor.PurgeStream("RAW_TEMPS"))
			}
			_, err := p.sensor.Publish("pos", []byte("1"))
			p.Must("publish", err)
			p.awaitStored("TEMPS", 1)
			if m, err := p.office.GetMsg("TEMPS", 1); err != nil || m.Subject != "pos" {
				p.T.Errorf("the hub has %+v, %v", m, err)
			}
		})
	}
}
