package mqttclients

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/test/faults/rig"
)

const accessList = `topic read public/#
pattern write dev/%c/#
pattern readwrite home/%u/+
pattern deny dev/+/firmware
pattern read end

user admin
topic #
topic deny hr/#

user bob
topic write Hall 1/v1.2
topic read dev/+/bar
`

// sameRights gives mosquitto and the edge the same files, and compares what each client may do.
func sameRights(t *testing.T, programs rig.Programs) {
	dir := t.TempDir()
	passwords, acl, conf := filepath.Join(dir, "passwd"), filepath.Join(dir, "acl"), filepath.Join(dir, "mosquitto.conf")
	check(t, os.WriteFile(acl, []byte(accessList), 0o600))
	check(t, exec.Command("mosquitto_passwd", "-c", "-b", passwords, "admin", "secret").Run())
	check(t, exec.Command("mosquitto_passwd", "-H", "sha512", "-b", passwords, "bob", "secret").Run())

	port := freePort(t)
	check(t, os.WriteFile(conf, fmt.Appendf(nil, "user root\nlistener %s 127.0.0.1\nallow_anonymous true\npassword_file %s\nacl_file %s\n", port, passwords, acl), 0o600))
	peer := exec.CommandContext(t.Context(), "mosquitto", "-c", conf)
	check(t, peer.Start())
	t.Cleanup(func() { peer.Wait() }) // the context has ended by then

	e := &edge{Site: &rig.Site{Dir: t.TempDir(), Programs: programs}, mqttPort: freePort(t)}
	check(t, e.Prepare())
	check(t, e.WriteEdgeConfig(fmt.Sprintf(`mqtt { listen: "127.0.0.1:%s", js_api_timeout: "1m", allow_anonymous: true, password_file: %q, acl_file: %q }`, e.mqttPort, passwords, acl)))
	check(t, e.StartEdge())
	t.Cleanup(func() { check(t, e.Edge.Stop(rig.StopTimeout)) })
	equal(t, "the edge's rights", rightsAt(t, e.mqttPort), rightsAt(t, port))
}

// rightsAt lists for each client which topics it may publish to, and which messages its filter "#" gets.
func rightsAt(t *testing.T, port string) string {
	dial := func() *mqtttest.Client {
		for end := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) { // mosquitto does not say when it listens
			conn, err := net.Dial("tcp", "127.0.0.1:"+port)
			if err == nil {
				return mqtttest.New(t, conn, packet.V5)
			} else if time.Now().After(end) {
				t.Fatal(err)
			}
		}
	}
	topics := []string{"public", "public/x", "dev/a/bar", "dev/b/bar", "dev/a/firmware", "home/bob/x", "home/admin/x", "home/bob/x/y", "Hall 1/v1.2", "hr", "hr/pay"}
	admin := dial()
	admin.Connect(mqtttest.Connect{ClientID: "admin", Username: "admin", Password: "secret"})
	var out strings.Builder
	for _, login := range []mqtttest.Connect{
		{ClientID: "a"},
		{ClientID: "b", Username: "bob", Password: "secret"},
		{ClientID: "c", Username: "admin", Password: "secret"},
		{ClientID: "d", Username: "bob", Password: "wrong"},
		{ClientID: "e", Username: "nobody", Password: "secret"},
	} {
		c := dial()
		if c.Connect(login).Reason.Failed() {
			fmt.Fprintf(&out, "\n%s is refused", login.ClientID)
			continue
		}
		fmt.Fprintf(&out, "\n%s writes", login.ClientID)
		for _, topic := range topics {
			if !c.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
				fmt.Fprintf(&out, " %q", topic)
			}
		}
		fmt.Fprintf(&out, ", subscribes with %v, and reads", c.Subscribe("#", 0))
		for _, topic := range append(topics, "end") {
			admin.Publish(mqtttest.Message{Topic: topic, QoS: 1})
		}
		for m := c.Receive(); m.Topic != "end"; m = c.Receive() {
			fmt.Fprintf(&out, " %q", m.Topic)
		}
		c.Disconnect()
	}
	return out.String()
}
