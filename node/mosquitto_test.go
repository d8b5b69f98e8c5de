//go:build !windows

package node

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// hashOfSecret is mosquitto_passwd's hash of "secret".
const hashOfSecret = "$7$101$grtEqtbrXVvm+9Tr$nQvURXYQrJpkZcmhnmOI9cW0QBp98df8F7e19utt71mbGTVpyw1GzXz8DH5kRJPFnWszIzmQ4Qk7dOqCobKKNA=="

func putFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMosquittoFiles(t *testing.T) {
	dir := t.TempDir()
	const acl = "pattern write dev/%c/#\nuser panel\ntopic read dev/#\n"
	conf := portsConf(t.TempDir(), "", fmt.Sprintf("password_file: %q, acl_file: %q",
		putFile(t, dir, "passwd", "press:"+hashOfSecret+"\npanel:"+hashOfSecret), putFile(t, dir, "acl", acl+"topic deny dev/+/key"))) +
		"\nauthorization { users: [{ user: app, password: p }] }"
	n, load, _ := startNode(t, conf)
	for _, connType := range []string{broker.ConnMQTT, broker.ConnMQTTWS} {
		for _, c := range []mqtttest.Connect{{}, {Username: "press"}, {Username: "press", Password: hashOfSecret}, {Username: "other", Password: "secret"}} {
			if dialMQTT(t, n, connType).Connect(c).Reason == packet.Success {
				t.Errorf("%s admits %+v", connType, c)
			}
		}
	}
	if nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo("press", "secret")); err == nil {
		nc.Close()
		t.Error("a user of the file logs in over NATS")
	}

	panel := connectMQTT(t, n, broker.ConnMQTTWS, mqtttest.Connect{Username: "panel", Password: "secret"})
	press := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{
		ClientID: "p7", Username: "press", Password: "secret", Will: &mqtttest.Message{Topic: "dev/p7/state", Payload: "gone"},
	})
	publish := func(topic string, want packet.Reason) {
		t.Helper()
		if got := press.Publish(mqtttest.Message{Topic: topic, Payload: "x", QoS: 1, Retain: true}); got.Failed() != want.Failed() {
			t.Errorf("publishing to %s: %v", topic, got)
		}
	}
	expect := func(topic string) {
		t.Helper()
		if got := panel.Receive().Topic; got != topic {
			t.Errorf("the panel gets %s, want %s", got, topic)
		}
	}
	publish("dev/p7/key", packet.Success)
	publish("dev/p8/bar", packet.NotAuthorized)
	publish("dev/p7/bar", packet.Success)
	if reason := panel.Subscribe("#", 0); reason.Failed() {
		t.Fatalf("a wide filter gets %v", reason)
	}
	expect("dev/p7/bar")
	publish("dev/p7/key", packet.Success)
	publish("dev/p7/rpm", packet.Success)
	expect("dev/p7/rpm")

	reload := func() {
		t.Helper()
		next, err := load(conf)
		if err == nil {
			_, err = n.Reload(next)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	putFile(t, dir, "acl", acl)
	reload()
	publish("dev/p7/key", packet.Success)
	expect("dev/p7/key")
	press.Send(mqtttest.Disconnect(packet.DisconnectWithWill, nil))
	expect("dev/p7/state")

	putFile(t, dir, "passwd", "press:"+hashOfSecret)
	reload()
	panel.Disconnected(packet.NotAuthorized)
}

func TestCommonNameBesideAPlainPort(t *testing.T) {
	cert, key, roots := keyPair(t)
	conf := fmt.Sprintf(`listen: "127.0.0.1:-1", store_dir: %q
		mqtt { listen: "127.0.0.1:-1", plain_listen: "127.0.0.1:-1", js_api_timeout: "1h", use_identity_as_username: true, acl_file: %q
			tls { cert_file: %q, key_file: %q, ca_file: %[3]q, verify: true, timeout: 3600 }
		`, t.TempDir(), putFile(t, t.TempDir(), "acl", "topic read #\npattern dev/%u"), cert, key)
	n, load, _ := startNode(t, conf+"}")
	plain := func() *mqtttest.Client {
		conn, err := net.Dial("tcp", n.Broker.ListenAddr(broker.PortMQTTPlain).String())
		if err != nil {
			t.Fatal(err)
		}
		return mqtttest.New(t, conn, packet.V5)
	}
	if plain().Connect(mqtttest.Connect{Username: "bob"}).Reason == packet.Success {
		t.Error("the plain port needs no login")
	}
	next, err := load(conf + "allow_anonymous: true }")
	if err == nil {
		_, err = n.Reload(next)
	}
	if err != nil {
		t.Fatal(err)
	}
	guest := plain()
	guest.Connect(mqtttest.Connect{})
	guest.Subscribe("dev/+", 0)

	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", n.Broker.ListenAddr(broker.ConnMQTT).String(), &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	bob := mqtttest.Dial(t, conn, packet.V5, mqtttest.Connect{Username: "eve"})
	for _, topic := range []string{"dev/eve", "dev/bob"} {
		bob.Publish(mqtttest.Message{Topic: topic, QoS: 1})
	}
	if got := guest.Receive().Topic; got != "dev/bob" {
		t.Errorf("the first message is on %s", got)
	}
}

func TestMQTTLoginsOverrideNoAuthUser(t *testing.T) {
	for _, key := range []string{"allow_anonymous: false", fmt.Sprintf("password_file: %q", putFile(t, t.TempDir(), "passwd", "press:"+hashOfSecret))} {
		n, _, _ := startNode(t, portsConf(t.TempDir(), "", key)+"\nauthorization { users: [{ user: app, password: p }] }\nno_auth_user: app")
		for _, connType := range []string{broker.ConnMQTT, broker.ConnMQTTWS} {
			if dialMQTT(t, n, connType).Connect(mqtttest.Connect{}).Reason == packet.Success {
				t.Errorf("with %s, %s needs no login", key, connType)
			}
			connectMQTT(t, n, connType, mqtttest.Connect{Username: "app", Password: "p"})
		}
	}
}

// The list names topics as clients write them, and limits responses too.
func TestACLBesideMappingsAndResponses(t *testing.T) {
	acl := putFile(t, t.TempDir(), "acl", "user boss\ntopic #\nuser dev\ntopic write dev/#\ntopic write pub/#\ntopic read req\ntopic write ok")
	for _, mappings := range []string{"", `mappings { "dev.>": "site.dev.>", "door.>": "pub.door.>", "dev.hr": hr }`} {
		n, _, _ := startNode(t, portsConf(t.TempDir(), "", fmt.Sprintf("acl_file: %q", acl))+"\n"+mappings+`
			authorization { users: [{ user: boss, password: p }, { user: dev, password: p,
				permissions: { publish: { allow: ["dev.>", "site.>", "pub.>"] }, allow_responses: true } }] }`)
		boss := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "boss", Username: "boss", Password: "p"})
		dev := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{ClientID: "dev", Username: "dev", Password: "p", Will: &mqtttest.Message{Topic: "dev/will"}})
		dev.Subscribe("req", 0)
		for _, response := range []string{"ok", "gate"} {
			boss.Publish(mqtttest.Message{Topic: "req", Properties: mqtttest.Text(packet.ResponseTopic, response)})
			dev.Receive()
		}
		for topic, want := range map[string]bool{"ok": true, "gate": false, "dev/1": true, "door/1": false, "dev/hr": mappings == ""} {
			if got := dev.Publish(mqtttest.Message{Topic: topic, QoS: 1}); got.Failed() == want {
				t.Errorf("with %q, %s gets %v", mappings, topic, got)
			}
		}
		boss.Subscribe("#", 0)
		dev.Send(mqtttest.Disconnect(packet.DisconnectWithWill, nil))
		if got := boss.Receive().Topic; got != "dev/will" && got != "site/dev/will" {
			t.Errorf("with %q, got %s for the will", mappings, got)
		}
	}
}

