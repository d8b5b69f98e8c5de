package bridges

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simnet"
)

const fromFake = toFake + `, in: "+/cmd/#"`

func command(id uint16, payload string) mqtttest.Message {
	return mqtttest.Message{Topic: "york/cmd/open", Payload: payload, QoS: 1, ID: id}
}

func dup(m mqtttest.Message) mqtttest.Message {
	m.Dup = true
	return m
}

// Each connection gets its messages right after the login. The broker answers no ping of the first, which then ends.
func TestCommandsRunOnce(t *testing.T) {
	a, b := command(1, "a"), command(2, "b")
	retained, exact, stray := command(1, "retained"), command(3, "exact"), command(4, "stray")
	retained.Retain, exact.QoS, stray.Topic = true, 2, "other"
	as := func(id uint16, m mqtttest.Message) mqtttest.Message {
		m.ID = id
		return m
	}
	named := func(id string, m mqtttest.Message) mqtttest.Message {
		m.Properties = mqtttest.User("Nats-Msg-Id", id)
		return m
	}
	for name, c := range map[string]struct {
		first, second []mqtttest.Message
		want          []string
		drops         string
		version       packet.Version // 0: MQTT 5
	}{
		"repeats":                 {first: []mqtttest.Message{a, b}, second: []mqtttest.Message{dup(a), dup(b)}, want: []string{"a", "b"}},
		"an equal new one":        {first: []mqtttest.Message{a}, second: []mqtttest.Message{a}, want: []string{"a", "a"}},
		"a lost first sending":    {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(b)}, want: []string{"a", "b"}},
		"another under the ID":    {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(command(1, "c"))}, want: []string{"a", "c"}},
		"QoS 2":                   {first: []mqtttest.Message{exact}, second: []mqtttest.Message{dup(exact)}, want: []string{"exact"}},
		"queued with RETAIN":      {second: []mqtttest.Message{retained}, want: []string{"retained"}},
		"perhaps an old retained": {second: []mqtttest.Message{dup(retained)}, drops: "may be an old retained message", version: packet.V311},
		"which MQTT 5 rules out":  {first: []mqtttest.Message{b}, second: []mqtttest.Message{dup(retained)}, want: []string{"b", "retained"}},
		"renumbered":              {first: []mqtttest.Message{a, b}, second: []mqtttest.Message{dup(as(2, a)), dup(as(3, b)), dup(as(1, stray))}, want: []string{"a", "b"}, drops: "no filter"},
		"each excuses one":        {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(as(2, a)), dup(as(3, a))}, want: []string{"a", "a"}},
		"behind one with its ID":  {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(as(1, b)), dup(as(2, a))}, want: []string{"a", "b"}},
		"with an ID, without DUP": {first: []mqtttest.Message{named("1", a), as(2, named("1", a))}, second: []mqtttest.Message{as(3, named("1", a))}, want: []string{"a"}},
		"another ID or payload":   {first: []mqtttest.Message{named("1", a)}, second: []mqtttest.Message{dup(named("2", a)), named("1", b)}, want: []string{"a", "a", "b"}},
		"or behind a backlog":     {first: []mqtttest.Message{b}, second: []mqtttest.Message{retained}, want: []string{"b"}, drops: "may be an old retained message", version: packet.V311},
		"outside the filters":     {second: []mqtttest.Message{stray, b}, want: []string{"b"}, drops: "no filter of `in` matches"},
	} {
		for fault, strike := range map[string]func(*world){
			"reset":     func(w *world) { w.Net.Reset("a", "fake") },
			"power cut": func(w *world) { w.hub.PowerCut(); w.hub.Start() },
		} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				run(t, 1, ours(), func(w *world) {
					w.subscribe(w.hub, "+/cmd/#")
					w.fakeLogins(cmp.Or(c.version, packet.V5), c.first, c.second)
					w.reload(ours(fromFake), w.hub)
					time.Sleep(5 * time.Second)
					strike(w)
					time.Sleep(5 * time.Second)
					w.expect(w.hub, c.want...)
					if c.drops == "" {
						w.well(w.hub)
					} else {
						w.shows(w.hub, health.BridgeDropped, c.drops)
					}
				})
			})
		}
	}
}

// fakeLogins runs a broker that sends one list of messages after each login, and answers no ping of the first.
func (w *world) fakeLogins(v packet.Version, queues ...[]mqtttest.Message) {
	var mu sync.Mutex
	logins := 0
	w.fakeOf(v, func(p *packet.Packet) []byte {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case p.Type == packet.Pingreq && logins == 1:
			return []byte{}
		case p.Type != packet.Connect || logins == len(queues):
			return nil
		}
		reply := usualAnswer(v, p)
		for _, m := range queues[logins] {
			reply = append(reply, m.Encode(v)...)
		}
		logins++
		return reply
	})
}

