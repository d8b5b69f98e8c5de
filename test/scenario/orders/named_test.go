package orders

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/order"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

// eachCompany runs script with a single hub, with a cluster, and with a site.
func eachCompany(t *testing.T, script func(*world)) {
	eachHub(t, script)
	t.Run("site", func(t *testing.T) { run(t, 1, withPlant, script) })
}

func (w *world) isWell() {
	w.T.Helper()
	for _, node := range w.office {
		if list := w.failing(node); len(list) > 0 {
			w.T.Fatalf("the check of %s fails: %s", node.Name, messages(list))
		}
	}
}

// awaitOffer returns within a millisecond of the first offer of j.
func (w *world) awaitOffer(j *job) {
	w.T.Helper()
	offered := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(j.offers) > 0
	}
	for end := time.Now().Add(moment); !offered(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			w.T.Fatalf("no machine has got %s", j.text)
		}
	}
}

func TestLaptopTakesNoOrder(t *testing.T) {
	eachCompany(t, func(w *world) {
		press := w.start("press")
		laptop := w.watch("press", w.gateways[0].computer)
		time.Sleep(moment)
		first, second := w.send("press"), w.send("press")
		press.gets(moment, first, second)
		laptop.gets(0, first, second)
		w.alarms(w.office[0], health.DeliveryRepeats, "(client press--1)")
		w.checkLaw()
	})
}

func TestBlockedMachineFailsTheCheckWithinTwoMinutes(t *testing.T) {
	for name, c := range map[string]struct{ atQoS0, ignored bool }{"QoS 0": {atQoS0: true}, "no answer": {ignored: true}} {
		t.Run(name, func(t *testing.T) {
			eachCompany(t, func(w *world) {
				press := w.addMachine("press")
				press.atQoS0 = c.atQoS0
				press.connect(w.gateways[0].computer)
				w.leader(w.office, ordersStream)
				w.Must("publish", w.publish(w.office[0], &job{gateway: "gw1", addressee: "press", ignored: c.ignored}))
				time.Sleep(25 * time.Second)
				w.isWell()
				time.Sleep(90 * time.Second)
				for _, node := range slices.Concat(w.office, w.plant) {
					if len(w.failing(node, health.OrderBlocked, health.EdgesBelow)) == 0 {
						w.T.Errorf("the check of %s has only %q", node.Name, messages(w.failing(node)))
					}
				}
				st, err := w.gateways[0].Status()
				w.Must("the gateway's status", err)
				if text := messages(st.Conditions); len(st.Dispatch) != 1 || st.Dispatch[0].Waiting != 1 || !strings.Contains(text, "1 order waits for press") {
					w.T.Errorf("the gateway has %+v, and says %q", st.Dispatch, text)
				}
				press.switchOff()
				time.Sleep(2 * time.Minute)
				w.isWell()
			})
		})
	}
}

func TestMachineWithoutPowerRaisesNothing(t *testing.T) {
	eachCompany(t, func(w *world) {
		press := w.addMachine("press")
		press.keepAlive = 120
		press.connect(w.gateways[0].computer)
		time.Sleep(moment)
		press.losePower()
		j := w.send("press")
		for range 60 {
			time.Sleep(10 * time.Second)
			w.isWell()
		}
		w.says(j, "it was offered, so it may have run")
	})
}

func TestCancellationSaysWhatMayHaveRun(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			run(t, 1, layout{nodes: nodes, within: time.Hour, linger: true}, func(w *world) {
				gw := w.gateways[0]
				says := func(j *job, want string) {
					w.T.Helper()
					c := w.cancel(j)
					if got := fmt.Sprint(c.Orders[0].State, " ", c.Ran, c.Offered, c.Unvouched, c.Unconfirmed); got != want {
						w.T.Fatalf("the cancellation of %s says %q, want %q", j.text, got, want)
					}
				}
				untouched, beforeCrash := w.send("press"), w.send("press")
				time.Sleep(moment)
				says(untouched, "cancelled 0 0 [] []")

				gw.PowerCut()
				gw.Start()
				time.Sleep(time.Minute)
				says(beforeCrash, "cancelled 0 0 [gw1] []")

				press := w.start("press")
				ignored := &job{gateway: "gw1", addressee: "press", ignored: true}
				w.Must("publish", w.publish(w.office[0], ignored))
				press.gets(2*time.Second, ignored)
				says(ignored, "cancelled 0 1 [] []")

				slowDisk(gw.Machine, 400*time.Millisecond) // so the receipt is late
				received := w.send("press")
				w.awaitOffer(received)
				says(received, "received 1 0 [] []")
			})
		})
	}
}

