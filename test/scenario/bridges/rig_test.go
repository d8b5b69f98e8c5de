package bridges

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/storetest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

const (
	password = "s3cret-of-the-bridge"
	login    = `url: "mqtt://cloud", window: 20, user: petiole, password: "` + password + `", `
	bothWays = login + `as: onward, out: "+/data/#", in: "+/cmd/#"`
	// afterAlarm exceeds the five minutes of an alarm by the longest pause of a bridge.
	afterAlarm = 6 * time.Minute
)

// ours returns the settings of a server with these bridges. The user onward has no password.
func ours(bridges ...string) string {
	list := ""
	for _, b := range bridges {
		list += "{ " + b + " }\n"
	}
	return `mqtt { host: 0.0.0.0, port: 1883, bridges: [` + list + `] }
		no_auth_user: app
		authorization { users: [{ user: app }, { user: other, password: x }
			{ user: onward, password: x, permissions { publish: { allow: "*.cmd.>", deny: "*.cmd.secret" }, subscribe: { deny: ["*.data.secret", "hr.>", "hr"] } } }] }
		`
}

// theirs returns the settings of the other broker, with further keys of the bridge's user.
func theirs(user string) string {
	return `mqtt { host: 0.0.0.0, port: 1883 }
		no_auth_user: app
		authorization { users: [{ user: app }, { user: petiole, password: "` + password + `", ` + user + ` }] }
		`
}

type world struct {
	*scenario.Site
	hubs       []*scenario.Machine
	hub, cloud *scenario.Machine

	mu  sync.Mutex
	log strings.Builder
}

// run starts the other broker, and a hub with these settings. No log and no status may show the password.
func run(t *testing.T, nodes int, settings string, script func(*world)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		w := &world{Site: s, cloud: s.Hubs(theirs(""), "cloud")[0], hubs: s.AddHubs("home", []string{"a", "b", "c"}[:nodes]...)}
		w.hub = w.hubs[0]
		for _, m := range w.hubs {
			m.Logged = w.logged
			m.Configure(settings, "")
			m.Start()
		}
		script(w)
		w.mu.Lock()
		defer w.mu.Unlock()
		if strings.Contains(w.log.String(), password) {
			t.Errorf("the log has the password:\n%s", &w.log)
		}
	})
}

func (w *world) logged(line string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log.WriteString(line + "\n")
}

func (w *world) reload(settings string, machines ...*scenario.Machine) {
	w.T.Helper()
	for _, m := range machines {
		m.Configure(settings, "")
		w.Must("reload "+m.Name, m.Reload())
	}
}

func (w *world) status(m *scenario.Machine) admin.Status {
	w.T.Helper()
	st, err := m.Status()
	w.Must("status", err)
	if text, _ := json.Marshal(st); strings.Contains(string(text), password) {
		w.T.Fatalf("the status has the password: %s", text)
	}
	return st
}

func (w *world) bridge(m *scenario.Machine) fleet.Bridge { return w.status(m).MQTT.Bridges[0] }

// drained waits until m shows the bridge as connected, and without a backlog.
func (w *world) drained(m *scenario.Machine) {
	w.T.Helper()
	w.Await("the bridge of "+m.Name, func() error {
		if b := w.bridge(m); !b.Connected || b.Waiting > 0 {
			return fmt.Errorf("it is %+v", b)
		}
		return nil
	})
}

// alarms returns the failing conditions about bridges and MQTT.
func (w *world) alarms(m *scenario.Machine) health.List {
	return w.status(m).Conditions.Failing().Filter(func(c health.Condition) bool {
		return strings.HasPrefix(string(c.Code), "bridge_") || strings.HasPrefix(string(c.Code), "mqtt_")
	})
}

func (w *world) shows(m *scenario.Machine, code health.Code, text string) health.Condition {
	w.T.Helper()
	list := w.alarms(m)
	i := slices.IndexFunc(list, func(c health.Condition) bool { return c.Code == code && strings.Contains(c.Text, text) })
	if i < 0 {
		w.T.Fatalf("%s lacks %s with %q; it has %+v, and %+v", m.Name, code, text, list, w.status(m).MQTT.Bridges)
	}
	return list[i]
}

func (w *world) well(machines ...*scenario.Machine) {
	w.T.Helper()
	for _, m := range machines {
		if list := w.alarms(m); len(list) > 0 {
			w.T.Fatalf("%s has %+v", m.Name, list)
		}
	}
}

func (w *world) sessions(m *scenario.Machine) (list []admin.Session) {
	w.T.Helper()
	w.Must("list the sessions", m.Do(admin.SessionsCommand, admin.SessionRequest{}, &list))
	return list
}

// session returns the zero value if there is none.
func (w *world) session(m *scenario.Machine, id string) admin.Session {
	w.T.Helper()
	for _, s := range w.sessions(m) {
		if s.ClientID == id {
			return s
		}
	}
	return admin.Session{}
}

