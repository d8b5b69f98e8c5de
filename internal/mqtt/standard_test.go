package mqtt_test

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// This file runs the rules in standard_*_test.go. Each rule names the normative statements of MQTT
// 3.1.1 and 5 that it checks: "3.1.0-1" stands for [MQTT-3.1.0-1]. In addition, the test client
// checks the form of every packet that the server sends.

// rule is one behaviour that the standard demands of a server.
type rule struct {
	name string
	// v311 and v5 list the statements in each version. The rule runs in a version if it has some.
	v311, v5 string
	check    func(w *world)
}

var rules = slices.Concat(formRules, connectRules, sessionRules, willRules, publishRules, retainRules, subscribeRules)

// statements has the number of normative statements in each section of the two standards.
var statements = map[packet.Version]string{
	packet.V311: `1.5.3:3 2.2.2:2 2.3.1:7 3.1.0:2 3.1.2:24 3.1.3:11 3.1.4:5 3.2.0:1 3.2.2:6 3.3.1:12 3.3.2:3 3.3.4:1
		3.3.5:2 3.6.1:1 3.8.1:1 3.8.3:4 3.8.4:6 3.9.3:2 3.10.1:1 3.10.3:2 3.10.4:6 3.12.4:1 3.14.1:1 3.14.4:3 4.1.0:2
		4.3.1:1 4.3.2:2 4.3.3:2 4.4.0:1 4.5.0:2 4.6.0:6 4.7.1:3 4.7.2:1 4.7.3:4 4.8.0:2 6.0.0:4 7.0.0:2 7.1.1:1 7.1.2:1`,
	packet.V5: `1.5.4:3 1.5.5:1 1.5.7:1 2.1.3:1 2.2.1:6 2.2.2:1 3.1.0:2 3.1.2:30 3.1.3:12 3.1.4:6 3.2.0:2 3.2.2:22
		3.3.1:13 3.3.2:20 3.3.4:10 3.4.2:3 3.5.2:3 3.6.1:1 3.6.2:3 3.7.2:3 3.8.1:1 3.8.3:5 3.8.4:8 3.9.2:2 3.9.3:2
		3.10.1:1 3.10.3:2 3.10.4:6 3.11.2:2 3.11.3:2 3.12.4:1 3.14.0:1 3.14.1:1 3.14.2:4 3.14.4:3 3.15.1:1 3.15.2:3
		4.1.0:2 4.2.0:1 4.3.1:1 4.3.2:5 4.3.3:13 4.4.0:2 4.5.0:2 4.6.0:6 4.7.0:1 4.7.1:2 4.7.2:1 4.7.3:4 4.8.2:6
		4.9.0:3 4.12.0:7 4.12.1:2 4.13.1:1 4.13.2:1 6.0.0:4`,
}

// exceptions lists the statements that have no rule. The name is the reason.
var exceptions = []rule{
	{
		name: "binds only the client",
		v311: "2.3.1-2 2.3.1-3 3.1.2-23 3.14.4-1 3.14.4-2 4.5.0-2 4.6.0-1 4.6.0-2 4.6.0-3 4.6.0-4 6.0.0-3 7.1.2-1",
		v5: `3.1.2-20 3.1.2-21 3.1.2-30 3.2.2-4 3.2.2-5 3.2.2-11 3.2.2-14 3.2.2-18 3.2.2-21 3.3.2-10 3.3.4-7 3.3.4-8
			4.5.0-2 4.6.0-1 4.6.0-2 4.6.0-3 4.6.0-4 4.12.0-3 4.12.1-1 6.0.0-3`,
	},
	{name: "the standard skips the number", v5: "2.2.1-1"},
	{name: "asks only for a stream of bytes, and for no extensions; every rule relies on that", v311: "7.0.0-1 7.0.0-2 7.1.1-1", v5: "4.2.0-1"},
	{name: "binds only a server without wildcards or retained messages", v311: "3.8.3-2", v5: "3.2.2-13"},
	{name: "binds only a server that sends a message once for each matching subscription", v5: "3.3.4-5"},
	{name: "binds only a server with enhanced authentication", v5: "3.15.2-1 3.15.2-2 3.15.2-3 4.12.0-2 4.12.0-4 4.12.0-5 4.12.1-2"},
	{name: "concerns WebSocket; webSocketRules in test/interop/mqttclients names it", v311: "6.0.0-1 6.0.0-2 6.0.0-4", v5: "6.0.0-1 6.0.0-2 6.0.0-4"},
}

func (r rule) numbers(v packet.Version) []string {
	if v == packet.V5 {
		return strings.Fields(r.v5)
	}
	return strings.Fields(r.v311)
}

func TestEveryStatementHasRuleOrException(t *testing.T) {
	for v, sections := range statements {
		named := map[string]bool{}
		for _, r := range slices.Concat(rules, exceptions) {
			for _, number := range r.numbers(v) {
				named[number] = true
			}
		}
		for field := range strings.FieldsSeq(sections) {
			section, count, _ := strings.Cut(field, ":")
			n, _ := strconv.Atoi(count)
			for i := range n {
				number := fmt.Sprintf("%s-%d", section, i+1)
				if !named[number] {
					t.Errorf("MQTT %v: no rule names %s", v, number)
				}
				delete(named, number)
			}
		}
		for number := range named {
			t.Errorf("MQTT %v has no statement %s", v, number)
		}
	}
}

