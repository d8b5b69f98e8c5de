package bridges

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// These tests make the mistakes with which a bridge would carry nothing.

const deliverSales = `deliver: [{ stream: SALES, subjects: "*.data.>" }]`

func exportOf(subjects, to string) plan.Export {
	return plan.Export{Subjects: []string{subjects}, To: to, Prefix: "york"}
}

// openShop returns the function with which a new shop sells.
func (w *world) openShop(p plan.Plan) (sell func(numbers ...string)) {
	js, err := w.Connect(w.joinEdge("", p), nats.NoReconnect()).JetStream()
	w.Must("use JetStream", err)
	return func(numbers ...string) {
		for _, n := range numbers {
			_, err := js.Publish("data.sale", []byte(n))
			w.Must("sell", err)
		}
		time.Sleep(2 * time.Minute)
	}
}

// texts returns what all nodes say with a code, also in notes.
func (w *world) texts(code health.Code) (list []string) {
	for _, m := range w.hubs {
		for _, c := range w.status(m).Conditions {
			if c.Code == code {
				list = append(list, c.Text)
			}
		}
	}
	return list
}

func (w *world) wantText(code health.Code, text string) {
	w.T.Helper()
	list := w.texts(code)
	found := slices.ContainsFunc(list, func(s string) bool { return strings.Contains(s, text) })
	if text == "" && len(list) > 0 || text != "" && !found {
		w.T.Fatalf("%s says %q, want %q", code, list, text)
	}
}

// leaderOfSalesFirst returns the hubs, beginning with the one that delivers.
func (w *world) leaderOfSalesFirst() []*scenario.Machine {
	i := slices.IndexFunc(w.hubs, func(m *scenario.Machine) bool {
		st, ok := m.Node().Engine.StreamOf("$G", "SALES")
		return ok && st.Leading()
	})
	return slices.Concat(w.hubs[i:], w.hubs[:i])
}

func TestSalesWaitForTheCorrectionOfABridge(t *testing.T) {
	right := ours(bothWays) + deliverSales
	for name, c := range map[string]struct{ old, mistake, text string }{
		"mistyped filter":  {"+/data/#", "+/data/sales", "match none of its messages"},
		"forgotten prefix": {`out: "+/data/#", in: "+/cmd/#"`, `out: "data/#"`, `write "+/data/#"`},
		"mistyped right":   {`subscribe: { deny`, `subscribe: { allow: "*.dta.>", deny`, "may not read"},
	} {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(name, "/", nodes), func(t *testing.T) {
				run(t, nodes, right, func(w *world) {
					w.subscribe(w.cloud, "+/data/#")
					sell := w.openShop(plan.Plan{Exports: []plan.Export{exportOf("data.>", "SALES")}})
					sell("1")
					w.reload(strings.Replace(right, c.old, c.mistake, 1), w.hubs...)
					time.Sleep(10 * time.Second)
					sell("2", "3")
					w.wantText(health.DeliveryFailing, c.text)

					for _, m := range w.leaderOfSalesFirst() {
						w.reload(right, m)
						if problems := m.Node().Deliverers.Conditions(); nodes == 1 && len(problems) > 0 {
							w.T.Errorf("the reload has left %v", problems)
						}
						time.Sleep(10 * time.Second)
					}
					sell("4")
					w.expect(w.cloud, numbers(1, 4)...)
					w.wantText(health.DeliveryFailing, "")
					w.well(w.hubs...)
				})
			})
		}
	}
}

func TestOtherSubscribersHideNoForgottenPrefix(t *testing.T) {
	run(t, 1, ours(login+`as: onward, out: "data/#"`)+deliverSales, func(w *world) {
		w.subscribe(w.hub, "+/data/#")
		w.subscribe(w.cloud, "+/data/#")
		w.openShop(plan.Plan{Exports: []plan.Export{exportOf("data.>", "SALES")}})("1", "2")
		w.wantText(health.DeliveryFailing, `write "+/data/#"`)
		w.reload(ours(login+`as: onward, out: "+/data/#"`)+deliverSales, w.hub)
		w.expect(w.cloud, "1", "2")
		w.expect(w.hub, "1", "2")
	})
}

// A filter for rare messages is no mistake, but only a person can tell it from one.
func TestOtherSubscribersDoNotWaitForAnIdleBridge(t *testing.T) {
	run(t, 1, ours(login+`as: onward, out: "+/data/refund"`)+deliverSales, func(w *world) {
		w.subscribe(w.hub, "+/data/#")
		sell := w.openShop(plan.Plan{Exports: []plan.Export{exportOf("data.>", "SALES")}})
		sell("1", "2")
		w.expect(w.hub, "1", "2")
		w.wantText(health.DeliveryFailing, "")
		w.wantText(health.BridgeDropped, "+/data/refund")

		w.Must("acknowledge", w.hub.Ack(health.BridgeDropped))
		w.reload(ours(login+`as: onward, out: "+/data/refund"`)+deliverSales, w.hub)
		sell("3")
		w.well(w.hub)
		w.wantText(health.BridgeIdle, "+/data/refund")
	})
}