// The broker has read the first acknowledgement, which the bridge cannot know. Much later an equal command gets that
// identifier, and the line loses its first sending.
func TestUnprovedIdentifierIsReleased(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		w.subscribe(w.hub, "+/cmd/#")
		open := command(1, "open")
		w.fakeLogins(packet.V5, []mqtttest.Message{open}, nil, []mqtttest.Message{dup(open)})
		w.reload(ours(fromFake), w.hub)
		for _, pause := range []time.Duration{5 * time.Second, 2 * time.Minute} {
			time.Sleep(pause)
			w.Net.Reset("a", "fake")
		}
		w.expect(w.hub, "open", "open")
	})
}

func TestBurstOfCommands(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.subscribe(w.hub, "+/cmd/#")
		w.drained(w.hub)
		w.hub.Stop()
		w.publish(w.cloud, "york/cmd/open", 1, 3000)
		w.hub.Start()
		w.expect(w.hub, numbers(1, 3000)...)
		w.well(w.hub)
	})
}

func TestCommandKeepsItsExpiry(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		w.subscribe(w.hub, "+/cmd/#")
		brief := command(1, "brief")
		brief.Properties = mqtttest.Int(packet.MessageExpiry, 5)
		w.fakeLogins(packet.V5, []mqtttest.Message{brief, command(2, "lasting")})
		w.reload(ours(fromFake), w.hub)
		time.Sleep(20 * time.Second)
		w.expect(w.hub, "lasting")
	})
}

func TestRefusedFilterStopsNoSale(t *testing.T) {
	c := &cloud{version: packet.V5}
	run(t, 1, ours(), func(w *world) {
		w.fakeOf(c.version, func(p *packet.Packet) []byte {
			if p.Type == packet.Subscribe && slices.Contains(p.Payload, '+') {
				return hangUp
			}
			return c.answer(p)
		})
		w.reload(ours(fromFake), w.hub)
		w.publish(w.hub, "york/data/sale", 1, 10)
		w.has(c, 10*time.Second, 1, 10)
		w.shows(w.hub, health.BridgeFailing, `the broker refuses the subscription to "+/cmd/#"`)
	})
}

// The broker keeps the flag in its queue, and has a window of 20.
func TestRetainedCommandArrivesBehindAQueue(t *testing.T) {
	for _, v := range []packet.Version{packet.V5, packet.V311} {
		run(t, 1, ours(), func(w *world) {
			w.subscribe(w.hub, "+/cmd/#")
			var mu sync.Mutex
			var queue []string
			next := func(n int) (reply []byte) {
				for ; n > 0 && len(queue) > 0; n, queue = n-1, queue[1:] {
					m := command(uint16(len(queue)), queue[0])
					m.Retain = len(queue) == 1
					reply = append(reply, m.Encode(v)...)
				}
				return reply
			}
			w.fakeOf(v, func(p *packet.Packet) []byte {
				mu.Lock()
				defer mu.Unlock()
				switch p.Type {
				case packet.Connect:
					return append(usualAnswer(v, p), next(20)...)
				case packet.Puback:
					return next(1)
				}
				return nil
			})
			w.reload(ours(fromFake), w.hub)
			w.drained(w.hub)
			mu.Lock()
			queue = numbers(1, 151)
			mu.Unlock()
			w.Net.Reset("a", "fake")
			w.expect(w.hub, numbers(1, 151)...)
			w.well(w.hub)
		})
	}
}

// It takes longer than any timeout, and than the other broker's keep-alive.
func TestLongCommandCrossesASlowLine(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.subscribe(w.hub, "+/cmd/#")
		w.subscribe(w.cloud, "+/data/#")
		w.drained(w.hub)
		w.hub.Stop()
		recipe := strings.Repeat("x", 250_000)
		w.send(w.cloud, mqtttest.Message{Topic: "york/cmd/recipe", Payload: recipe}, mqtttest.Message{Topic: "york/cmd/job", Payload: "open"})
		w.Net.SetLine("a", "cloud", simnet.Line{Rate: 2000})
		w.hub.Start()
		w.publish(w.hub, "york/data/sale", 1, 5)
		time.Sleep(3 * time.Minute)
		w.expect(w.hub, recipe, "open")
		w.expect(w.cloud, numbers(1, 5)...)
	})
}
