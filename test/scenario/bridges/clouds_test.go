package bridges

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

const toFake = `url: "mqtt://fake", as: onward, out: "+/data/#"`

// cloud is a fake broker with the limits that a cloud publishes. Neither cloud was tried.
type cloud struct {
	version         packet.Version
	msgs, bytes     int  // a second; 0: unlimited
	closesAboveRate bool // otherwise MQTT 5 names the quota, and 3.1.1 stays silent
	size, depth     int  // it closes above them
	announces       bool // its CONNACK has the size
	// judge, unless nil, refuses further messages with a code.
	judge func(*packet.Packet) packet.Reason

	mu                  sync.Mutex
	second              int64
	usedMsgs, usedBytes int
	logins              int
	got                 []packet.Packet
}

var clouds = map[string]func() *cloud{
	"AWS": func() *cloud {
		return &cloud{version: packet.V5, msgs: 100, bytes: 512 << 10, size: 128 << 10, depth: 8}
	},
	"AWS 3.1.1": func() *cloud {
		return &cloud{version: packet.V311, msgs: 100, bytes: 512 << 10, size: 128 << 10, depth: 8}
	},
	"Azure": func() *cloud {
		return &cloud{version: packet.V5, msgs: 100, bytes: 1 << 20, closesAboveRate: true, size: 512 << 10, depth: 8, announces: true}
	},
	"Azure 3.1.1": func() *cloud {
		return &cloud{version: packet.V311, msgs: 100, bytes: 1 << 20, closesAboveRate: true, size: 512 << 10, depth: 8}
	},
}

func (c *cloud) answer(p *packet.Packet) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch p.Type {
	case packet.Connect:
		c.logins++
		if c.announces {
			return packet.AppendConnack(nil, c.version, true, packet.Success, mqtttest.Int(packet.MaximumPacketSize, uint32(c.size)))
		}
	case packet.Publish:
		return c.publish(p)
	}
	return nil
}

func (c *cloud) publish(p *packet.Packet) []byte {
	if now := time.Now().Unix(); now != c.second {
		c.second, c.usedMsgs, c.usedBytes = now, 0, 0
	}
	c.usedMsgs, c.usedBytes = c.usedMsgs+1, c.usedBytes+len(p.Payload)
	var code packet.Reason
	if c.judge != nil {
		code = c.judge(p)
	}
	closeWith := func(code packet.Reason) []byte {
		return append(packet.AppendDisconnect(nil, c.version, code, nil), hangUp...)
	}
	switch aboveRate := c.msgs > 0 && (c.usedMsgs > c.msgs || c.usedBytes > c.bytes); {
	case c.size > 0 && (len(p.Payload) > c.size || strings.Count(string(p.Topic), "/") >= c.depth):
		return closeWith(packet.ProtocolError)
	case aboveRate && c.closesAboveRate:
		return closeWith(packet.QuotaExceeded)
	case aboveRate && c.version == packet.V311:
		return []byte{}
	case aboveRate:
		code = packet.QuotaExceeded
	case code.Failed() && c.version == packet.V311:
		return hangUp
	case !code.Failed():
		c.got = append(c.got, packet.Packet{Topic: slices.Clone(p.Topic), Payload: slices.Clone(p.Payload), Properties: slices.Clone(p.Properties), Retain: p.Retain})
	}
	return packet.AppendAck(nil, c.version, packet.Puback, p.ID, code, nil)
}

func (c *cloud) setJudge(judge func(*packet.Packet) packet.Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.judge = judge
}

// payloads returns those that the cloud has taken, in the order of their first arrival.
func (c *cloud) payloads() (list []string, repeats int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen := map[string]bool{}
	for _, p := range c.got {
		if text := strings.TrimSpace(string(p.Payload)); !seen[text] {
			seen[text], list = true, append(list, text)
		}
	}
	return list, len(c.got) - len(list)
}

// has checks that the cloud has got these numbers after a time, in any order.
func (w *world) has(c *cloud, after time.Duration, first, last int) {
	w.T.Helper()
	time.Sleep(after)
	got, _ := c.payloads()
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(numbers(first, last)))) {
		w.T.Fatalf("the cloud has %d messages, want %d to %d; the bridge is %+v", len(got), first, last, w.bridge(w.hub))
	}
}

// withBacklog lets fill publish while the cloud is away, and then starts that.
func withBacklog(t *testing.T, c *cloud, fill, script func(*world)) {
	run(t, 1, ours(toFake), func(w *world) {
		fill(w)
		w.fakeOf(c.version, c.answer)
		w.Must("reload", w.hub.Reload())
		script(w)
	})
}

func eachCloud(t *testing.T, test func(*testing.T, *cloud)) {
	for name, build := range clouds {
		t.Run(name, func(t *testing.T) { test(t, build()) })
	}
}

