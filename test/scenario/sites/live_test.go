package sites

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/sync/live/flight"
	"petiole/test/scenario"
)

func TestLiveMessagesCrossASite(t *testing.T) {
	runChain(t, tierSettings{plant: `link { deny: ["secret.>"] }`}, func(c *chain) {
		lower := liveEntries(plan.Live{Up: "ask.>", Prefix: "{name}"}, plan.Live{Down: "cmd.>"}, plan.Live{Broadcast: "news"}, plan.Live{Up: "secret.>"})
		c.link(liveEntries(plan.Live{Up: "gw.>", Prefix: "plant"}, plan.Live{Down: "cmd.>", Prefix: "plant"}, plan.Live{Broadcast: "news"}, plan.Live{Up: "secret.>"}), lower)
		second := c.Edge("", "second")
		c.join(second, c.plant, "second", registry.Rights{Plan: lower})
		c.wantAnswer(c.office, "plant.cmd.open", c.gw, "cmd.open")
		c.wantAnswer(c.gw, "ask.price", c.office, "plant.gw.ask.price")

		workers := []*nats.Subscription{c.listen(c.gw, "cmd.job", "q"), c.listen(second, "cmd.job", "q")}
		c.say(c.office, "plant.cmd.job", "job")
		c.wantHeard("job", workers...)
		readers := []*nats.Subscription{c.listen(c.gw, "news", "q"), c.listen(second, "news", "q"), c.listen(c.plant, "news", "q")}
		c.say(c.office, "news", "n")
		c.wantHeard("n n n", readers...)
		if _, err := c.conn(c.office).Request("plant.cmd.open", nil, time.Second); err != nats.ErrNoResponders {
			t.Errorf("the interest outlasts its subscriber: %v", err)
		}

		all := c.listen(c.office, ">", "q")
		c.say(c.gw, "secret.a", "denied")
		c.say(c.gw, "other", "uncovered")
		c.say(second, "ask.a", "foreign")
		c.say(c.gw, "ask.a", "granted")
		c.wantHeard("granted", all)
		c.wantWhy(c.plant, "gw.ask.a", "the hub: head office true as plant.gw.ask.a")
		c.wantWhy(c.plant, "gw.ask.a --edge gw", "as ask.a: head office true")
		c.wantWhy(c.plant, "cmd.job", "head office as plant.cmd.job: the link true")
		c.wantWhy(c.plant, "secret.a", "head office false", "deny")
	})
}

func TestHeadOfficeStoresLiveMessagesOnce(t *testing.T) {
	bySubject, up := exporting("", "pos.>").Exports, []plan.Live{{Up: "pos.>", Prefix: "gw"}}
	for name, tc := range map[string]struct {
		settings tierSettings
		gw       plan.Plan
		exported uint64
	}{
		"by subject":     {gw: plan.Plan{Live: up, Exports: bySubject}, exported: 1},
		"whole stream":   {gw: plan.Plan{Live: up, Exports: exporting("POS").Exports}, exported: 1},
		"own file":       {tierSettings{gw: `exports: [{ stream: POS, to: SALES }]`}, plan.Plan{Live: up}, 1},
		"delivered":      {tierSettings{plant: `deliver: [{ stream: SALES, subjects: "*.pos.>" }]`}, plan.Plan{Exports: bySubject}, 1},
		"ends at a site": {gw: plan.Plan{Live: up, Exports: append(exporting("", "other.>").Exports, plan.Export{Subjects: []string{"pos.>"}, To: "LOCAL"})}},
		"only live":      {gw: plan.Plan{Live: up}},
	} {
		t.Run(name, func(t *testing.T) {
			runChain(t, tc.settings, func(c *chain) {
				c.newStream(c.gw, "POS", "pos.>")
				c.newStream(c.plant, "SALES")
				c.newStream(c.office, "HEARD", "gw.pos.>")
				c.link(plan.Plan{Exports: exporting("SALES").Exports, Live: []plan.Live{{Up: "*.pos.>"}}}, tc.gw)
				c.Must("grant", c.plant.Set("gw", registry.Edit{Entries: registry.Rights{Streams: []string{"SALES"}}}))
				quiesce()
				ear := c.listen(c.office, "gw.pos.>", "")
				c.sell(c.gw, 1)
				c.wantHeard("sale-0", ear)
				c.wantStored(c.office, "SALES", tc.exported)
				c.wantStored(c.office, "HEARD", 1-tc.exported)
			})
		})
	}
}

