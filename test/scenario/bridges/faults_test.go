package bridges

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// Each fault strikes while both directions have a backlog, and messages in flight.
func TestAtLeastOnceAndInOrder(t *testing.T) {
	faults := map[string]struct {
		strike  func(*world)
		repeats int
	}{
		"reload":     {func(w *world) { w.Must("reload", w.hub.Reload()) }, 0},
		"restart":    {func(w *world) { w.hub.Stop(); w.hub.Start() }, 0},
		"reset":      {func(w *world) { w.Net.Reset("a", "cloud") }, 20},
		"silence":    {func(w *world) { w.Cut(w.hub, w.cloud); time.Sleep(2 * time.Minute); w.Net.Heal() }, 20},
		"kill":       {func(w *world) { w.hub.Kill(); w.hub.Start() }, 40},
		"power cut":  {func(w *world) { w.hub.PowerCut(); w.hub.Start() }, 40},
		"their kill": {func(w *world) { w.cloud.PowerCut(); time.Sleep(time.Minute); w.cloud.Start() }, 40},
	}
	for name, f := range faults {
		t.Run(name, func(t *testing.T) {
			run(t, 1, ours(bothWays), func(w *world) {
				w.reload(strings.Replace(theirs(""), "1883", "1883, max_ack_pending: 20", 1), w.cloud)
				w.subscribe(w.hub, "+/cmd/#")
				w.subscribe(w.cloud, "+/data/#")
				w.drained(w.hub)
				w.Cut(w.hub, w.cloud)
				w.publish(w.hub, "york/data/sale", 1, 200)
				w.publish(w.cloud, "york/cmd/open", 1, 200)
				w.Net.Heal()
				for began := time.Now(); w.bridge(w.hub).Sent < 50 && time.Since(began) < scenario.Patience; {
					time.Sleep(5 * time.Millisecond)
				}
				if b := w.bridge(w.hub); b.Sent < 50 || b.Waiting == 0 {
					w.T.Fatalf("the fault would miss the traffic: %+v", b)
				}
				f.strike(w)
				w.drained(w.hub)
				w.expectAtLeastOnce(w.cloud, 200, f.repeats)
				w.expect(w.hub, numbers(1, 200)...)
				w.well(w.hub)
			})
		})
	}
}

func (w *world) dialler() (found *scenario.Machine) {
	w.T.Helper()
	w.Await("one node that dials", func() error {
		dialling := slices.DeleteFunc(slices.Clone(w.hubs), func(m *scenario.Machine) bool { return m.Node() == nil || w.bridge(m).Standby })
		if len(dialling) != 1 {
			return fmt.Errorf("%d nodes do", len(dialling))
		}
		found = dialling[0]
		return nil
	})
	return found
}

func (w *world) besides(m *scenario.Machine) []*scenario.Machine {
	return slices.DeleteFunc(slices.Clone(w.hubs), func(other *scenario.Machine) bool { return other == m })
}

func TestClusterTakesOver(t *testing.T) {
	faults := map[string]func(*world, *scenario.Machine){
		"kill":      func(_ *world, m *scenario.Machine) { m.Kill() },
		"stop":      func(_ *world, m *scenario.Machine) { m.Stop() },
		"partition": func(w *world, m *scenario.Machine) { w.Cut(m, w.besides(m)...) },
	}
	for name, strike := range faults {
		t.Run(name, func(t *testing.T) {
			run(t, 3, ours(bothWays), func(w *world) {
				w.drained(w.hub)
				time.Sleep(time.Minute) // the queue grows to three replicas
				w.subscribe(w.hub, "+/cmd/#")
				w.subscribe(w.cloud, "+/data/#")
				first := w.dialler()
				other := w.besides(first)[0]
				if b := w.bridge(other); b.Node != first.Name || !b.Connected {
					w.T.Fatalf("%s dials, and %s shows %+v", first.Name, other.Name, b)
				}
				w.Net.Slow(first.Name, "cloud", time.Second)
				w.publish(other, "york/data/sale", 1, 100)
				w.publish(w.cloud, "york/cmd/open", 1, 10)
				strike(w, first)
				w.publish(w.cloud, "york/cmd/open", 11, 20)
				time.Sleep(time.Minute)
				w.publish(other, "york/data/sale", 101, 120)
				time.Sleep(time.Minute)
				w.drained(other)
				w.expectAtLeastOnce(w.cloud, 120, 40)
				w.expect(other, numbers(1, 20)...)
				w.well(w.besides(first)...)
			})
		})
	}
}

