package live

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/budget"
	"petiole/sync/link"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/priority"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
)

// budgetLine is slow enough that little is under way when a budget stops the exports.
func budgetLine() scenario {
	sc := thinLine
	sc.line.Rate, sc.rtt, sc.backlog = 400*kbit, 50*time.Millisecond, 1_200_000
	return sc
}

func TestMonthlyBudget(t *testing.T) {
	const monthly = 1_000_000
	sc := budgetLine()
	var meter *budget.Meter
	sc.edit = func(o *link.EdgeOptions) {
		meter = budget.New(linktest.NewStates(), nil)
		meter.Set(&plan.Settings{Budget: plan.Budget{Monthly: monthly}})
		o.Transport.(*quic.Transport).Count, o.TCP.Count = meter.Count, meter.Count
		o.Services, o.Budget = append(o.Services, meter.Attach), meter.Fleet
	}
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		defer meter.Close()
		r.atHub.serve("shop.log.>", "", "hub")
		time.Sleep(time.Minute)
		used, wire := int64(meter.Fleet().Used), r.hosts.WireBytes("edge", "hub")+r.hosts.WireBytes("hub", "edge")
		t.Logf("counted %d, on the wire %d", used, wire)
		if exact := r.shop.link.Status().Transport == "quic"; exact && used != wire || max(used-wire, wire-used) > wire/20 {
			t.Errorf("counted %d bytes, but the wire has carried %d", used, wire)
		}
		if paused := r.shop.link.Status().Exports[0].Paused; used < monthly*90/100 || used > monthly*97/100 || paused != fleet.Exhausted {
			t.Errorf("the export has stopped at %d bytes, for the reason %q", used, paused)
		}
		if _, err := r.atEdge.Request("log.x", nil, time.Second); err != nil {
			t.Errorf("a live message below 100 %%: %v", err)
		}

		stored := r.stored(0)
		r.atEdge.flood("log.x", 20_000, 10*time.Second)
		_, normal := r.atEdge.Request("log.x", nil, time.Second)
		_, high := r.atEdge.Request("alarm.x", nil, time.Second)
		if used := meter.Fleet().Used; used < monthly || used > monthly*102/100 || normal == nil || high != nil || r.stored(0) != stored {
			t.Errorf("at %d bytes: normal priority: %v, high priority: %v, %d more bytes exported", used, normal, high, r.stored(0)-stored)
		}
		l := r.shop.live.Link()
		down, _ := l.Incoming("cmd.x")
		if up, high := l.Outgoing("log.x", true), l.Outgoing("alarm.x", true); up.Stopped != lanes.DropStopped || down.Stopped != lanes.DropStopped || high.Stopped != "" {
			t.Errorf("why says: up %+v, down %+v, high priority %+v", up, down, high)
		}

		meter.Set(&plan.Settings{Budget: plan.Budget{Monthly: 2 * monthly}})
		testwait.Until(t, "the rest of the export", func() bool { return r.stored(0) == sc.backlog })
	})
}

func TestExportSchedule(t *testing.T) {
	sc := budgetLine()
	var opens time.Time
	sc.transport, sc.onlyExports, sc.line.Rate = "quic", true, 100*kbit
	sc.edit = func(o *link.EdgeOptions) {
		opens = time.Now().Truncate(time.Minute).Add(2 * time.Minute)
		o.Config.Exports[0].Schedule = plan.Schedule(opens.Format("15:04-") + opens.Add(time.Minute).Format("15:04"))
	}
	sc.run(t, func(t *testing.T, r *lineRig) {
		time.Sleep(time.Until(opens) - time.Second)
		if x := r.shop.link.Status().Exports[0]; r.stored(0) > 0 || x.Paused == "" || x.Failing {
			t.Errorf("before its schedule the export has sent %d bytes: %+v", r.stored(0), x)
		}
		time.Sleep(time.Minute + 5*time.Second)
		atClose := r.stored(0)
		time.Sleep(time.Minute)
		if atClose < sc.line.Rate*40 || r.stored(0) != atClose || atClose == sc.backlog {
			t.Errorf("the export has sent %d bytes within its schedule, and %d after it", atClose, r.stored(0)-atClose)
		}
	})
}

