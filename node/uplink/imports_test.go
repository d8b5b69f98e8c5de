//go:build !windows

package uplink

import (
	"context"
	"fmt"
	"net"
	"testing"

	"petiole/internal/config"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node"
)

// Clients can publish between the end of the link and the end of their connections. Nothing takes a
// write to an import to the hub then, so the edge must not acknowledge it.
func TestStopHoldsWritesToImports(t *testing.T) {
	silentHub, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silentHub.Close()

	var device *mqtttest.Client
	published := false
	publish := func() {
		device.Send(mqtttest.Message{Topic: "jobs/done", QoS: 1, ID: device.NewID()}.Encode(packet.V311))
		device.Ping() // the edge has read the message
		published = true
	}
	program := node.Program{Program: config.Edge, Hooks: func(n *node.Node) node.Hooks {
		u := New(n)
		hooks := u.Hooks()
		hooks.StartLink = func() (*node.Link, error) {
			link, err := u.startLink()
			if err == nil {
				closeLink := link.Close
				link.Close = func(ctx context.Context) error {
					defer publish()
					return closeLink(ctx)
				}
			}
			return link, err
		}
		return hooks
	}}
	n, stop := startStoppable(t, program, head+fmt.Sprintf(`jetstream { store_dir: %q }
mqtt { listen: "127.0.0.1:-1" }
hub { urls: ["quic://%s"] }
link { carrier: quic }
imports: [{ stream: JOBS, filter: "jobs.>" }]
`, t.TempDir(), silentHub.LocalAddr()))
	conn, err := n.Broker.InProcessMQTT()
	if err != nil {
		t.Fatal(err)
	}
	device = mqtttest.Dial(t, conn, packet.V311, mqtttest.Connect{})
	if reason := device.Publish(mqtttest.Message{Topic: "other", QoS: 1}); reason != packet.Success {
		t.Errorf("a message before the stop got %v", reason)
	}
	stop()
	if unread := device.Closed(); !published || len(unread) > 0 {
		t.Errorf("the write was sent: %t; it was answered with %+v", published, unread)
	}
}
