package mqttclients

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// scenarios run against the edge and against mosquitto. Where the results differ, docs/reference/mqtt.md has a line.
var scenarios = []struct {
	name      string
	run       func(*server) string
	edge      string
	mosquitto string // if it differs
}{
	{name: "absent member", run: absentMember, edge: "6 at once, 0 later", mosquitto: "3 at once, 3 later"},
	{name: "member without the right", run: memberWithoutRight, edge: "0 and 6", mosquitto: "0 and 3"},
	{name: "full queue", run: fullQueue, edge: "3 4 5 6 7 8 9 10 11 12", mosquitto: "1 2 3 4 5 6 7 8 9 10"},
	{name: "forbidden messages", run: forbiddenMessages, edge: "own later"},
	{name: "right withdrawn and restored", run: withdrawnRight, edge: "woke: after; slept: before after"},
	{name: "resends in MQTT 3", run: func(s *server) string { return resends(s, packet.V311) }, edge: "1 2; resumed: 1 dup, 2 dup"},
	{name: "resends in MQTT 5", run: func(s *server) string { return resends(s, packet.V5) }, edge: "1 2; resumed: 1 dup, 2 dup"},
	{name: "bridge in MQTT 3", run: func(s *server) string { return bridge(s, "mqttv311") }, edge: "state 1, here up down, there up down, state 0"},
	{name: "bridge in MQTT 5", run: func(s *server) string { return bridge(s, "mqttv50") }, edge: "state 1, here up down, there up down, state 0"},
	{name: "writes below $SYS", run: systemTopics, edge: "$SYS/broker/connection/a/state"},
	{name: "wildcards in a client ID", run: wildClientIDs, edge: "c [cmd/c cmd/c/x], + [], # [], c/x []", mosquitto: "c [cmd/c cmd/c/x], + [], # [], c/x [cmd/c/x]"},
	{name: "will without the right", run: forbiddenWill, edge: "refused", mosquitto: "admitted"},
	{name: "password without a name", run: namelessPassword, edge: "refused", mosquitto: "admitted"},
	{name: "hash as the password", run: hashAsPassword, edge: "refused"},
	{name: "user removed and restored", run: removedUser, edge: "before after"},
}

func compareScenarios(run func(string, func(*testing.T)), programs rig.Programs) {
	for _, c := range scenarios {
		run("edge: "+c.name, func(t *testing.T) { equal(t, "the result", c.run(startServer(t, &programs)), c.edge) })
		run("mosquitto: "+c.name, func(t *testing.T) {
			want := c.mosquitto
			if want == "" {
				want = c.edge
			}
			equal(t, "the result", c.run(startServer(t, nil)), want)
		})
	}
}

// server is an edge or a mosquitto, with the users "ops" and "dev". Anonymous clients and ops may do everything.
// A session queues ten messages.
type server struct {
	t         *testing.T
	port, acl string
	passwords string
	reload    func() error
	reloads   int
	ops       *mqtttest.Client
}

// startServer starts a mosquitto if programs is nil.
func startServer(t *testing.T, programs *rig.Programs) *server {
	dir := t.TempDir()
	s, passwords := &server{t: t, port: freePort(t), acl: filepath.Join(dir, "acl")}, filepath.Join(dir, "passwd")
	s.passwords = passwords
	s.writeACL("topic read #")
	check(t, exec.Command("mosquitto_passwd", "-c", "-b", passwords, "ops", "secret").Run())
	check(t, exec.Command("mosquitto_passwd", "-b", passwords, "dev", "secret").Run())
	if programs == nil {
		p := startMosquitto(t, s.port, fmt.Sprintf("password_file %s\nacl_file %s\nmax_queued_messages 10", passwords, s.acl))
		s.reload = func() error { return p.Signal(syscall.SIGHUP) }
	} else {
		e := startEdgeWithFiles(t, *programs, s.port, passwords, s.acl, "max_queued: 10")
		s.reload = func() error {
			err := e.Edge.Signal(syscall.SIGHUP)
			await(t, "the end of the reload", func() bool {
				return err != nil || strings.Count(e.Edge.Log(1<<20), "configuration reloaded") == s.reloads
			})
			return err
		}
	}
	s.ops = s.connect("ops", "ops", false)
	return s
}