func TestBacklogMeetsAQuota(t *testing.T) {
	for name, backlog := range map[string]struct {
		msgs, size int
		within     time.Duration // the quota allows it in half that time
	}{
		"messages": {3000, 0, 70 * time.Second},
		"bytes":    {300, 50_000, 75 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			eachCloud(t, func(t *testing.T, c *cloud) {
				withBacklog(t, c, func(w *world) {
					var list []mqtttest.Message
					for _, n := range numbers(1, backlog.msgs) {
						list = append(list, mqtttest.Message{Topic: "york/data/sale", Payload: n + strings.Repeat(" ", backlog.size)})
					}
					w.send(w.hub, list...)
				}, func(w *world) {
					w.has(c, backlog.within, 1, backlog.msgs)
					if _, repeats := c.payloads(); repeats > 20 {
						t.Errorf("%d messages have come twice", repeats)
					}
					time.Sleep(afterAlarm)
					w.well(w.hub)
				})
			})
		})
	}
}

func TestGrowingBacklogFailsTheCheck(t *testing.T) {
	c := &cloud{version: packet.V5, msgs: 2, bytes: 1 << 20}
	withBacklog(t, c, func(w *world) { w.publish(w.hub, "york/data/sale", 1, 1000) }, func(w *world) {
		time.Sleep(4 * time.Minute)
		w.well(w.hub)
		time.Sleep(70 * time.Second)
		w.shows(w.hub, health.BridgeFailing, "has not caught up")
		w.has(c, 10*time.Minute, 1, 1000)
		w.well(w.hub)
	})
}

func TestRefusedMessageHoldsUpNoOther(t *testing.T) {
	poison := func(code packet.Reason) func(*packet.Packet) packet.Reason {
		return func(p *packet.Packet) packet.Reason {
			if string(p.Payload) == "0" {
				return code
			}
			return packet.Success
		}
	}
	for name, odd := range map[string]struct {
		topic   string
		padding int
		judge   func(*packet.Packet) packet.Reason
	}{
		"size":      {padding: 600_000},
		"depth":     {topic: "york/data" + strings.Repeat("/a", 20)},
		"content":   {judge: poison(packet.PayloadFormatInvalid)},
		"own quota": {judge: poison(packet.QuotaExceeded)},
	} {
		t.Run(name, func(t *testing.T) {
			eachCloud(t, func(t *testing.T, c *cloud) {
				c.judge = odd.judge
				withBacklog(t, c, func(w *world) {
					w.publish(w.hub, "york/data/sale", 1, 5)
					w.send(w.hub, mqtttest.Message{Topic: cmp.Or(odd.topic, "york/data/sale"), Payload: "0" + strings.Repeat(" ", odd.padding)})
					w.publish(w.hub, "york/data/sale", 6, 300)
				}, func(w *world) {
					w.has(c, time.Minute, 1, 300)
					for n := 301; n < 500; n++ { // the alarm must not waver while the bridge tries again
						w.shows(w.hub, health.BridgeFailing, "keeps 1 message that the broker refuses")
						w.publish(w.hub, "york/data/sale", n, n)
						time.Sleep(3 * time.Second)
					}
					w.has(c, 10*time.Second, 1, 499)
				})
			})
		})
	}
}

func TestForbiddenTopicsLoseNothing(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		c.judge = func(*packet.Packet) packet.Reason { return packet.NotAuthorized }
		withBacklog(t, c, func(w *world) { w.publish(w.hub, "york/data/sale", 1, 500) }, func(w *world) {
			time.Sleep(10 * time.Second)
			w.shows(w.hub, health.BridgeFailing, "that the broker refuses")
			w.hub.Kill()
			w.hub.Start()
			time.Sleep(20 * time.Minute)
			c.setJudge(nil)
			w.has(c, afterAlarm, 1, 500)
			time.Sleep(time.Minute)
			w.well(w.hub)
		})
	})
}

func TestOvertakenValueIsNotRetained(t *testing.T) {
	restart := func(end func(*scenario.Machine)) func(*scenario.Machine) {
		return func(m *scenario.Machine) {
			end(m)
			m.Start()
		}
	}
	for name, event := range map[string]struct {
		nodes   int
		befalls func(dialler *scenario.Machine)
	}{
		"nothing":    {1, func(*scenario.Machine) {}},
		"restart":    {1, restart((*scenario.Machine).Stop)},
		"power cut":  {1, restart((*scenario.Machine).PowerCut)},
		"new leader": {3, (*scenario.Machine).Kill},
	} {
		t.Run(name, func(t *testing.T) {
			c := &cloud{version: packet.V5}
			c.judge = func(p *packet.Packet) packet.Reason {
				if strings.HasPrefix(string(p.Payload), "o") {
					return packet.NotAuthorized
				}
				return packet.Success
			}
			run(t, event.nodes, ours(toFake), func(w *world) {
				w.fakeOf(c.version, c.answer)
				w.drained(w.hub)
				for _, m := range [][2]string{{"state", "old"}, {"door", "only"}, {"lamp", "on"}, {"state", "new"}, {"lamp", ""}} {
					w.send(w.hub, mqtttest.Message{Topic: "york/data/" + m[0], Payload: m[1], Retain: true})
				}
				time.Sleep(time.Minute)
				event.befalls(w.dialler())
				c.setJudge(nil)
				time.Sleep(afterAlarm)
				c.mu.Lock()
				defer c.mu.Unlock()
				var got []string
				for _, p := range c.got {
					got = append(got, fmt.Sprintf("%s:%t", p.Payload, p.Retain))
				}
				slices.Sort(got) // refused messages keep no order
				if strings.Join(got, " ") != ":true new:true old:false on:false only:true" {
					t.Errorf("the cloud has got %s", got)
				}
			})
		})
	}
}

