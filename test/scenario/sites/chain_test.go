package sites

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

const withMQTT = "mqtt { host: 0.0.0.0, port: 1883 }\n"

// chain is a gateway below a single site. All three tiers serve MQTT.
type chain struct {
	*world
	plant, gw *scenario.Machine
}

// tierSettings has what each tier's file says beside that.
type tierSettings struct{ office, plant, gw string }

func runChain(t *testing.T, s tierSettings, script func(*chain)) {
	run(t, func(w *world) {
		restartWith(w.office, withMQTT+s.office)
		script(&chain{w, w.Hubs(withMQTT+s.plant, "plant")[0], w.Edge(withMQTT+s.gw, "gw")})
	})
}

func restartWith(m *scenario.Machine, settings string) {
	m.Stop()
	m.Configure(settings, "")
	m.Start()
}

// quiesce lets simulated time pass, so that whatever is under way arrives, and repeats would show.
func quiesce() { time.Sleep(time.Minute) }

func (c *chain) link(plant, gw plan.Plan) {
	c.T.Helper()
	c.join(c.plant, c.office, "plant", registry.Rights{Plan: plant})
	c.join(c.gw, c.plant, "gw", registry.Rights{Plan: gw})
	quiesce()
}

func (c *chain) all() []*scenario.Machine { return []*scenario.Machine{c.office, c.plant, c.gw} }

func (c *chain) wantHealthy() {
	c.T.Helper()
	for _, m := range c.all() {
		c.wantCheck(m, "[]")
	}
}

func liveEntries(entries ...plan.Live) plan.Plan { return plan.Plan{Live: entries} }

func (w *world) newStream(m *scenario.Machine, name string, subjects ...string) {
	w.T.Helper()
	w.Must("add "+name, errorOf(w.js(m).AddStream(&nats.StreamConfig{Name: name, Subjects: subjects})))
}

func (w *world) wantStored(m *scenario.Machine, stream string, want uint64) {
	w.T.Helper()
	info, err := w.js(m).StreamInfo(stream)
	if w.Must("read "+stream, err); info.State.Msgs != want {
		w.T.Errorf("%s has %d messages in %s, want %d", m.Name, info.State.Msgs, stream, want)
	}
}

// listen returns a subscription that all tiers know. queue may be empty.
func (w *world) listen(m *scenario.Machine, subject, queue string) *nats.Subscription {
	sub, err := w.conn(m).QueueSubscribeSync(subject, queue)
	w.Must("subscribe", err)
	time.Sleep(5 * time.Second)
	return sub
}

func (w *world) say(m *scenario.Machine, subject, text string) {
	w.Must("publish", w.conn(m).Publish(subject, []byte(text)))
}

// wantHeard checks what the subscriptions get together, in any order, until they fall silent.
func (w *world) wantHeard(want string, subs ...*nats.Subscription) {
	w.T.Helper()
	var got []string
	for _, sub := range subs {
		for m, err := sub.NextMsg(5 * time.Second); err == nil; m, err = sub.NextMsg(5 * time.Second) {
			got = append(got, string(m.Data))
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		w.T.Errorf("%s has brought %q, want %q", subs[0].Subject, got, want)
	}
}

// wantAnswer checks that a request reaches a responder at another machine, and that the answer returns.
func (w *world) wantAnswer(from *scenario.Machine, sent string, to *scenario.Machine, arrives string) {
	w.T.Helper()
	sub, err := w.conn(to).Subscribe(arrives, func(m *nats.Msg) { _ = m.Respond([]byte("done")) }) // the requester notices a failure
	w.Must("subscribe", err)
	w.Await(from.Name+" asks "+to.Name, func() error { return errorOf(w.conn(from).Request(sent, nil, time.Second)) })
	w.Must("unsubscribe", sub.Unsubscribe())
}

func (w *world) dialMQTT(m *scenario.Machine, connect mqtttest.Connect) *mqtttest.Client {
	conn, err := m.Dial(1883)
	w.Must("dial", err)
	return mqtttest.Dial(w.T, conn, packet.V311, connect)
}

func (w *world) publishMQTT(m *scenario.Machine, topic, payload string, retain bool) {
	c := w.dialMQTT(m, mqtttest.Connect{})
	c.Publish(mqtttest.Message{Topic: topic, Payload: payload, QoS: 1, Retain: retain})
	c.Disconnect()
}

// openSession leaves a persistent session, which has the name of its filter.
func (w *world) openSession(m *scenario.Machine, filter string) {
	c := w.dialMQTT(m, mqtttest.Connect{ClientID: filter, Resume: true})
	c.Subscribe(filter, 1)
	c.Disconnect()
	time.Sleep(5 * time.Second)
}

func payloads(c *mqtttest.Client) string {
	defer c.Disconnect()
	var got []string
	for p, ok := c.Poll(time.Second); ok; p, ok = c.Poll(time.Second) {
		got = append(got, p.Payload)
		c.Acknowledge(p.Message)
	}
	return strings.Join(got, " ")
}

// wantQueued checks what a session has got since the last call.
func (w *world) wantQueued(m *scenario.Machine, filter, want string) {
	w.T.Helper()
	if got := payloads(w.dialMQTT(m, mqtttest.Connect{ClientID: filter, Resume: true})); got != want {
		w.T.Errorf("%s has queued %q on %s, want %q", m.Name, got, filter, want)
	}
}

func (w *world) wantRetained(m *scenario.Machine, filter, want string) {
	w.T.Helper()
	c := w.dialMQTT(m, mqtttest.Connect{})
	c.Subscribe(filter, 1)
	if got := payloads(c); got != want {
		w.T.Errorf("%s retains %q on %s, want %q", m.Name, got, filter, want)
	}
}

// wantWhy checks that `why` has each text, in a line of the form "FROM: TO REACHED DETAIL".
func (w *world) wantWhy(m *scenario.Machine, args string, texts ...string) {
	w.T.Helper()
	var paths []admin.Path
	subject, edge, _ := strings.Cut(args, " --edge ")
	w.Must("why", m.Do(admin.WhyCommand, admin.WhyRequest{Subject: subject, Edge: edge}, &paths))
	var got strings.Builder
	for _, p := range paths {
		for _, s := range p.Steps {
			fmt.Fprintln(&got, p.From+":", s.To, s.Reached, s.Detail)
		}
	}
	for _, text := range texts {
		if !strings.Contains(got.String(), text) {
			w.T.Errorf("why %s at %s lacks %q:\n%s", subject, m.Name, text, &got)
		}
	}
}