func (w *world) dial(m *scenario.Machine, connect mqtttest.Connect) *mqtttest.Client {
	w.T.Helper()
	conn, err := m.Dial(1883)
	w.Must("dial", err)
	return mqtttest.Dial(w.T, conn, packet.V311, connect)
}

func (w *world) send(m *scenario.Machine, messages ...mqtttest.Message) {
	w.T.Helper()
	c := w.dial(m, mqtttest.Connect{})
	for _, message := range messages {
		message.QoS = 1
		c.Publish(message)
	}
	c.Disconnect()
}

// publish sends the numbers from first to last.
func (w *world) publish(m *scenario.Machine, topic string, first, last int) {
	w.T.Helper()
	var messages []mqtttest.Message
	for _, n := range numbers(first, last) {
		messages = append(messages, mqtttest.Message{Topic: topic, Payload: n})
	}
	w.send(m, messages...)
}

func numbers(first, last int) (list []string) {
	for n := first; n <= last; n++ {
		list = append(list, strconv.Itoa(n))
	}
	return list
}

// subscribe creates the persistent session that received reads.
func (w *world) subscribe(m *scenario.Machine, filter string) {
	w.T.Helper()
	c := w.dial(m, mqtttest.Connect{ClientID: "reader", Resume: true})
	c.Subscribe(filter, 1)
	c.Disconnect()
}

// received returns the payloads that the session gets until it falls silent.
func (w *world) received(m *scenario.Machine) (payloads []string) {
	w.T.Helper()
	c := w.dial(m, mqtttest.Connect{ClientID: "reader", Resume: true})
	defer c.Disconnect()
	for {
		p, ok := c.Poll(5 * time.Second)
		if !ok {
			return payloads
		}
		c.Acknowledge(p.Message)
		payloads = append(payloads, p.Payload)
	}
}

func (w *world) expect(m *scenario.Machine, want ...string) {
	w.T.Helper()
	if got := w.received(m); !slices.Equal(got, want) {
		w.T.Fatalf("the reader at %s has got %.40q, want %.40q", m.Name, got, want)
	}
}

// expectAtLeastOnce wants the numbers from 1 to last in order, and at most that many repeats.
func (w *world) expectAtLeastOnce(m *scenario.Machine, last, repeats int) {
	w.T.Helper()
	got := w.received(m)
	var firsts []string
	for _, n := range got {
		if !slices.Contains(firsts, n) {
			firsts = append(firsts, n)
		}
	}
	if !slices.Equal(firsts, numbers(1, last)) || len(got)-last > repeats {
		w.T.Fatalf("the reader at %s has got %v, want 1 to %d with at most %d repeats", m.Name, got, last, repeats)
	}
}

// hangUp is the answer by which a fake broker closes the connection.
var hangUp = []byte("close")

// fake runs a broker of MQTT 3.1.1 on the host of that name. answer gets each packet, and returns what the broker sends.
// If it returns nil, the broker sends the usual answer.
func (w *world) fake(answer func(p *packet.Packet) []byte) { w.fakeOf(packet.V311, answer) }

// fakeOf is like fake for a broker that speaks one version.
func (w *world) fakeOf(v packet.Version, answer func(p *packet.Packet) []byte) {
	host := w.Net.Host("fake")
	ln, err := host.Listen("0.0.0.0:1883")
	w.Must("listen", err)
	w.T.Cleanup(host.Kill)
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go serveFake(conn, v, answer)
		}
	}()
}

func serveFake(conn net.Conn, speaks packet.Version, answer func(*packet.Packet) []byte) {
	defer conn.Close()
	var input []byte
	var version packet.Version
	for buf := make([]byte, 4096); ; {
		var p packet.Packet
		n, _, err := packet.Next(input, version, mqttspec.MaxSize, &p)
		if err == nil && n == 0 {
			n, err = conn.Read(buf)
			input = append(input, buf[:n]...)
		} else if err == nil {
			input, version = input[n:], speaks
			if p.Type == packet.Connect && p.Connect.Version != speaks {
				conn.Write(packet.AppendConnack(nil, speaks, false, packet.UnsupportedVersion, nil))
				return
			}
			reply := answer(&p)
			if reply == nil {
				reply = usualAnswer(speaks, &p)
			}
			reply, closes := bytes.CutSuffix(reply, hangUp)
			if len(reply) > 0 {
				_, err = conn.Write(reply)
			}
			if closes {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

func usualAnswer(v packet.Version, p *packet.Packet) []byte {
	switch p.Type {
	case packet.Connect:
		return packet.AppendConnack(nil, v, true, packet.Success, nil)
	case packet.Subscribe:
		var granted []packet.Reason
		for range p.Filters() {
			granted = append(granted, 1)
		}
		return packet.AppendSuback(nil, v, p.ID, granted, nil)
	case packet.Publish:
		return packet.AppendAck(nil, v, packet.Puback, p.ID, packet.Success, nil)
	case packet.Pingreq:
		return packet.AppendPingresp(nil)
	}
	return nil
}
