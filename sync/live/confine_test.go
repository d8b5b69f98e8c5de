package live

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/subject/transform"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/domain"
	"petiole/sync/live/retained"
)

func (c client) stream(cfg jetstream.StreamConfig) jetstream.Stream {
	cfg.Storage = jetstream.MemoryStorage
	return must(c.js("").CreateStream(ctx, cfg))
}

// A subscriber with a wildcard starts no push consumer, also if the entry leaves only one subject of it.
func TestWildcardIsNoListener(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(2)
		shop := r.client(r.edge("s1", plan.Live{Down: "cmd.feed", Prefix: "s1"}).broker)
		check := func(want bool) {
			t.Helper()
			settle()
			for _, n := range r.nodes {
				equal(t, "a listener", n.broker.Account().Listens("s1.cmd.feed", ""), want)
			}
		}
		monitor := shop.listen(">", "")
		check(false)
		worker := shop.serve("cmd.feed", "", "worker")
		check(true)
		r.must(worker.Unsubscribe())
		check(false)
		for _, n := range r.nodes {
			r.client(n.broker).publish("s1.cmd.feed", "s1.cmd.other")
		}
		equal(t, "the monitor", monitor(), "cmd.feed cmd.feed")
	})
}

// Each case sends headers or deliveries that would do more at a stream than their sender may.
func TestStreamsObeyOnlyWhatThePeerMay(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		rights := permit("ord.> svc.> $JS.API.>", "cmd.>")
		rights.Publish.Deny = []string{"$JS.API.STREAM.PURGE.ORD"}
		r.rights.Store(rights)
		node, e := r.single(), r.edge("s1")
		e.live.Set(plan.Merge(&plan.Local{Deny: []string{"hr.>"}}, &plan.Plan{Live: []plan.Live{{Up: "ord.>"}, {Up: "svc.>"}, {Down: "cmd.>"}}}))
		hub, shop := r.client(node.broker), r.client(e.broker)
		orders := hub.stream(jetstream.StreamConfig{Name: "ORD", Subjects: []string{"ord.a", "results.>"}, AllowRollup: true})
		heard := must(hub.SubscribeSync("ord.b"))
		hub.serve("svc.a", "", "hub")
		must(shop.Subscribe("cmd.count", func(m *nats.Msg) { r.must(m.RespondMsg(&nats.Msg{Header: nats.Header{"Nats-Rollup": {"all"}}})) }))
		settle()

		contains(t, "a write", shop.ask("ord.a", "", "Petiole-Edge", "s2", "Own", "1"), `"seq":1`)
		equal(t, "its headers", fmt.Sprint(must(orders.GetMsg(ctx, 1)).Header), "map[Own:[1]]")
		contains(t, "a denied purge", shop.ask("ord.a", "", "Nats-Rollup", "all"), "purge of some streams")
		r.must(hub.PublishRequest("cmd.count", "results.s1", nil))
		settle()
		equal(t, "the last sequence after an answer", must(orders.Info(ctx)).State.LastSeq, 1)
		equal(t, "dropped", node.live.Totals().Dropped, 2)

		shop.stream(jetstream.StreamConfig{Name: "OWN", Subjects: []string{"ord.b"}, AllowRollup: true})
		contains(t, "a rollup for the shop's stream", shop.ask("ord.b", "", "Nats-Rollup", "all"), `"seq":1`)
		equal(t, "what the hub's subscriber gets of it", len(must(heard.NextMsg(time.Second)).Header), 0)

		shop.stream(jetstream.StreamConfig{Name: "LOG", Subjects: []string{"svc.a"}, NoAck: true})
		shop.expect("svc.a", "hub svc.a")

		all, feed := shop.stream(jetstream.StreamConfig{Name: "ALL", Subjects: []string{"cmd.feed", "hr.>", "J.>"}, AllowRollup: true}), shop.listen("cmd.feed", "")
		hub.stream(jetstream.StreamConfig{Name: "J", Subjects: []string{"hr.>", "J.>"}, AllowRollup: true})
		hub.ask("hr.pay", "")
		hub.ask("J.x", "", "Nats-Rollup", "sub")
		hub.push("", "P", "cmd.feed")
		equal(t, "deliveries", feed(), "J.x")
		equal(t, "stored at the edge", count(all), 0)
	})
}

func TestMappingKeepsTheOwnersDenials(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.client(r.hub(1).broker)
		r.mappings = []transform.Mapping{{Source: "s1.old.>", Destinations: []transform.Destination{{Subject: "new.>", Weight: 100}}}}
		e := r.edge("s1")
		e.live.Set(plan.Merge(&plan.Local{Deny: []string{"new.pay"}}, &plan.Plan{Live: []plan.Live{{Down: "s1.old.>"}}}))
		got := r.client(e.broker).listen("new.>", "")
		settle()
		hub.publish("s1.old.pay", "s1.old.sale")
		equal(t, "at the edge", got(), "new.sale")
	})
}

