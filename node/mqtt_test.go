//go:build !windows

package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"golang.org/x/net/websocket"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/admin"
)

// portsConf returns a configuration with both ports. ws and mqtt are further keys of their blocks.
func portsConf(dir, ws, mqtt string) string {
	return fmt.Sprintf(`listen: "127.0.0.1:-1", http: "127.0.0.1:-1", store_dir: %q
		websocket { listen: "127.0.0.1:-1", no_tls: true, handshake_timeout: "1h", %s }
		mqtt { listen: "127.0.0.1:-1", js_api_timeout: "1h", %s }`, dir, ws, mqtt)
}

// dialMQTT opens a connection of the type ConnMQTT or ConnMQTTWS, and sends nothing yet.
func dialMQTT(t *testing.T, n *Node, connType string) *mqtttest.Client {
	t.Helper()
	if connType == broker.ConnMQTT {
		conn, err := net.Dial("tcp", n.Broker.ListenAddr(connType).String())
		if err != nil {
			t.Fatal(err)
		}
		return mqtttest.New(t, conn, packet.V5)
	}
	conn, err := websocket.Dial(n.Broker.URL(broker.ConnWebSocket), "mqtt", "http://127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	conn.PayloadType = websocket.BinaryFrame
	return mqtttest.New(t, conn, packet.V5)
}

func connectMQTT(t *testing.T, n *Node, connType string, connect mqtttest.Connect) *mqtttest.Client {
	t.Helper()
	c := dialMQTT(t, n, connType)
	if ack := c.Connect(connect); ack.Reason != packet.Success {
		t.Fatalf("CONNACK %v", ack.Reason)
	}
	return c
}

// TestPortsHearEachOther connects a client to each port, and checks what an operator sees of them.
func TestPortsHearEachOther(t *testing.T) {
	n, _, log := startNode(t, portsConf(t.TempDir(), "", "ack_wait: 7"))
	nc, err := nats.Connect(n.Broker.URL(broker.ConnWebSocket), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	sub, _ := nc.SubscribeSync("plant.>")
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	panel := connectMQTT(t, n, broker.ConnMQTTWS, mqtttest.Connect{ClientID: "panel"})
	panel.Subscribe("plant/#", 0)
	press := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "press"})
	press.Publish(mqtttest.Message{Topic: "plant/press/7", Payload: "6.2", QoS: 1, Retain: true})
	press.Publish(mqtttest.Message{Topic: "$JS/API/INFO", QoS: 1})
	if m := panel.Receive(); m.Topic != "plant/press/7" || m.Payload != "6.2" {
		t.Errorf("MQTT over WebSocket got %+v", m)
	}
	if m, err := sub.NextMsg(testwait.Patience); err != nil || m.Subject != "plant.press.7" {
		t.Errorf("NATS over WebSocket got %+v, %v", m, err)
	}

	st := n.Status()
	if m := st.MQTT; st.WebSocket.Connections != 2 || m.Connections != 2 || m.Retained != 1 || m.Dropped["denied"] != 1 || m.LastRefusal.ClientID != "press" {
		t.Errorf("status: %+v, %+v; log: %s", st.WebSocket, m, log)
	}
	for path, wanted := range map[string][]string{
		"/connz":                   {`"type":"websocket"`, `"mqtt_client":"press"`},
		"/connz?mqtt_client=panel": {`"total":1,`, `"type":"mqtt"`, `"mqtt_version":"5"`},
		"/varz":                    {`"no_tls":true`, `"ack_wait":7000000000`, fmt.Sprintf(`"port":%d`, n.Broker.ListenAddr(broker.ConnMQTT).Port)},
		"/metrics":                 {"petiole_websocket_connections2", "petiole_mqtt_connections2", `petiole_mqtt_dropped_total{cause="denied"}1`},
	} {
		_, body := fetch(t, http.DefaultClient, strings.TrimSuffix(st.HTTPURL, "/")+path)
		for _, want := range wanted {
			if !strings.Contains(strings.ReplaceAll(body, " ", ""), want) {
				t.Errorf("%s lacks %s:\n%s", path, want, body)
			}
		}
	}
}

