//go:build !windows

package node

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/storagetool"
)

// The backup is that of a running edge of release 0.3. Its checkpoint has the messages "1", and its log the
// messages "2". The client "busy" has a message in flight, and "late" is connected, with a will.
func TestSessionsOfAnEarlierReleaseResume(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	if _, err := storagetool.Restore(t.Context(), "testdata/3560237/sessions.backup", dir, storagetool.RestoreOptions{Program: "edge"}); err != nil {
		t.Fatal(err)
	}
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", store_dir: %q, authorization { users: [{user: dev, password: p}] } %s`, dir, mqttBlock))
	testwait.Until(t, "the will", func() bool { return queued(t, n, "away") == 3 })
	publisher := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{Username: "dev", Password: "p"})
	for _, c := range []struct{ id, topic, want string }{
		{"late", "jobs", ""}, {"member", "jobs", "1 2"}, {"away", "cmd/end", "1 2 gone"}, {"busy", "cmd/end", "1 2 gone"},
	} {
		wake(t, device(t, n, c.id, "dev", "p"), publisher, c.topic, c.want)
	}
}

// Release 0.3 ignored the no_auth_user of WebSocket for MQTT. So its sessions are like those from before the reload.
func TestWebSocketUserInheritsSessionsOfAnEarlierRelease(t *testing.T) {
	const users = `
		no_auth_user: local
		authorization { users: [{ user: local, password: p }, { user: viewer, password: p, permissions { publish { deny: ">" } } }] }`
	dir := t.TempDir()
	n, load, _ := startNode(t, portsConf(dir, "", "")+users)
	leaveSession(t, n, "page", "", "")
	leaveSession(t, n, "valve", "", "")
	next, err := load(portsConf(dir, "no_auth_user: viewer", "") + users)
	if err == nil {
		_, err = n.Reload(next)
	}
	if err != nil {
		t.Fatal(err)
	}
	publisher := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{})
	publisher.Publish(mqtttest.Message{Topic: "cmd/1", Payload: "1", QoS: 1})
	wake(t, device(t, n, "valve", "", ""), publisher, "cmd/end", "1")

	resume := mqtttest.Connect{ClientID: "valve", Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 3600)}
	if ack := dialMQTT(t, n, broker.ConnMQTTWS).Connect(resume); ack.Reason != packet.NotAuthorized {
		t.Errorf("a page asks for a session that its owner has resumed, and gets %v", ack.Reason)
	}
	resume.ClientID = "page"
	page := connectMQTT(t, n, broker.ConnMQTTWS, resume)
	if got := page.Receive().Payload; got != "1" {
		t.Errorf("the page got %q", got)
	}
	if got := page.Publish(mqtttest.Message{Topic: "cmd/open", QoS: 1}); got != packet.NotAuthorized {
		t.Errorf("the page publishes, and gets %v", got)
	}

	next, err = load(portsConf(dir, "no_auth_user: viewer", "") + `
		no_auth_user: local
		accounts { A { jetstream: enabled, users: [{ user: local, password: p }] }, B { jetstream: enabled, users: [{ user: viewer, password: p }] } }`)
	if err != nil || !strings.Contains(fmt.Sprint(next.Warnings), "cannot reach their sessions") {
		t.Errorf("a user of another account causes no warning: %v", err)
	}
}