func TestOutWithoutDeliver(t *testing.T) {
	bridge := ours(login + `as: onward, out: ["+/data/#", "+/stock/#", "+/alarm/#", "news/#"]`)
	run(t, 1, bridge+deliverSales, func(w *world) {
		w.openShop(plan.Plan{
			Exports: []plan.Export{exportOf("data.>", "SALES"), exportOf("stock.>", "STOCK"), exportOf("alarm.>", "ALARMS"), exportOf("log.>", "LOGS")},
			Live:    []plan.Live{{Up: "alarm.>", Prefix: "york"}},
		})
		if got := w.texts(health.BridgeFailing); len(got) != 1 || !strings.Contains(got[0], `"+/stock/#" from stream STOCK`) {
			w.T.Fatalf("the check says %q", got)
		}
		w.reload(bridge+`deliver: [{ stream: SALES, subjects: "*.data.>" }, { stream: STOCK, subjects: "*.stock.>" }]`, w.hub)
		w.well(w.hub)
	})
}

func TestIncomingMessageWithoutReceiver(t *testing.T) {
	command := func(w *world, topic string) {
		w.send(w.cloud, mqtttest.Message{Topic: topic, Payload: "1"})
		time.Sleep(10 * time.Second)
	}
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			run(t, nodes, ours(bothWays), func(w *world) {
				w.drained(w.hub)
				last := w.hubs[nodes-1]
				w.subscribe(last, "+/cmd/session")
				nc := w.Connect(last)
				_, err := nc.SubscribeSync("*.cmd.client")
				w.Must("subscribe", err)
				w.addStream(last, &nats.StreamConfig{Name: "CMD", Subjects: []string{"york.cmd.stream"}})
				for _, receiver := range []string{"session", "client", "stream"} {
					command(w, "york/cmd/"+receiver)
					w.well(w.hubs...)
				}
				command(w, "york/cmd/oven")
				w.wantText(health.BridgeDropped, `"york/cmd/oven", because no stream stores it`)
			})
		})
	}
}

func (w *world) addStream(m *scenario.Machine, cfg *nats.StreamConfig) {
	js, err := w.Connect(m).JetStream()
	w.Must("use JetStream", err)
	w.Await("create "+cfg.Name, func() error {
		_, err := js.AddStream(cfg)
		return err
	})
}

// The filters overlap only for shops with odd names.
func TestOrdersBesideSales(t *testing.T) {
	const settings = `mqtt { host: 0.0.0.0, port: 1883, bridges: [{ ` + login + `out: "+/pos/#", in: "orders/+/cmd/#" }] }`
	run(t, 1, settings, func(w *world) {
		w.drained(w.hub)
		w.subscribe(w.cloud, "#")
		w.send(w.hub, mqtttest.Message{Topic: "orders/pos/cmd/a", Payload: "odd"}, mqtttest.Message{Topic: "york/pos/sale", Payload: "1"})
		w.drained(w.hub)
		w.expect(w.cloud, "1")
		w.shows(w.hub, health.BridgeDropped, "would bring it back")
	})
}

// A late entry of `deliver` begins where `out` began to name the stream's messages.
func TestLateDeliverSkipsNothing(t *testing.T) {
	bridge, narrow := ours(login+`as: onward, out: "+/data/#"`), ours(login+`as: onward, out: "news/#"`)
	for _, c := range []struct {
		name     string
		settings [2]string // during the first sale, and during the next two
		want     []string
	}{
		{"out before the export", [2]string{bridge, bridge}, []string{"1", "2", "3", "4"}},
		{"out after the export", [2]string{narrow, bridge}, []string{"2", "3", "4"}},
		{"out narrowed again", [2]string{bridge, narrow}, []string{"4"}},
	} {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(c.name, " ", nodes), func(t *testing.T) {
				run(t, nodes, c.settings[0], func(w *world) {
					w.subscribe(w.cloud, "+/data/#")
					sell := w.openShop(plan.Plan{Exports: []plan.Export{exportOf("data.>", "SALES")}})
					sell("1")
					w.reload(c.settings[1], w.hubs...)
					time.Sleep(time.Second)
					sell("2")
					for _, m := range w.hubs { // a cluster's stream gets another leader
						m.Stop()
						m.Start()
						time.Sleep(time.Minute)
					}
					sell("3")
					w.reload(bridge+deliverSales, w.hubs...)
					time.Sleep(time.Minute)
					sell("4")
					w.expect(w.cloud, c.want...)
					w.well(w.hubs...)
				})
			})
		}
	}
}