// TestLoginsOfMQTT reloads the logins of both blocks. Each token is named after its block.
func TestLoginsOfMQTT(t *testing.T) {
	dir := t.TempDir()
	n, load, _ := startNode(t, portsConf(dir, "", ""))
	const ws, mqtt = "authorization { token: ws }", "authorization { token: mqtt }"
	for _, c := range []struct{ ws, mqtt, overTCP, overWebSocket string }{
		{ws, "", "ws mqtt other", "ws"},
		{"", mqtt, "mqtt", "mqtt"},
		{ws, mqtt, "mqtt", "mqtt"},
	} {
		next, err := load(portsConf(dir, c.ws, c.mqtt))
		if err == nil {
			_, err = n.Reload(next)
		}
		if err != nil {
			t.Fatal(err)
		}
		for connType, want := range map[string]string{broker.ConnMQTT: c.overTCP, broker.ConnMQTTWS: c.overWebSocket} {
			admitted := slices.DeleteFunc([]string{"ws", "mqtt", "other"}, func(token string) bool {
				return dialMQTT(t, n, connType).Connect(mqtttest.Connect{Password: token}).Reason != packet.Success
			})
			if got := strings.Join(admitted, " "); got != want {
				t.Errorf("%+v: %s admits %q", c, connType, got)
			}
		}
	}
	next, err := load(`listen: "127.0.0.1:-1"`)
	if err == nil {
		_, err = n.Reload(next)
	}
	if text := fmt.Sprint(err); !strings.Contains(text, "mqtt: cannot change") || !strings.Contains(text, "websocket: cannot change") {
		t.Errorf("a reload without the ports: %v", err)
	}
}

func TestOperatorRemovesSession(t *testing.T) {
	n, _, _ := startNode(t, portsConf(t.TempDir(), "", ""))
	panel := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "panel", Properties: mqtttest.Int(packet.SessionExpiry, 3600)})
	panel.Subscribe("plant/#", 1)
	panel.Disconnect()
	testwait.Until(t, "the session is offline", func() bool {
		list, err := n.listSessions(t.Context(), "")
		return err == nil && len(list) == 1 && !list[0].Connected
	})
	connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "plant/7", Payload: "6.2", QoS: 1, Retain: true})
	if m := n.Status().MQTT; m.Sessions != 1 || m.Queued != 1 || m.Retained != 1 || len(m.Longest) != 1 || m.Longest[0].ClientID != "panel" {
		t.Errorf("status: %+v", m)
	}
	for _, want := range []int{ExitOK, ExitUsage} { // the second time there is no such session
		if _, err := n.runCommand(t.Context(), admin.RemoveSessionCommand, []byte(`{"client_id":"panel"}`)); ExitCode(err) != want {
			t.Errorf("removal: %v, want exit code %d", err, want)
		}
	}
	if m := n.Status().MQTT; m.Sessions != 0 || len(m.Longest) != 0 {
		t.Errorf("status after the removal: %+v", m)
	}
}

// willLink returns a link that reports the wills which it could have carried.
func willLink(n *Node, events chan<- string) *Link {
	l := fakeLink("", func(context.Context) error { events <- "close"; return nil })
	l.Flush = func(context.Context) { events <- "flush" }
	l.AwaitInterest = func(context.Context) {
		if _, err := n.Broker.Account().Handle("will.*", func(m *broker.Msg) { events <- string(m.Subject) }); err != nil {
			events <- err.Error()
		}
		events <- "up"
	}
	return l
}

func TestWillsWaitForLinkAndPrecedeItsClose(t *testing.T) {
	dir, events := t.TempDir(), make(chan string, 9)
	path := filepath.Join(t.TempDir(), "edge.conf")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(path, []byte(portsConf(dir, "", "")), 0o600))
	start := func(link func(*Node) (*Link, error)) *Node {
		cfg, err := loadPatient(path)
		must(err)
		n, err := Start(linked(link), cfg, slog.New(slog.DiscardHandler))
		must(err)
		return n
	}
	expect := func(want ...string) {
		t.Helper()
		testwait.Until(t, "the link's events", func() bool { return len(events) >= len(want) })
		for _, w := range want {
			if got := <-events; got != w {
				t.Fatalf("the link saw %q, want %q", got, w)
			}
		}
	}

	// The store closes first, so the will remains in it, as after a crash.
	n := start(nil)
	c := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{
		ClientID: "old", Properties: mqtttest.Int(packet.SessionExpiry, 3600), Will: &mqtttest.Message{Topic: "will/start"},
	})
	must(n.Engine.Close())
	c.Conn.Close()
	must(n.Stop())

	n = start(func(n *Node) (*Link, error) {
		connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "early", Properties: mqtttest.Int(packet.SessionExpiry, 1)}).Disconnect()
		return willLink(n, events), nil
	})
	expect("up", "will.start")
	c = connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{Will: &mqtttest.Message{Topic: "will/stop"}})
	stopped := make(chan error)
	go func() { stopped <- n.Stop() }()
	c.Disconnected(packet.ServerShuttingDown)
	c.Conn.Close()
	must(<-stopped)
	expect("will.stop", "flush", "close")
}