func TestEveryNodeAlarms(t *testing.T) {
	run(t, 3, ours(bothWays), func(w *world) {
		w.drained(w.hub)
		time.Sleep(time.Minute)
		w.cloud.Kill()
		time.Sleep(afterAlarm)
		for _, m := range w.hubs {
			w.shows(m, health.BridgeFailing, "no connection")
		}
		w.publish(w.hub, "york/data/sale", 1, 3)

		// A file without the bridge must not cost the backlog while other nodes have it.
		leader := w.dialler()
		w.reload(ours(), leader)
		w.cloud.Start()
		time.Sleep(afterAlarm)
		w.shows(w.besides(leader)[0], health.BridgeFailing, "does not run the bridge")
		if s := w.session(w.hub, "$bridge/main"); s.Queued+s.InFlight != 3 {
			w.T.Fatalf("the session is %+v", s)
		}
		w.reload(ours(), w.besides(leader)...)
		time.Sleep(time.Minute)
		if here, there := w.sessions(w.hub), w.sessions(w.cloud); len(here)+len(there) > 0 {
			w.T.Fatalf("the sessions %+v and %+v remain", here, there)
		}
	})
}

func TestAlarmNamesTheReason(t *testing.T) {
	causes := map[string]func(*world){
		"refused":             func(w *world) { w.cloud.Stop() },
		"timeout|deadline":    func(w *world) { w.Cut(w.hub, w.cloud) },
		"refuses the login":   func(w *world) { w.reload(strings.Replace(theirs(""), password, "new", 1), w.cloud) },
		"does not speak MQTT": func(w *world) { w.reload(ours(strings.Replace(bothWays, "cloud", "cloud:4222", 1)), w.hub) },
		"TLS handshake": func(w *world) {
			w.reload(ours(strings.Replace(bothWays, "mqtt://cloud", "mqtts://cloud:4222", 1)), w.hub)
		},
	}
	for reasons, cause := range causes {
		t.Run(reasons, func(t *testing.T) {
			run(t, 1, ours(bothWays), func(w *world) {
				w.subscribe(w.cloud, "+/data/#")
				time.Sleep(2 * time.Minute)
				cause(w)
				w.publish(w.hub, "york/data/sale", 1, 30)
				time.Sleep(4 * time.Minute)
				w.well(w.hub)
				w.Must("reload", w.hub.Reload()) // it must not restart the five minutes
				time.Sleep(2*time.Minute + time.Second)
				text := w.shows(w.hub, health.BridgeFailing, "no connection").Text
				named := slices.ContainsFunc(strings.Split(reasons, "|"), func(r string) bool { return strings.Contains(text, r) })
				if b := w.bridge(w.hub); !named || b.Connected || b.Waiting != 30 {
					w.T.Fatalf("the alarm is %q, and the bridge %+v", text, b)
				}
				w.Net.Heal()
				w.cloud.Start()
				w.reload(theirs(""), w.cloud)
				w.reload(ours(bothWays), w.hub)
				w.drained(w.hub)
				w.well(w.hub)
				w.expectAtLeastOnce(w.cloud, 30, 20)
			})
		})
	}
}

