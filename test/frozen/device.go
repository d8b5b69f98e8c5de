//go:build linux

package frozen

import (
	"bufio"
	"fmt"
	"math"
	"net"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// What the edge keeps for MQTT.
var (
	Queued   = mqtttest.Message{Topic: "job/press", Payload: "start", QoS: 1, ID: 1}
	Retained = mqtttest.Message{Topic: "state/press", Payload: "on", QoS: 1, ID: 2, Retain: true}
)

// Device is an MQTT client whose session never expires.
type Device struct {
	net.Conn
	in      *bufio.Reader
	Resumed bool
}

// Connect connects a device to the edge.
func (c *Company) Connect(id string) (*Device, error) {
	conn, err := net.DialTimeout("tcp", c.Addrs["mqtt"], rig.Patience)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(rig.Patience)) // the next read fails too
	d := &Device{Conn: conn, in: bufio.NewReader(conn)}
	connect := mqtttest.Connect{ClientID: id, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, math.MaxUint32)}
	ack, err := d.Ask(connect.Encode(packet.V5), packet.Connack)
	d.Resumed = ack.SessionPresent
	return d, err
}

// Subscribe returns the packet for a subscription at QoS 1.
func Subscribe(topic string) []byte {
	return mqtttest.Subscribe(packet.V5, 1, nil, mqtttest.Filter{Filter: topic, Options: 1})
}

// Ask sends a request, which may be empty, and returns the next packet of a type.
func (d *Device) Ask(request []byte, answer packet.Type) (got mqtttest.Packet, err error) {
	_, err = d.Write(request)
	for err == nil && got.Type != answer {
		got, err = mqtttest.Read(d.in, packet.V5)
	}
	if err == nil && got.Reason >= packet.UnspecifiedError {
		err = fmt.Errorf("%v has the code %v", answer, got.Reason)
	}
	return got, err
}