func TestMQTTLossSurvivesRestart(t *testing.T) {
	conf := portsConf(t.TempDir(), "", "max_queued: 1")
	n, _, _ := startNode(t, conf)
	c := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "gone", Properties: mqtttest.Int(packet.SessionExpiry, 3600)})
	c.Subscribe("t", 1)
	c.Disconnect()
	c = connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{})
	for range 4 {
		c.Publish(mqtttest.Message{Topic: "t", QoS: 1})
	}
	c.Disconnect()
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	n, _, _ = startNode(t, conf)
	if loss := n.Status().MQTT.Loss; loss == nil || loss.Msgs != 3 || loss.Cause != "queue_full" {
		t.Errorf("the loss after a restart is %+v, want 3 messages of a full queue", loss)
	}
}

func TestAnswerThatAnImportNoLongerAwaitsIsALoss(t *testing.T) {
	n, _, _ := startNode(t, portsConf(t.TempDir(), "", "")+`
		accounts {
			A { jetstream: enabled, users: [{ user: a, password: p }], exports: [{ service: "svc" }] }
			B { jetstream: enabled, users: [{ user: b, password: p }], imports: [{ service: { account: A, subject: "svc" } }] }
		}`)
	service, app := device(t, n, "service", "a", "p"), device(t, n, "app", "b", "p")
	service.Subscribe("svc", 1)
	app.Publish(mqtttest.Message{Topic: "svc", QoS: 1, Properties: mqtttest.Text(packet.ResponseTopic, "re")})
	to, _ := service.Receive().Properties.Bytes(packet.ResponseTopic)
	for losses, topic := range []string{string(to), string(to), "_R_/12345678/0123456789"} { // the last is from before a restart
		service.Publish(mqtttest.Message{Topic: topic, Payload: "answer", QoS: 1})
		if got := n.Status().MQTT.Dropped["discarded"]; got != uint64(losses) {
			t.Errorf("%d losses after answer %d", got, losses+1)
		}
	}
}

func TestStatusShowsMessagesThatAreTooLarge(t *testing.T) {
	n, _, _ := startNode(t, portsConf(t.TempDir(), "", "max_retained_store: 1M")+"\nmax_payload: 2M")
	leaveSession(t, n, "away", "", "")
	c := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{})
	rejected := func() uint64 { return n.Status().MQTT.Dropped["rejected"] }
	binary := mqtttest.Text(packet.CorrelationData, strings.Repeat("\xFF", 30_000))
	if got := c.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "x", QoS: 1, Retain: true, Properties: binary}); got != packet.ImplementationError || rejected() != 1 {
		t.Errorf("a message that two streams refuse gets %v, and counts %d times", got, rejected())
	}
	c.Publish(mqtttest.Message{Topic: "a", Payload: strings.Repeat("x", 1_500_000), Retain: true})
	testwait.Until(t, "the count of a message at QoS 0 that is not retained", func() bool { return rejected() == 2 })

	conn, err := n.Broker.InProcessMQTT()
	if err != nil {
		t.Fatal(err)
	}
	old := mqtttest.Dial(t, conn, packet.V311, mqtttest.Connect{ClientID: "old"})
	old.Send(mqtttest.Message{Topic: "a", Payload: strings.Repeat("x", 2_000_000), QoS: 1, ID: 1}.Encode(packet.V311))
	old.Closed()
	st := n.Status()
	if troubles := fmt.Sprint(st.Troubles()); !strings.Contains(troubles, "MQTT client old has sent a message that the server refuses") {
		t.Errorf("the troubles are %s", troubles)
	}
	n.reloadMQTT(n.Config().MQTT)
	if st := n.Status(); st.Conditions.Has(health.MQTTStalled) {
		t.Errorf("after a reload the troubles are %v", st.Troubles())
	}
}