func TestRetriedOrderRunsOnce(t *testing.T) {
	eachHub(t, func(w *world) {
		w.leader(w.office, ordersStream)
		post := func(j *job, wantRepeat bool) {
			w.T.Helper()
			dialer := simnet.Dialer{Host: w.Net.Host("planner"), Timeout: publishTimeout}
			nc, err := nats.Connect(w.office[0].Name, nats.SetCustomDialer(dialer), nats.SkipHostLookup(), nats.NoReconnect())
			w.Must("connect", err)
			defer nc.Close()
			m := &nats.Msg{Subject: "orders.gw1.cmd." + j.addressee + ".job", Data: []byte(j.text), Header: nats.Header{nats.MsgIdHdr: {j.text}}}
			answer, err := nc.RequestMsg(m, publishTimeout)
			w.Must("publish", err)
			if strings.Contains(string(answer.Data), `"duplicate":true`) != wantRepeat {
				w.T.Fatalf("%s gets the answer %s", j.text, answer.Data)
			}
		}
		ran, cancelled := &job{addressee: "press"}, &job{addressee: "lathe"}
		w.add(ran)
		w.add(cancelled)
		post(ran, false)
		post(cancelled, false)
		press := w.start("press")
		press.gets(moment, ran)
		w.cancel(cancelled)
		for _, node := range w.office {
			node.Kill()
			node.Start()
			time.Sleep(5 * time.Minute)
		}
		post(ran, true)
		post(cancelled, false)
		post(cancelled, true)
		w.start("lathe").gets(moment, cancelled)
		press.gets(0)
	})
}

func TestSubjectLimitOfEarlierStreamsIsLifted(t *testing.T) {
	eachHub(t, func(w *world) {
		cfg := api.OrdersConfig(ordersStream, "orders.>")
		cfg.MaxMsgsPer, cfg.DiscardNewPer = 10_000, true
		for _, request := range [][2]string{{"DELETE", ""}, {"CREATE", string(order.Encode(cfg))}} {
			answer, err := w.request(w.office[0], "$JS.API.STREAM."+request[0]+"."+ordersStream, request[1])
			w.Must(request[0], err)
			if strings.Contains(string(answer.Data), `"error"`) {
				w.T.Fatalf("%s", answer.Data)
			}
		}
		time.Sleep(time.Minute)
		if _, st := w.leader(w.office, ordersStream); st.SharedConfig().MaxMsgsPer > 0 {
			w.T.Errorf("the stream has %+v", st.SharedConfig())
		}
	})
}

func TestMistypedTopicFailsTheCheck(t *testing.T) {
	for subj, fails := range map[string]bool{
		"Orders.gw1.cmd.press.job": true,
		"order.gw1.cmd.press.job":  true,
		"gw1.cmd.press.job":        true,
		"state.gw1.press":          false,
	} {
		t.Run(subj, func(t *testing.T) {
			run(t, 1, layout{nodes: 5, within: time.Hour}, func(w *world) {
				at := w.office[slices.IndexFunc(w.office, func(m *scenario.Machine) bool { return streamAt(m, ordersStream) == nil })]
				w.Must("publish", publishMQTT(at, subj, &job{text: "WO-1", expiry: time.Hour}))
				time.Sleep(moment)
				if text := messages(w.failing(at, health.MQTTLost)); strings.Contains(text, "Correct the MQTT topic") != fails {
					t.Errorf("the check says %q", text)
				}
			})
		})
	}
}