func TestMessageExceedsTheAnnouncedSize(t *testing.T) {
	remedies := map[string]string{
		"size":       ours(bothWays + ", max_packet_size: 2KB"),
		"filter":     ours(strings.Replace(bothWays, "+/data/#", "+/data/sale", 1)),
		"permission": strings.Replace(ours(bothWays), "*.data.secret", "*.data.photo", 1),
	}
	for name, remedy := range remedies {
		t.Run(name, func(t *testing.T) {
			run(t, 1, ours(bothWays), func(w *world) {
				w.reload(theirs("")+"max_payload: 2KB", w.cloud)
				w.subscribe(w.cloud, "+/data/#")
				w.drained(w.hub)
				w.publish(w.hub, "york/data/sale", 1, 5)
				w.send(w.hub, mqtttest.Message{Topic: "york/data/photo", Payload: strings.Repeat("x", 9000)})
				w.publish(w.hub, "york/data/sale", 6, 50)
				w.expect(w.cloud, numbers(1, 50)...)
				w.shows(w.hub, health.BridgeFailing, `9000 bytes on "york/data/photo"`)
				w.reload(remedy, w.hub)
				w.drained(w.hub)
				w.expect(w.cloud)
				time.Sleep(time.Minute)
				list := w.alarms(w.hub)
				if list.Has(health.BridgeFailing) || list.Has(health.MQTTLost) == (name == "filter") || list.Has(health.BridgeDropped) != (name == "filter") {
					w.T.Fatalf("the alarms are %+v", list)
				}
				want := map[bool]int{true: 3, false: 4}[name == "filter"] // `out`, and the records of `in`, the client ID and an old filter's audience
				if s := w.session(w.hub, "$bridge/main"); s.Subscriptions != want {
					w.T.Fatalf("the session is %+v", s)
				}
			})
		})
	}
}

func TestBrokerIgnoresOneMessage(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		var ignores atomic.Bool
		var ignored atomic.Int32
		ignores.Store(true)
		w.fake(func(p *packet.Packet) []byte {
			if p.Type == packet.Publish && string(p.Payload) == "2" && ignores.Load() {
				ignored.Add(1)
				return []byte{}
			}
			return nil
		})
		w.reload(ours(`url: "mqtt://fake", as: onward, out: "+/data/#"`), w.hub)
		for n := 1; n < 8; n++ { // the later messages pass, which must not hide it
			w.publish(w.hub, "york/data/sale", n, n)
			time.Sleep(time.Minute)
		}
		w.shows(w.hub, health.BridgeFailing, "keeps 1 message that the broker refuses")
		if ignored.Load() < 2 {
			w.T.Fatal("the bridge has not repeated the message")
		}
		ignores.Store(false)
		time.Sleep(afterAlarm)
		w.drained(w.hub)
		w.well(w.hub)
	})
}

func TestWindowAndLimitsOfClouds(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		var unacknowledged, subscribed atomic.Int32
		w.fake(func(p *packet.Packet) []byte {
			switch p.Type {
			case packet.Connect:
				if c := p.Connect; c.CleanStart || c.KeepAlive != 60 || string(c.ClientID) != "fixed" {
					w.T.Errorf("CONNECT is %+v", c)
				}
			case packet.Subscribe:
				n := len(usualAnswer(packet.V311, p)) - 4
				if subscribed.Add(int32(n)); n > 8 {
					w.T.Errorf("a SUBSCRIBE has %d filters", n)
				}
			case packet.Publish:
				unacknowledged.Add(1)
				return []byte{}
			}
			return nil
		})
		in := `"a/cmd/` + strings.Join(numbers(1, 11), `", "a/cmd/`) + `"`
		w.reload(ours(`url: "mqtt://fake", client_id: fixed, window: 3, as: onward, out: "+/data/#", in: [`+in+`]`), w.hub)
		w.publish(w.hub, "york/data/sale", 1, 10)
		time.Sleep(5 * time.Second)
		if unacknowledged.Load() != 3 || subscribed.Load() != 11 {
			w.T.Fatalf("the broker has %d messages and %d subscriptions", unacknowledged.Load(), subscribed.Load())
		}
	})
}