func startMosquitto(t *testing.T, port, more string) *os.Process {
	conf := filepath.Join(t.TempDir(), "mosquitto.conf")
	check(t, os.WriteFile(conf, fmt.Appendf(nil, "user root\nlistener %s 127.0.0.1\nallow_anonymous true\n%s\n", port, more), 0o600))
	peer := exec.CommandContext(t.Context(), "mosquitto", "-c", conf)
	check(t, peer.Start())
	t.Cleanup(func() { peer.Wait() }) // the context has ended by then
	return peer.Process
}

func startEdgeWithFiles(t *testing.T, programs rig.Programs, port, passwords, acl, more string) *edge {
	e := &edge{Site: &rig.Site{Dir: t.TempDir(), Programs: programs}, mqttPort: port}
	check(t, e.Prepare())
	check(t, e.WriteEdgeConfig(fmt.Sprintf(`mqtt { listen: "127.0.0.1:%s", js_api_timeout: "1m", allow_anonymous: true, password_file: %q, acl_file: %q, %s }`, port, passwords, acl, more)))
	check(t, e.StartEdge())
	t.Cleanup(func() { check(t, e.Edge.Stop(rig.StopTimeout)) })
	return e
}

// await repeats fn until it reports true. Mosquitto does not say when it listens, or has reloaded.
func await(t *testing.T, what string, fn func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !fn(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waiting for %s", what)
		}
	}
}

func dialPort(t *testing.T, port string, v packet.Version) *mqtttest.Client {
	var conn net.Conn
	await(t, "the listener", func() bool {
		var err error
		conn, err = net.Dial("tcp", "127.0.0.1:"+port)
		return err == nil
	})
	return mqtttest.New(t, conn, v)
}

func (s *server) writeACL(dev string) {
	const all = "topic #\ntopic $SYS/#\n"
	check(s.t, os.WriteFile(s.acl, fmt.Appendf(nil, all+"user ops\n"+all+"user dev\ntopic read +/end\ntopic write reloads/%d\n%s\n", s.reloads, dev), 0o600))
}

// permit gives dev other rights, and waits until they apply.
func (s *server) permit(dev string) {
	s.reloads++
	s.writeACL(dev)
	check(s.t, s.reload())
	probe := s.connect("probe", "dev", false)
	await(s.t, "the reload", func() bool {
		return !probe.Publish(mqtttest.Message{Topic: "reloads/" + strconv.Itoa(s.reloads), QoS: 1}).Failed()
	})
	probe.Disconnect()
}

func (s *server) connect(id, user string, persistent bool) *mqtttest.Client {
	connect := mqtttest.Connect{ClientID: id, Username: user, Password: "secret", Resume: persistent}
	if persistent {
		connect.Properties = mqtttest.Int(packet.SessionExpiry, 600)
	}
	c := dialPort(s.t, s.port, packet.V5)
	equal(s.t, "CONNACK", c.Connect(connect).Reason, packet.Success)
	return c
}

// subscribe connects a client that subscribes to filter, and to the topic with which drain ends.
func (s *server) subscribe(id, user string, persistent bool, filter string) *mqtttest.Client {
	c := s.connect(id, user, persistent)
	c.SubscribeAll(nil, mqtttest.Filter{Filter: filter, Options: 1}, mqtttest.Filter{Filter: id + "/end", Options: 1})
	return c
}

func (s *server) publish(topic string, payloads ...string) {
	for _, payload := range payloads {
		s.ops.Publish(mqtttest.Message{Topic: topic, Payload: payload, QoS: 1})
	}
}

// drain returns the payloads of all messages that were published for a client so far.
func (s *server) drain(c *mqtttest.Client, id string) (payloads []string) {
	s.publish(id+"/end", "")
	for m := c.Receive(); m.Topic != id+"/end"; m = c.Receive() {
		payloads = append(payloads, m.Payload)
	}
	c.Ping()
	return payloads
}

// wake returns what waits for a persistent session.
func (s *server) wake(id, user string) []string {
	c := s.connect(id, user, true)
	defer c.Disconnect()
	return s.drain(c, id)
}

func numbers(n int) (list []string) {
	for i := range n {
		list = append(list, strconv.Itoa(i+1))
	}
	return list
}

func absentMember(s *server) string {
	s.subscribe("away", "dev", true, "$share/g/jobs").Disconnect()
	here := s.subscribe("here", "dev", false, "$share/g/jobs")
	s.publish("jobs", numbers(6)...)
	return fmt.Sprintf("%d at once, %d later", len(s.drain(here, "here")), len(s.wake("away", "dev")))
}

