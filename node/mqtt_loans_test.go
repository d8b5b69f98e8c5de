//go:build !windows

package node

import (
	"log/slog"
	"testing"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

func TestStopReturnsLoansAndCrashReportsThem(t *testing.T) {
	const count = 300
	conf := portsConf(t.TempDir(), "", "")
	n, _, _ := startNode(t, conf)
	away := mqtttest.Connect{ClientID: "away", Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 3600)}
	c := connectMQTT(t, n, broker.ConnMQTT, away)
	c.Subscribe("$share/g/j", 1)
	c.Disconnect()
	c = connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{})
	for range count {
		c.Send(mqtttest.Message{Topic: "j", QoS: 1, ID: c.NewID()}.Encode(packet.V5))
	}
	for range count {
		c.Expect(packet.Puback)
	}
	c.Subscribe("$share/g/j", 1)
	for range count {
		c.Expect(packet.Publish)
	}
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	n, _, _ = startNode(t, conf)
	c = connectMQTT(t, n, broker.ConnMQTT, away)
	for range count {
		c.Receive()
	}
	if loss := n.MQTTLoss(); loss != nil {
		t.Errorf("after a stop the loss is %+v", loss)
	}

	n.mqtt.loans.add(1)
	n.mqtt.loans.save()
	openMQTTLoans(n.Engine.Meta(), slog.New(slog.DiscardHandler), n.journal) // as the start after a crash does
	if loss := n.MQTTLoss(); loss == nil || !loss.AtLeast {
		t.Errorf("after a crash the loss is %+v", loss)
	}
}