func TestWhatComesDownIsNotExported(t *testing.T) {
	runChain(t, tierSettings{}, func(c *chain) {
		c.newStream(c.plant, "SALES", "pos.>")
		down := []plan.Live{{Down: "pos.>"}}
		c.link(plan.Plan{Exports: exporting("SALES").Exports, Live: down}, plan.Plan{Exports: exporting("", "pos.>").Exports, Live: down})
		ear := c.listen(c.gw, "pos.>", "")
		c.say(c.office, "pos.void", "void")
		c.wantHeard("void", ear)
		c.wantStored(c.office, "SALES", 0)
		c.wantWhy(c.plant, "pos.sale", "the hub: export to head office true from stream SALES")
	})
}

func TestDomainsReachOneTier(t *testing.T) {
	runChain(t, tierSettings{}, func(c *chain) {
		everything := registry.Rights{Manage: true, HubAPI: true, Extra: plan.Rights{Publish: plan.Permission{Allow: []string{">", "$JS.>"}}}}
		c.join(c.plant, c.office, "plant", everything)
		c.join(c.gw, c.plant, "gw", everything)
		for _, m := range c.all() {
			c.newStream(m, m.Name)
		}
		quiesce()
		ask := func(m *scenario.Machine, prefix string) any {
			answer, err := c.conn(m).Request(prefix+".API.STREAM.NAMES", nil, time.Second)
			if err != nil {
				return err
			}
			return string(answer.Data)
		}
		c.shows("the gateway's hub", `"plant"`, func() any { return ask(c.gw, "$JS.hub") })
		c.shows("the site's hub", `"office"`, func() any { return ask(c.plant, "$JS.hub") })
		c.shows("the site from above", `"plant"`, func() any { return ask(c.office, "$JS.plant") })
		c.shows("the gateway from above", `"gw"`, func() any { return ask(c.plant, "$JS.gw") })
		c.shows("two tiers down", "no responders", func() any { return ask(c.office, "$JS.gw") })
		c.shows("two tiers up", "is not supported", func() any { return ask(c.gw, "$JS.hub.API.$JS.hub") })
	})
}

// runLiveShop starts a clustered site that serves MQTT, and a gateway below it.
func runLiveShop(t *testing.T, script func(s *shop, gw *scenario.Machine)) {
	run(t, func(w *world) {
		restartWith(w.office, withMQTT+`deliver: [{ stream: SALES, subjects: "leeds.>" }]`)
		s := &shop{w, w.Hubs(withMQTT+`deliver: [{ stream: CMD, subjects: "order.>" }]
			system_account: SYS, accounts { SYS { users: [{ user: sys, password: sys }] } }`, "a", "b", "c")}
		w.newStream(w.office, "CMD", "order.>")
		for _, cfg := range []nats.StreamConfig{{Name: "SALES", Replicas: 3}, {Name: "CMD", Replicas: 3, Mirror: &nats.StreamSource{Name: "CMD", Domain: "hub"}}} {
			w.Await("add "+cfg.Name, func() error { return errorOf(w.js(s.nodes[0]).AddStream(&cfg)) })
		}
		rights := exporting("SALES")
		rights.Live = []plan.Live{{Up: "alarm.>", NoRetain: true}, {Down: "cmd.>", NoRetain: true}, {Up: "order.>", NoRetain: true}}
		rights.Extra.Read = []plan.Import{{Stream: "CMD"}}
		w.join(s.nodes[0], w.office, "leeds", rights)
		gw := w.Edge(withMQTT, "gw")
		w.join(gw, s.nodes[1], "gw", registry.Rights{Plan: liveEntries(plan.Live{Up: "alarm.>"}, plan.Live{Down: "cmd.>"})})
		w.openSession(w.office, "alarm/fire")
		w.openSession(s.nodes[0], "order/#")
		quiesce()
		script(s, gw)
	})
}