func TestSalesWaitForASilentBrokerWithTheirIDs(t *testing.T) {
	settings := strings.Replace(ours(toFake), "1883,", "1883, max_queued: 50,", 1) + `deliver: [{ stream: SALES, subjects: "*.data.>" }]`
	run(t, 1, settings, func(w *world) {
		c := &cloud{version: packet.V5}
		w.fakeOf(c.version, c.answer)
		export := plan.Export{Subjects: []string{"data.>"}, To: "SALES", Prefix: "york"}
		js, err := w.Connect(w.joinEdge("", plan.Plan{Exports: []plan.Export{export}}), nats.NoReconnect()).JetStream()
		w.Must("use JetStream", err)
		w.drained(w.hub)
		w.Net.Cut("a", "fake")
		for _, n := range numbers(1, 400) {
			_, err := js.PublishMsg(&nats.Msg{Subject: "data.sale", Data: []byte(n), Header: nats.Header{nats.MsgIdHdr: {"till-" + n}, "Cashier": {"7"}}})
			w.Must("sell", err)
		}
		time.Sleep(afterAlarm)
		w.Net.Heal()
		w.has(c, 2*time.Minute, 1, 400)
		w.well(w.hub)
		c.mu.Lock()
		defer c.mu.Unlock()
		props := map[string]string{}
		for p := range c.got[0].Properties.All() {
			props[string(p.Name)] = string(p.Value)
		}
		if len(props) != 5 || props[nats.MsgIdHdr] != "till-1" || props["Petiole-Edge"] != "york" || props["Petiole-Sequence"] != "1" {
			t.Errorf("the first sale has the properties %v", props)
		}
	})
}

func TestLargeMessageCrossesASlowLine(t *testing.T) {
	c := &cloud{version: packet.V5}
	withBacklog(t, c, func(w *world) {
		w.Net.SetLine("a", "fake", simnet.Line{Rate: 2000})
		w.publish(w.hub, "york/data/sale", 1, 1)
		w.send(w.hub, mqtttest.Message{Topic: "york/data/photo", Payload: "2" + strings.Repeat(" ", 500_000)})
		w.publish(w.hub, "york/data/sale", 3, 3)
	}, func(w *world) {
		w.has(c, 5*time.Minute, 1, 3)
		w.drained(w.hub)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.logins != 1 {
			t.Errorf("the bridge has logged in %d times", c.logins)
		}
	})
}

func TestBalancerForcesNoOlderVersion(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		ln, err := w.Net.Host("fake").Listen("0.0.0.0:1883")
		w.Must("listen", err)
		defer ln.Close()
		go func() {
			for n, version := 1, packet.V311; ; n++ { // the third login is of that version
				conn, err := ln.Accept()
				switch {
				case err != nil:
					return
				case n <= 2: // its broker is starting
					conn.Close()
				default:
					go serveFake(conn, version, func(*packet.Packet) []byte { return nil })
					version = packet.V5
				}
			}
		}()
		w.reload(ours(toFake), w.hub)
		w.drained(w.hub)
		if got := w.bridge(w.hub).Version; got != "5" {
			t.Errorf("the bridge speaks MQTT %s", got)
		}
	})
}

func TestWindowFollowsTheBroker(t *testing.T) {
	for announced, want := range map[uint32]int32{0: 20, 5: 5, 100: 100} {
		run(t, 1, ours(toFake), func(w *world) {
			w.publish(w.hub, "york/data/sale", 1, 200)
			var unacknowledged atomic.Int32
			w.fakeOf(packet.V5, func(p *packet.Packet) []byte {
				switch {
				case p.Type == packet.Connect && announced > 0:
					return packet.AppendConnack(nil, packet.V5, true, packet.Success, mqtttest.Int(packet.ReceiveMaximum, announced))
				case p.Type == packet.Publish:
					unacknowledged.Add(1)
					return []byte{}
				}
				return nil
			})
			w.Must("reload", w.hub.Reload())
			time.Sleep(5 * time.Second)
			if got := unacknowledged.Load(); got != want {
				t.Errorf("a broker that announces %d has %d messages, want %d", announced, got, want)
			}
		})
	}
}
