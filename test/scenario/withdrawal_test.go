package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

func (p *guardedPlant) reconfigure(settings string) {
	p.edge.Configure(settings, "")
	p.Must("reload", p.edge.Reload())
	time.Sleep(time.Second)
}

// awaitTrouble waits until `status --check` names a problem.
func (p *guardedPlant) awaitTrouble(m *scenario.Machine, text string) {
	p.T.Helper()
	p.Await(text, func() error {
		st, err := m.Status()
		if got := fmt.Sprint(st.Troubles()); err == nil && !strings.Contains(got, text) {
			err = fmt.Errorf("the status says %s", got)
		}
		return err
	})
}

// What the hub has set up with manage sends nothing through an export after the owner has ended that.
func TestExportIsNoWayAroundTheOwner(t *testing.T) {
	rights := plantExport("TEMPS", "")
	rights.Manage = true
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		time.Sleep(time.Second)
		managed, err := p.Connect(p.hub).JetStream(nats.Domain("plant"))
		p.Must("open the domain", err)
		_, err = managed.AddStream(&nats.StreamConfig{Name: "HR", Subjects: []string{"hr.>"}})
		p.Must("add the stream", err)
		_, err = managed.AddConsumer("HR", &nats.ConsumerConfig{Durable: "C", DeliverSubject: "plant.copy", AckPolicy: nats.AckNonePolicy})
		p.Must("add the consumer", err)
		_, err = p.Connect(p.edge).SubscribeSync("plant.copy")
		p.Must("listen", err)
		pay := func(want uint64) {
			t.Helper()
			_, err := p.sensor.Publish("hr.pay", nil)
			p.Must("publish", err)
			time.Sleep(3 * time.Second)
			p.awaitStored("TEMPS", want)
		}
		pay(1)
		p.reconfigure("link { manage: false }")
		pay(1)
		p.awaitTrouble(p.edge, "push consumer C of stream HR is stopped")
		p.reconfigure("")
		pay(3)
	})
}

func TestScheduleCopiesNoDeniedMessage(t *testing.T) {
	runGuardedPlant(t, `link { deny: "hr.>" }`, plantExport("TEMPS", ""), func(p *guardedPlant) {
		nc := p.Connect(p.edge)
		_, err := nc.Request("$JS.API.STREAM.CREATE.ALL", []byte(`{"name":"ALL","subjects":["hr.>","plant.>","job.>"],"allow_msg_schedules":true}`), time.Second)
		p.Must("add the stream", err)
		for job, source := range map[string]string{"job.denied": "hr.pay", "job.permitted": "job.input"} {
			_, err := p.sensor.PublishMsg(&nats.Msg{Subject: job, Header: nats.Header{
				"Nats-Schedule": {"@at " + time.Now().Add(time.Second).Format(time.RFC3339)}, "Nats-Schedule-Source": {source}, "Nats-Schedule-Target": {"plant.copy"},
			}})
			p.Must("schedule", err)
		}
		time.Sleep(5 * time.Second)
		p.awaitStored("TEMPS", 1)
	})
}

// A capture stream that has a denied message is not sent, whatever subjects its export has now.
func TestDeniedBacklogStays(t *testing.T) {
	rights := plantExport("TEMPS", "")
	rights.Exports[0].Subjects = []string{"hr.>", "plant.>"}
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		p.hub.Stop()
		_, err := p.sensor.Publish("hr.pay", nil)
		p.Must("publish", err)
		p.measure(1, "20", 0)
		p.reconfigure(`link { deny: "hr.>" }`)
		p.hub.Start()
		rights.Exports[0].Subjects = []string{"hr.>"}
		p.Must("narrow the export", p.hub.Set("plant", registry.Edit{Entries: rights, Remove: true}))
		p.awaitTrouble(p.edge, "purge the denied subjects")
		p.Must("purge", p.sensor.PurgeStream("EXPORT_TEMPS", &nats.StreamPurgeRequest{Subject: "hr.>"}))
		p.awaitStored("TEMPS", 1)
	})
}

// A push consumer stops with its creator's right, also if it delivers to the hub's own clients.
func TestConsumerOfARevokedEdgeStops(t *testing.T) {
	for _, to := range []string{"feed", "_feed"} {
		consumerOfARevokedEdgeStops(t, to)
	}
}

func consumerOfARevokedEdgeStops(t *testing.T, to string) {
	rights := registry.Rights{HubAPI: true, Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"$JS.API.>", to}}}}
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		_, err := p.office.AddStream(&nats.StreamConfig{Name: "J"})
		p.Must("add the stream", err)
		time.Sleep(time.Second)
		remote, err := p.Connect(p.edge).JetStream(nats.Domain("hub"))
		p.Must("open the domain", err)
		_, err = remote.AddConsumer("J", &nats.ConsumerConfig{Durable: "C", DeliverSubject: to, AckPolicy: nats.AckNonePolicy})
		p.Must("add the consumer", err)
		feed, err := p.Connect(p.hub).SubscribeSync(to)
		p.Must("subscribe", err)
		for _, delivers := range []bool{true, false} {
			_, err = p.office.Publish("J", nil)
			p.Must("publish", err)
			if _, err := feed.NextMsg(time.Second); (err == nil) != delivers {
				t.Errorf("with the right: %t; the delivery: %v", delivers, err)
			}
			p.Must("revoke", p.hub.Do(upkeep.RevokeCommand, "plant", &upkeep.Revocation{}))
			time.Sleep(time.Second)
		}
		p.awaitTrouble(p.hub, "consumer C of stream J is stopped")
	})
}