func TestLiveMessagesFollowTheHolder(t *testing.T) {
	runLiveShop(t, func(s *shop, gw *scenario.Machine) {
		first, second, _ := s.roles()
		for _, change := range []func(){
			func() { s.handTo(second) },
			func() { s.handTo(first) },
			func() { first.Stop(); first.Start() },
			func() { quiesce(); m := s.holder(); m.PowerCut(); quiesce(); m.Start() },
		} {
			change()
			quiesce()
			s.publishMQTT(s.office, "order/tea", "tea", false)
			for _, m := range append([]*scenario.Machine{gw}, s.nodes...) {
				s.wantAnswer(s.office, "cmd.open", m, "cmd.open")
				s.wantAnswer(m, "alarm.test", s.office, "alarm.test")
				s.publishMQTT(m, "alarm/fire", m.Name, false)
				if m == gw { // any hub doubts an edge's message if the sessions change their leader so soon
					time.Sleep(flight.LandAfter)
				}
			}
			s.wantQueued(s.office, "alarm/fire", "gw a b c")
			s.wantQueued(first, "order/#", "tea")
			for _, m := range append(s.nodes, gw, s.office) {
				s.wantCheck(m, "[]")
			}
		}
		s.wantStored(s.office, "CMD", 4) // no order has returned
		_, other, _ := s.roles()
		s.listen(s.office, "alarm.fire", "")
		s.wantWhy(other, "alarm.fire", "the hub: head office true")
		s.wantWhy(other, "cmd.open", "published at head office")
		ear := s.listen(other, "cmd.set", "")
		s.publishMQTT(s.office, "cmd/set", "21", true)
		s.wantHeard("21", ear)
		s.wantRetained(other, "cmd/set", "") // nothing would keep it current
	})
}

func TestLiveLossesOutliveTheHolder(t *testing.T) {
	for name, around := range map[string]func(s *shop, holder *scenario.Machine, publish func()){
		"in flight": func(s *shop, holder *scenario.Machine, publish func()) {
			s.Cut(s.office, s.nodes...)
			publish()
			time.Sleep(15 * time.Second)
			holder.PowerCut()
		},
		"no holder": func(s *shop, holder *scenario.Machine, publish func()) {
			_, second, third := s.roles()
			s.Cut(holder, second, third)
			publish()
			holder.PowerCut()
		},
		"the publisher's node is cut off": func(s *shop, holder *scenario.Machine, publish func()) {
			_, second, third := s.roles()
			s.Cut(second, holder, third)
			quiesce()
			publish()
		},
		"the next holder has never linked": func(s *shop, holder *scenario.Machine, publish func()) {
			s.Cut(s.office, s.nodes...)
			holder.Stop()
			quiesce()
			publish()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLiveShop(t, func(s *shop, _ *scenario.Machine) {
				holder, other, _ := s.roles()
				around(s, holder, func() {
					s.Must("publish", s.conn(other).PublishMsg(&nats.Msg{Subject: "alarm.fire", Data: []byte("lost"), Header: nats.Header{"Nmqtt-Pub": {"1"}}}))
				})
				quiesce()
				s.Net.Heal()
				s.wantCheck(s.office, string(health.MQTTLost))
				s.wantQueued(s.office, "alarm/fire", "")
				holder.Start()
				quiesce()
				s.Must("acknowledge", s.office.AckEdges("leeds", health.MQTTLost))
				_, next, _ := s.roles()
				s.handTo(next)
				quiesce()
				s.wantCheck(s.office, "[]")
			})
		})
	}
}

func TestClusterRefusesLiveEntries(t *testing.T) {
	runLiveShop(t, func(s *shop, gw *scenario.Machine) {
		entry := registry.Rights{Plan: liveEntries(plan.Live{Up: "pos.>"})}
		s.Must("add the entry", s.office.Set("leeds", registry.Edit{Entries: entry, Prefix: new("")}))
		s.wantCheck(s.office, "--no-retain")
		s.Must("follow the advice", s.office.Set("leeds", registry.Edit{Entries: entry, Prefix: new(""), NoRetain: new(true)}))
		s.wantAnswer(s.nodes[2], "pos.test", s.office, "pos.test")
		s.wantCheck(s.office, "[]")

		both := exporting("", "pos.>")
		both.Live = entry.Live
		s.Must("export it too", s.nodes[0].Set("gw", registry.Edit{Entries: both}))
		s.wantCheck(s.office, "replace the entry with `deliver`")
		s.Must("follow the advice", s.office.Set("leeds", registry.Edit{Entries: entry, Remove: true}))
		s.wantCheck(s.office, "[]")
		ear := s.listen(s.office, "leeds.>", "")
		s.sell(gw, 1)
		s.wantHeard("sale-0", ear)

		s.Must("add an entry for orders", s.office.Set("leeds", registry.Edit{Entries: registry.Rights{Plan: liveEntries(plan.Live{Down: "order.>"})}, Prefix: new(""), NoRetain: new(true)}))
		s.wantCheck(s.nodes[0], "two copies")
	})
}
