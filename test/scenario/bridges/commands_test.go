package bridges

import (
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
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
	for name, c := range map[string]struct {
		first, second []mqtttest.Message
		want          []string
		drops         string
	}{
		"repeats":                 {first: []mqtttest.Message{a, b}, second: []mqtttest.Message{dup(a), dup(b)}, want: []string{"a", "b"}},
		"an equal new one":        {first: []mqtttest.Message{a}, second: []mqtttest.Message{a}, want: []string{"a", "a"}},
		"a lost first sending":    {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(b)}, want: []string{"a", "b"}},
		"another under the ID":    {first: []mqtttest.Message{a}, second: []mqtttest.Message{dup(command(1, "c"))}, want: []string{"a", "c"}},
		"QoS 2":                   {first: []mqtttest.Message{exact}, second: []mqtttest.Message{dup(exact)}, want: []string{"exact"}},
		"queued with RETAIN":      {second: []mqtttest.Message{retained}, want: []string{"retained"}},
		"perhaps an old retained": {second: []mqtttest.Message{dup(retained)}, drops: "may be an old retained message"},
		"or behind a backlog":     {first: []mqtttest.Message{b}, second: []mqtttest.Message{retained}, want: []string{"b"}, drops: "may be an old retained message"},
		"outside the filters":     {second: []mqtttest.Message{stray, b}, want: []string{"b"}, drops: "no filter of `in` matches"},
	} {
		for fault, strike := range map[string]func(*world){
			"reset":     func(w *world) { w.Net.Reset("a", "fake") },
			"power cut": func(w *world) { w.hub.PowerCut(); w.hub.Start() },
		} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				run(t, 1, ours(), func(w *world) {
					w.subscribe(w.hub, "+/cmd/#")
					w.fakeLogins(c.first, c.second)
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
func (w *world) fakeLogins(queues ...[]mqtttest.Message) {
	var mu sync.Mutex
	logins := 0
	w.fakeOf(packet.V5, func(p *packet.Packet) []byte {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case p.Type == packet.Pingreq && logins == 1:
			return []byte{}
		case p.Type != packet.Connect || logins == len(queues):
			return nil
		}
		reply := usualAnswer(packet.V5, p)
		for _, m := range queues[logins] {
			reply = append(reply, m.Encode(packet.V5)...)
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
		w.fakeLogins([]mqtttest.Message{open}, nil, []mqtttest.Message{dup(open)})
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
		w.fakeLogins([]mqtttest.Message{brief, command(2, "lasting")})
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