// After a restore of the hub, the edge keeps its plan until all lost changes are repeated.
func TestRepeatedChangeSendsNoRestoredPlan(t *testing.T) {
	runGuardedPlant(t, "", plantExport("TEMPS", ""), func(p *guardedPlant) {
		backup, err := p.hub.Backup()
		p.Must("back up", err)
		set := func(e registry.Edit, want plan.State) {
			t.Helper()
			request := &planning.SetRequest{Pattern: "plant", Edit: e}
			p.Must("set", p.hub.Do(request.Command(), request, &[]planning.SetResult{}))
			time.Sleep(3 * time.Second)
			p.await("the plan", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Plan != nil && e.Plan.State == want })
		}
		set(registry.Edit{HubAPI: new(true)}, plan.Applied)
		set(registry.Edit{Manage: new(true)}, plan.Applied)
		p.hub.Stop()
		p.hub.Restore(backup)
		p.hub.Start()
		p.await("the refusal", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Online && e.Plan.HasNewer() })
		set(registry.Edit{HubAPI: new(true)}, plan.Refused)
		set(registry.Edit{Manage: new(true)}, plan.Applied)
	})
}

// An exported stream takes no message from the hub. The publisher and the edge's owner learn of that.
func TestCommandForAnExportedStreamIsReported(t *testing.T) {
	rights := plantExport("TEMPS", "")
	rights.Live = []plan.Live{{Down: "orders.>"}, {Down: "plant.cmd"}}
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}})
		p.Must("add the stream", err)
		request := &planning.SetRequest{Pattern: "plant"}
		request.Edit.Entries.Exports = []plan.Export{{Subjects: []string{"orders.>"}, To: "ORD"}}
		p.Must("set", p.hub.Do(request.Command(), request, &[]planning.SetResult{}))
		time.Sleep(3 * time.Second)
		if _, err := p.office.Publish("orders.new", nil); !strings.Contains(fmt.Sprint(err), "a stream that the edge exports") {
			t.Errorf("the publisher gets %v", err)
		}
		p.Must("publish to a capture stream", p.Connect(p.hub).Publish("plant.cmd", nil))
		time.Sleep(time.Second)
		st, err := p.edge.Status()
		p.Must("status", err)
		if st.Live.Dropped != 1 {
			t.Errorf("%d messages are dropped", st.Live.Dropped)
		}
	})
}

// A schedule at the hub reads and writes only while the edge that has set it may.
func TestScheduleEndsWithItsRight(t *testing.T) {
	rights := registry.Rights{Live: []plan.Live{{Up: "jobs.plant.>"}, {Broadcast: "jobs.all"}}}
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		_, err := p.office.AddStream(&nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}})
		p.Must("add the stream", err)
		_, err = p.Connect(p.hub).Request("$JS.API.STREAM.UPDATE.JOBS", []byte(`{"name":"JOBS","subjects":["jobs.>"],"allow_msg_schedules":true,"allow_rollup_hdrs":true}`), time.Second)
		p.Must("allow schedules", err)
		time.Sleep(time.Second)
		_, err = p.sensor.PublishMsg(&nats.Msg{Subject: "jobs.plant.s", Header: nats.Header{
			"Nats-Schedule": {"@every 10s"}, "Nats-Schedule-Source": {"jobs.all"}, "Nats-Schedule-Target": {"jobs.plant.copy"}, "Nats-Schedule-Creator": {"another"},
		}})
		p.Must("set the schedule", err)
		fires := func(want bool) {
			t.Helper()
			var last [2]uint64
			for i, wait := range []time.Duration{time.Second, 65 * time.Second} {
				time.Sleep(wait)
				info, err := p.office.StreamInfo("JOBS")
				p.Must("read the stream", err)
				last[i] = info.State.LastSeq
			}
			if got := last[1] > last[0]; got != want {
				t.Errorf("the schedule fires: %t, want %t", got, want)
			}
		}
		fires(true)
		for _, remove := range []bool{true, false} {
			request := &planning.SetRequest{Pattern: "plant", Edit: registry.Edit{Remove: remove}}
			request.Edit.Entries.Live = rights.Live[1:]
			p.Must("set", p.hub.Do(request.Command(), request, &[]planning.SetResult{}))
			fires(!remove)
		}
		p.Must("revoke", p.hub.Do(upkeep.RevokeCommand, "plant", &upkeep.Revocation{}))
		fires(false)
		p.awaitTrouble(p.hub, `the schedule on "jobs.plant.s" in stream JOBS is stopped`)
	})
}

func TestEdgeLearnsThatItsAccountIsGone(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const account = "accounts { %s { jetstream: enabled, users: [{user: a, password: a}] } }"
		p := &guardedPlant{Site: s, hub: s.Hubs(fmt.Sprintf(account, "SHOPS"), "hub")[0], edge: s.Edge("", "plant")}
		rights := plantExport("TEMPS", "")
		rights.Account = "SHOPS"
		token, err := p.hub.Invite("plant", rights)
		s.Must("invite", err)
		s.Must("join", p.edge.Join(token))
		p.hub.Configure(fmt.Sprintf(account, "RETAIL"), "")
		s.Must("reload", p.hub.Reload())
		p.awaitTrouble(p.edge, `the hub has no account "SHOPS"`)
	})
}