// A client ends a put with a purge of the old chunks. That crosses only if an entry carries the new ones.
func TestPutThroughADomain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("", "$O.>"))
		node, e := r.single(), r.opened("s1")
		hub, shop := r.client(node.broker), r.client(e.broker)
		shop.stream(jetstream.StreamConfig{Name: "OBJ_FW", Subjects: []string{"$O.FW.>"}})
		shop.ask("$O.FW.C.old", "")
		purge := func() string { return hub.ask("$JS.s1.API.STREAM.PURGE.OBJ_FW", `{"filter":"$O.FW.C.old"}`) }
		contains(t, "without an entry", purge(), "no live entry carries")
		equal(t, "the reason", node.live.Totals().DropReason, domain.RefusedHalfObject)
		e.live.Set(&plan.Settings{Manage: true, Live: []plan.Live{{Down: "$O.FW.>"}}})
		settle()
		contains(t, "with one", purge(), `"purged":1`)
	})
}

func TestRestartAtATooLargeMessage(t *testing.T) {
	var r domain.Restarts
	now := time.Now()
	for i, c := range []struct {
		ack     string // stream, consumer, deliveries, stream sequence, consumer sequence
		stalled bool
	}{{"S.a.1.7.1", false}, {"S.a.2.7.2", false}, {"S.b.1.7.7", false}, {"T.c.1.7.1", false}, {"S.d.1.7.1", true}} {
		to := fmt.Append(nil, "inbox", i)
		r.NoteTooLarge(&broker.LeafMsg{To: to, Reply: []byte("$JS.ACK." + c.ack + ".0.0")}, now)
		equal(t, c.ack, r.Stalls(to, now), c.stalled)
		equal(t, c.ack+", later", r.Stalls(to, now.Add(domain.RestartStall)), false)
	}
}

// The hub passes an answer on to servers that cannot know its sender. Only a read of stored messages keeps
// the headers that the sender may not use.
func TestAnswerLosesRefusedHeaders(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("ask.>", "ask.>"))
		hub := r.client(r.single().broker)
		asks, answers := r.edge("s2"), r.edge("s1")
		asks.live.Set(&plan.Settings{Manage: true, Live: []plan.Live{{Up: "ask.>"}}})
		answers.live.Set(&plan.Settings{Manage: true, Live: []plan.Live{{Down: "ask.>"}}})
		s1, s2 := r.client(answers.broker), r.client(asks.broker)
		results := s2.stream(jetstream.StreamConfig{Name: "RES", Subjects: []string{"res.>"}, AllowRollup: true})
		s2.ask("res.old", "")
		header := nats.Header{"Nats-Rollup": {"all"}, "Nats-Schedule": {"@every 1s"}, "Nats-Schedule-Target": {"res.s3"}, "Own": {"1"}}
		must(s1.Subscribe("ask.q", func(m *nats.Msg) { r.must(m.RespondMsg(&nats.Msg{Header: header})) }))
		settle()
		r.must(s2.PublishRequest("ask.q", "res.new", nil))
		settle()
		equal(t, "messages of the other shop", count(results), 2)
		equal(t, "the answer's headers", fmt.Sprint(must(results.GetMsg(ctx, 2)).Header), "map[Own:[1]]")

		s1.stream(jetstream.StreamConfig{Name: "OWN", Subjects: []string{"own"}, AllowRollup: true, AllowDirect: true})
		s1.ask("own", "", "Nats-Rollup", "all")
		got := must(hub.Request("$JS.s1.API.DIRECT.GET.OWN", []byte(`{"seq":1}`), time.Second))
		equal(t, "a direct get", got.Header.Get("Nats-Rollup"), "all")
	})
}

func TestHubAimsNoResponseAtADeniedSubject(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("ack.>", "cmd.>"))
		hub, e := r.client(r.hub(1).broker), r.edge("s1")
		e.live.Set(plan.Merge(&plan.Local{Deny: []string{"door.>"}}, &plan.Plan{Live: []plan.Live{{Up: "ack.>"}, {Down: "cmd.>"}}}))
		sub := must(r.client(e.broker).SubscribeSync("cmd.>"))
		settle()
		for topic, want := range map[string]string{"door/2": "1", "other": "1", "ack/1": ""} {
			r.must(hub.PublishMsg(&nats.Msg{Subject: "cmd.a", Header: nats.Header{mqttheader.Response: {topic}}}))
			equal(t, "the mark for "+topic, must(sub.NextMsg(time.Second)).Header.Get(mqttheader.Untrusted), want)
		}
	})
}

func TestRetainedCopyOfADeniedMessageStays(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", ""))
		hub, e := r.single(), r.edge("s1")
		own := &plan.Local{Deny: []string{"hr.>"}}
		e.live.Set(plan.Merge(own, &plan.Plan{Live: []plan.Live{{Up: "t.>"}}}))
		device := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		retain(device, "t/hr/a=old")
		r.equal("without a copy", r.state(hub.broker, "#"), "t/hr/a=old")
		e.live.o.Copies.Store(plan.FindCopies(own.Deny, "", []plan.Step{{Source: "hr.>", Cause: "a mapping", Image: func(string) string { return "t.hr.>" }}}))
		retain(device, "t/hr/a=new", "t/hr/b=new", "t/c=1")
		time.Sleep(3 * retained.OfferAfter)
		r.outage(e, func() {})
		r.equal("with one", r.state(hub.broker, "#"), "t/c=1 t/hr/a=old")
	})
}