func TestStandard(t *testing.T) {
	for _, v := range []packet.Version{packet.V311, packet.V5} {
		for _, r := range rules {
			if len(r.numbers(v)) == 0 || testing.Short() && v != packet.V5 && r.v5 != "" {
				continue
			}
			t.Run(fmt.Sprintf("%v/%s", v, r.name), func(t *testing.T) {
				t.Parallel()
				t.Logf("MQTT %v: %v", v, r.numbers(v))
				synctest.Test(t, func(t *testing.T) { r.check(&world{T: t, v: v}) })
			})
		}
	}
}

// world is one run of a rule. Its server lets anonymous clients do everything except use the topic
// "denied", knows no user, and refuses packets above 1 MiB.
type world struct {
	*testing.T
	v packet.Version
	// withoutQoS2 makes the server refuse QoS 2. Set it before the first connection.
	withoutQoS2 bool

	node *node // nil before the first connection
}

// moment is how long a rule waits for a packet that must not come.
const moment = 200 * time.Millisecond

// open returns a client that has sent nothing.
func (w *world) open() *mqtttest.Client {
	if w.node == nil {
		w.node = startNode(w.T, mqtt.Options{RejectQoS2: w.withoutQoS2})
	}
	return mqtttest.New(w.T, w.node.pipe(), w.v)
}

// dial connects a client, and checks the flag Session Present.
func (w *world) dial(connect mqtttest.Connect, present bool) *mqtttest.Client {
	w.Helper()
	c := w.open()
	if ack := c.Connect(connect); ack.Reason != packet.Success || ack.SessionPresent != present {
		w.Fatalf("CONNACK has reason %v and Session Present %v, want 0 and %v", ack.Reason, ack.SessionPresent, present)
	}
	return c
}

// client connects a client whose session ends with its connection.
func (w *world) client() *mqtttest.Client {
	w.Helper()
	return w.dial(mqtttest.Connect{}, false)
}

// subscriber is client, followed by a subscription.
func (w *world) subscriber(filter string, options packet.Options) *mqtttest.Client {
	w.Helper()
	return w.subscribe(w.client(), filter, options)
}

// subscribe returns when the server has read the subscription's retained messages, as far as the client
// has room. It reads them after SUBACK, and does not find one that was replaced meanwhile.
func (w *world) subscribe(c *mqtttest.Client, filter string, options packet.Options) *mqtttest.Client {
	w.Helper()
	w.equal("the result for "+filter, c.Subscribe(filter, options), packet.Reason(options.QoS()))
	synctest.Wait()
	return c
}

// lasting returns a CONNECT that resumes or creates a session which outlives its connection.
func lasting(id string, props ...packet.Properties) mqtttest.Connect {
	return mqtttest.Connect{ClientID: id, Resume: true, Properties: append(mqtttest.Int(packet.SessionExpiry, 3600), slices.Concat(props...)...)}
}

// inBothSessions makes a rule run with each kind of session, because the server keeps them in
// different places. connect connects a client with a new session of that kind.
func inBothSessions(check func(w *world, connect func(...packet.Properties) *mqtttest.Client)) func(*world) {
	return func(w *world) {
		check(w, func(props ...packet.Properties) *mqtttest.Client {
			return w.dial(mqtttest.Connect{Properties: slices.Concat(props...)}, false)
		})
		w.Log("with persistent sessions, on a new server")
		w.node = nil
		n := 0
		check(w, func(props ...packet.Properties) *mqtttest.Client {
			n++
			return w.dial(lasting(fmt.Sprint("lasting", n), props...), false)
		})
	}
}

// publish sends messages from a new client, and returns when the server has routed them.
func (w *world) publish(messages ...mqtttest.Message) {
	w.Helper()
	c := w.client()
	for _, m := range messages {
		if reason := c.Publish(m); reason.Failed() {
			w.Fatalf("the server refused %+v with %v", m, reason)
		}
	}
	c.Ping()
	c.Disconnect()
}

// receives checks that c gets these messages, in order, and nothing more. It ignores the packet
// identifiers, and the order of properties other than user properties.
func (w *world) receives(c *mqtttest.Client, want ...mqtttest.Message) {
	w.Helper()
	for _, m := range want {
		got := c.Receive()
		got.ID, m.ID = 0, 0
		w.equal("the message", describe(got), describe(m))
	}
	c.Quiet(moment)
}

func describe(m mqtttest.Message) string {
	props := slices.SortedStableFunc(m.Properties.All(), func(a, b packet.Property) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Int, b.Int))
	})
	m.Properties = nil
	return fmt.Sprintf("%+v %v", m, props)
}

func (w *world) equal(what string, got, want any) {
	w.Helper()
	if !reflect.DeepEqual(got, want) {
		w.Fatalf("%s is %+v, want %+v", what, got, want)
	}
}

// pick returns the value for the version of this run.
func pick[T any](w *world, v311, v5 T) T {
	if w.v == packet.V5 {
		return v5
	}
	return v311
}

// closesFor sends each packet on a connection of its own, which the server must close. In MQTT 5
// it must give the reason first.
func (w *world) closesFor(reason packet.Reason, packets ...[]byte) {
	w.Helper()
	for _, raw := range packets {
		w.Logf("sending %.40x", raw)
		c := w.client()
		c.Send(raw)
		c.Disconnected(reason)
	}
}

// refuses sends each packet first on a connection, which the server must close. Only in MQTT 5 may
// it send a CONNACK, which must be a refusal.
func (w *world) refuses(packets ...[]byte) {
	w.Helper()
	for _, raw := range packets {
		c := w.open()
		c.Send(raw)
		if got := c.Closed(); len(got) > pick(w, 0, 1) || len(got) == 1 && (got[0].Type != packet.Connack || !got[0].Reason.Failed()) {
			w.Errorf("the server answered %x with %+v", raw, got)
		}
	}
}