func TestSubscriptionNotGranted(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		w.reload(theirs(`permissions { subscribe: "none" }`), w.cloud)
		w.subscribe(w.hub, "+/cmd/#")
		w.subscribe(w.cloud, "+/data/#")
		w.reload(ours(bothWays), w.hub)
		w.publish(w.hub, "york/data/sale", 1, 1)
		w.expect(w.cloud, "1") // the other direction works
		w.shows(w.hub, health.BridgeFailing, `the broker refuses the subscription to "+/cmd/#"`)
		w.reload(theirs(""), w.cloud)
		time.Sleep(afterAlarm)
		w.well(w.hub)
		w.publish(w.cloud, "york/cmd/open", 1, 1)
		w.expect(w.hub, "1")

		w.reload(ours(login+`as: onward, out: "hr/#"`), w.hub)
		w.drained(w.hub)
		w.shows(w.hub, health.BridgeFailing, `this server refuses the subscription to "hr/#"`)

		w.fake(func(p *packet.Packet) []byte {
			if p.Type == packet.Subscribe {
				return packet.AppendSuback(nil, packet.V311, p.ID, []packet.Reason{0}, nil)
			}
			return nil
		})
		w.reload(ours(`url: "mqtt://fake", as: onward, in: "+/cmd/#"`), w.hub)
		w.drained(w.hub)
		w.shows(w.hub, health.BridgeFailing, "grants only QoS 0")
	})
}

func TestBrokerLosesTheSession(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.subscribe(w.hub, "+/cmd/#")
		w.drained(w.hub)
		id := w.bridge(w.hub).ClientID
		w.hub.Stop()
		w.dial(w.cloud, mqtttest.Connect{ClientID: id, Username: "petiole", Password: password}).Disconnect()
		w.hub.Start()
		w.drained(w.hub)
		w.shows(w.hub, health.BridgeSessionLost, "+/cmd/#")
		w.publish(w.cloud, "york/cmd/open", 1, 1)
		w.expect(w.hub, "1")
	})
}

func TestTwoServersWithOneClientID(t *testing.T) {
	same := ours(bothWays + ", client_id: same")
	run(t, 1, same, func(w *world) {
		twin := w.Hubs(same, "twin")[0]
		time.Sleep(afterAlarm)
		for range 10 { // whichever has the connection at the moment
			w.shows(w.hub, health.BridgeFailing, "another client has its `client_id`")
			w.shows(twin, health.BridgeFailing, "another client has its `client_id`")
			time.Sleep(7 * time.Second)
		}
		twin.Stop()
		time.Sleep(2 * time.Minute)
		w.well(w.hub)
	})
}

func TestDefaultClientIDBelongsToTheStore(t *testing.T) {
	run(t, 3, ours(bothWays), func(w *world) {
		twin := w.Hubs(ours(bothWays), "twin")[0]
		w.drained(w.hub)
		time.Sleep(afterAlarm)
		w.well(w.hub, twin)
		first := w.dialler()
		id := w.bridge(first).ClientID
		first.Kill()
		time.Sleep(time.Minute)
		for _, m := range w.besides(first) {
			if b := w.bridge(m); b.ClientID != id || !b.Connected || id == w.bridge(twin).ClientID {
				t.Errorf("%s has %+v, want the ID %s; the twin has %s", m.Name, b, id, w.bridge(twin).ClientID)
			}
		}
	})
}

func TestNodeWithoutTheBridgeFailsTheCheck(t *testing.T) {
	for name, settings := range map[string]string{
		"no mqtt":       ours()[strings.Index(ours(), "no_auth_user"):],
		"no bridge":     ours(),
		"other filters": ours(strings.Replace(bothWays, "+/data/#", "+/data/sale", 1)),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, ours(bothWays), func(w *world) {
				w.drained(w.hub)
				time.Sleep(time.Minute)
				odd := w.besides(w.dialler())[0]
				restart := func(settings string) {
					odd.Stop()
					odd.Configure(settings, "")
					odd.Start()
					time.Sleep(10 * time.Second)
				}
				restart(settings)
				for _, m := range w.besides(odd) {
					w.shows(m, health.BridgeFailing, "at node "+odd.Name)
				}
				restart(ours(bothWays))
				w.well(w.hubs...)
			})
		})
	}
}