func TestMQTTLoginsObeyTheConfiguredLimits(t *testing.T) {
	const (
		limits = `{ publish { deny: "cmd.>" } }`
		users  = "users: [{ user: app, password: p }]"
	)
	for top, keys := range map[string]string{
		"authorization { default_permissions " + limits + ", " + users + " }":                      "",
		"accounts { P { jetstream: enabled, default_permissions " + limits + ", " + users + " } }": ", account: P",
		"authorization { users: [{ user: guest, password: p, permissions " + limits + " }] }":      ", no_auth_user: guest",
	} {
		n, _, _ := startNode(t, portsConf(t.TempDir(), "", "allow_anonymous: true"+keys)+"\n"+top)
		for _, connType := range []string{broker.ConnMQTT, broker.ConnMQTTWS} {
			if got := connectMQTT(t, n, connType, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "cmd/open", QoS: 1}); got != packet.NotAuthorized {
				t.Errorf("with %s, %s answers %v", top, connType, got)
			}
		}
	}
}

func TestReloadClosesMQTTClientsWhoseCertificateNoLongerCounts(t *testing.T) {
	cert, key, roots := keyPair(t)
	other, _, _ := keyPair(t)
	dir := t.TempDir()
	conf := func(ca string, verify bool) string {
		return fmt.Sprintf(`listen: "127.0.0.1:-1", store_dir: %q
			mqtt { listen: "127.0.0.1:-1", js_api_timeout: "1h", tls { cert_file: %q, key_file: %q, ca_file: %q, verify: %v, timeout: 3600 } }`, dir, cert, key, ca, verify)
	}
	n, load, _ := startNode(t, conf(cert, false))
	reload := func(ca string) {
		next, err := load(conf(ca, true))
		if err == nil {
			_, err = n.Reload(next)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	dial := func(certs ...tls.Certificate) *mqtttest.Client {
		conn, err := tls.Dial("tcp", n.Broker.ListenAddr(broker.ConnMQTT).String(), &tls.Config{RootCAs: roots, Certificates: certs})
		if err != nil {
			t.Fatal(err)
		}
		return mqtttest.Dial(t, conn, packet.V5, mqtttest.Connect{})
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	c := dial()
	reload(cert)
	c.Disconnected(packet.NotAuthorized)
	c = dial(pair)
	reload(cert)
	c.Ping()
	reload(other)
	c.Disconnected(packet.NotAuthorized)
}