// At 90 % of the month, deliveries wait at their consumer. At 100 %, requests get the reason.
func TestBudgetStopsDomains(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		hub, e := r.client(r.single().broker), r.opened("s1")
		edge := r.client(e.broker)
		stop := func(urgencies ...transport.Urgency) {
			e.live.Link().s.Window().SetLimits(priority.Limits{Stopped: priority.SetOf(urgencies...)})
			settle()
		}
		for domain, c := range map[string]struct{ near, far client }{"hub": {hub, edge}, "s1": {edge, hub}} {
			stop(transport.UrgencyBulk)
			s := c.near.fill("S", jetstream.LimitsPolicy, 3, 1)
			got := must(c.far.SubscribeSync("_INBOX.all"))
			must(c.far.js(domain).CreatePushConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", DeliverSubject: got.Subject, AckPolicy: jetstream.AckNonePolicy}))
			counts := func() string {
				time.Sleep(2 * lanes.MaxWait)
				delivered, _, _ := got.Pending()
				return fmt.Sprint(delivered, must(must(s.PushConsumer(ctx, "C")).Info(ctx)).NumPending)
			}
			equal(t, domain+": delivered and waiting", counts(), "0 3")

			stop(transport.UrgencyBulk, transport.UrgencyLive)
			for _, op := range []string{"STREAM.NAMES", "CONSUMER.MSG.NEXT.S.C", "$KV.B.key"} {
				if answer := c.far.ask("$JS."+domain+".API."+op, ""); !strings.Contains(answer, "monthly budget is used up") {
					t.Errorf("%s in %s: %s", op, domain, answer)
				}
			}
			stop()
			equal(t, domain+": delivered and waiting in the next month", counts(), "3 0")
		}
	})
}

// A used-up budget delays new subscriptions. The messages that it drops for them are counted all the same.
func TestDropsForNewSubscribersAreCounted(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		e := r.edge("a", plan.Live{Down: "news.>"}, plan.Live{Up: "a.>"})
		hub, shop := r.client(node.broker), r.client(e.broker)
		e.limit(usedUp, 0)
		for _, name := range []string{"first", "second"} {
			shop.listen("news."+name, "")
			hub.listen("a."+name, "")
			settle()
		}
		dropped := func(name string) string {
			hub.publish("news." + name)
			shop.publish("a." + name)
			settle()
			return fmt.Sprint(node.live.Totals().Dropped, e.live.Status().Dropped)
		}
		equal(t, "dropped", dropped("second"), "1 1")
		time.Sleep(15 * time.Minute)
		equal(t, "dropped once the subscriptions are known", dropped("other"), "1 1")
	})
}

// A job that was delivered before the budget ran out can be acknowledged, but not without end.
func TestAcksPassAUsedUpBudget(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", "news.>"))
		node := r.single()
		hub, e := r.client(node.broker), r.opened("s1")
		plain := r.edge("s2", plan.Live{Down: "news.>"})

		pulled, pushed := hub.fill("A", jetstream.WorkQueuePolicy, 1, 1), hub.fill("B", jetstream.WorkQueuePolicy, 1, 1)
		must(pulled.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		must(pushed.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", DeliverSubject: "news.x"}))
		first := must(r.client(e.broker).waitForJobs("hub", "A", "_INBOX.a").NextMsg(time.Second))
		second := must(must(r.client(plain.broker).SubscribeSync("news.x")).NextMsg(time.Second))
		e.limit(usedUp, 0)
		plain.limit(usedUp, 0)
		r.must(first.AckSync())
		r.must(second.AckSync())
		settle()
		equal(t, "jobs left", count(pulled)+count(pushed), 0)

		worker := r.client(plain.broker)
		for range domain.FirstAcks + domain.AcksPerDelivery {
			r.must(worker.Publish(second.Reply, []byte("+WPI")))
		}
		settle()
		equal(t, "dropped beyond the allowance", plain.live.Status().Dropped, 1)
	})
}
