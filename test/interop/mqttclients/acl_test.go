package mqttclients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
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
	passwords, acl := filepath.Join(dir, "passwd"), filepath.Join(dir, "acl")
	check(t, os.WriteFile(acl, []byte(accessList), 0o600))
	check(t, exec.Command("mosquitto_passwd", "-c", "-b", passwords, "admin", "secret").Run())
	check(t, exec.Command("mosquitto_passwd", "-H", "sha512", "-b", passwords, "bob", "secret").Run())

	port := freePort(t)
	startMosquitto(t, port, fmt.Sprintf("password_file %s\nacl_file %s", passwords, acl))
	e := startEdgeWithFiles(t, programs, freePort(t), passwords, acl, "")
	equal(t, "the edge's rights", rightsAt(t, e.mqttPort), rightsAt(t, port))
}

// rightsAt lists for each client which topics it may publish to, and which messages its filter "#" gets.
func rightsAt(t *testing.T, port string) string {
	dial := func() *mqtttest.Client { return dialPort(t, port, packet.V5) }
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