func memberWithoutRight(s *server) string {
	s.permit("topic read jobs/a")
	unfit, fit := s.subscribe("unfit", "dev", true, "$share/g/jobs/#"), s.subscribe("fit", "ops", false, "$share/g/jobs/#")
	s.publish("jobs/b", numbers(6)...)
	return fmt.Sprintf("%d and %d", len(s.drain(unfit, "unfit")), len(s.drain(fit, "fit")))
}

func fullQueue(s *server) string {
	s.subscribe("c", "dev", true, "cmd").Disconnect()
	s.publish("cmd", numbers(12)...)
	return strings.Join(s.wake("c", "dev"), " ")
}

// forbiddenMessages shows that they neither fill a queue nor appear after a grant.
func forbiddenMessages(s *server) string {
	s.permit("pattern read cmd/%c")
	s.subscribe("c", "dev", true, "cmd/#").Disconnect()
	s.publish("cmd/c", "own")
	s.publish("cmd/other", numbers(12)...)
	s.permit("topic read cmd/#")
	s.publish("cmd/other", "later")
	return strings.Join(s.wake("c", "dev"), " ")
}

func withdrawnRight(s *server) string {
	s.subscribe("woke", "dev", true, "cmd").Disconnect()
	s.subscribe("slept", "dev", true, "cmd").Disconnect()
	s.publish("cmd", "before")
	s.permit("topic read typo")
	s.publish("cmd", "during")
	woke := s.wake("woke", "dev")
	s.permit("topic read cmd")
	s.publish("cmd", "after")
	return fmt.Sprintf("woke: %s; slept: %s", strings.Join(append(woke, s.wake("woke", "dev")...), " "), strings.Join(s.wake("slept", "dev"), " "))
}

// resends leaves a message of each QoS without an answer, and then resumes the session.
func resends(s *server, v packet.Version) string {
	connect := mqtttest.Connect{ClientID: "slow", Resume: true}
	if v == packet.V5 {
		connect.Properties = mqtttest.Int(packet.SessionExpiry, 600)
	}
	c := dialPort(s.t, s.port, v)
	c.Connect(connect)
	c.Subscribe("t", 2)
	for qos := uint8(1); qos <= 2; qos++ {
		s.ops.Publish(mqtttest.Message{Topic: "t", Payload: fmt.Sprint(qos), QoS: qos})
	}
	next := func() string {
		m := c.Expect(packet.Publish).Message
		if m.Dup {
			return m.Payload + " dup"
		}
		return m.Payload
	}
	first, pause := next()+" "+next(), time.Second
	if *scripts { // longer than nats-server's ack_wait
		pause = 35 * time.Second
	}
	c.Quiet(pause)
	c.Disconnect()
	c = dialPort(s.t, s.port, v)
	c.Connect(connect)
	return fmt.Sprintf("%s; resumed: %s, %s", first, next(), next())
}

// bridge connects a mosquitto with the default settings, sends a message each way, and kills it.
func bridge(s *server, version string) string {
	const stateTopic = "$SYS/broker/connection/site/state"
	port := freePort(s.t)
	site := startMosquitto(s.t, port, fmt.Sprintf("connection up\naddress 127.0.0.1:%s\nremote_clientid site\nbridge_protocol_version %s\ntopic t/# both 1", s.port, version))
	watcher, here := s.connect("watcher", "ops", false), s.subscribe("here", "ops", false, "t/+")
	watcher.Subscribe(stateTopic, 0)
	up := watcher.Receive().Payload
	there := dialPort(s.t, port, packet.V5)
	there.Connect(mqtttest.Connect{ClientID: "there"})
	there.Subscribe("t/#", 1)
	await(s.t, "the bridge's subscription", func() bool {
		s.publish("t/probe/down", "")
		p, ok := there.Poll(100 * time.Millisecond)
		if ok {
			there.Acknowledge(p.Message)
		}
		return ok
	})
	next := func(c *mqtttest.Client) string {
		for {
			if m := c.Receive(); m.Payload != "" {
				return m.Payload
			}
		}
	}
	there.Publish(mqtttest.Message{Topic: "t/a", Payload: "up", QoS: 1})
	first := next(here) // an echo is now on its way, before the next message
	s.publish("t/a", "down")
	result := fmt.Sprintf("state %s, here %s %s, there %s %s", up, first, next(here), next(there), next(there))
	check(s.t, site.Kill())
	for up == "1" {
		up = watcher.Receive().Payload
	}
	return result + ", state " + up
}
