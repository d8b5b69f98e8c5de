package mqtt

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/subject/transform"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// withUser returns options with one user.
func withUser(p *broker.Permissions) broker.Options {
	return broker.Options{Users: []broker.User{{Name: "plc", Password: "secret", Permissions: p}}}
}

var plc = mqtttest.Connect{ClientID: "plc", Username: "plc", Password: "secret"}

// refusedAs checks that a CONNECT gets the reason code, or before MQTT 5 the return code.
func (r *rig) refusedAs(v packet.Version, connect mqtttest.Connect, reason, code packet.Reason) {
	r.t.Helper()
	if v != packet.V5 {
		reason = code
	}
	c := mqtttest.New(r.t, r.pipe(), v)
	equal(r.t, "CONNACK", c.Connect(connect).Reason, reason)
	equal(r.t, "packets after CONNACK", len(c.Closed()), 0)
}

func TestLogins(t *testing.T) {
	opts := withUser(nil)
	opts.Users = append(opts.Users, broker.User{Name: "nats", Password: "secret", ConnTypes: []string{broker.ConnStandard}})
	inEachVersion(t, opts, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		for _, wrong := range []mqtttest.Connect{{}, {Username: "plc", Password: "guess"}, {Username: "nats", Password: "secret"}} {
			wrong.ClientID = "x"
			r.refusedAs(v, wrong, packet.NotAuthorized, 5)
		}
		r.dial(v, plc)
		synctest.Wait()
		info := r.broker.Conns()[0]
		equal(t, "client", [3]string{info.User, info.MQTTClient, info.MQTTVersion}, [3]string{"plc", "plc", v.String()})
		equal(t, "connections", r.Stats().Connections, 1)
	})
}

func TestPasswordIsTokenOrJWT(t *testing.T) {
	inRig(t, broker.Options{AuthToken: "secret"}, Options{}, func(_ *testing.T, r *rig) { r.dial(packet.V311, plc) })
	admit := func(_ context.Context, l *broker.Login) (*broker.Admission, error) {
		if l.JWT != "eyJ0" || l.MQTTClient != "x" {
			return nil, broker.ErrNotAuthorized
		}
		return &broker.Admission{Expires: time.Now().Add(time.Second)}, nil
	}
	inRig(t, broker.Options{Admit: admit}, Options{}, func(_ *testing.T, r *rig) {
		r.dial(packet.V5, mqtttest.Connect{ClientID: "x", Password: "eyJ0"}).Disconnected(packet.MaximumConnectTime)
	})
}

func TestPermissions(t *testing.T) {
	opts := withUser(&broker.Permissions{
		Publish:   broker.SubjectPermission{Allow: []string{"up.>", "$JS.>"}},
		Subscribe: broker.SubjectPermission{Allow: []string{"down.>", "jobs workers", "$JS.>"}, Deny: []string{"down.secret"}},
	})
	opts.Mappings = []transform.Mapping{{Source: "old", Destinations: []transform.Destination{{Subject: "up.new", Weight: 100}}}}
	inEachVersion(t, opts, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		heard, c := r.listen(">"), r.dial(v, plc)
		for _, topic := range []string{"down/x", "$JS/API/STREAM/DELETE/S"} {
			equal(t, topic, c.Publish(mqtttest.Message{Topic: topic, QoS: 1}), failure(v, packet.NotAuthorized))
			will := plc
			will.Will = &mqtttest.Message{Topic: topic}
			r.refusedAs(v, will, packet.NotAuthorized, 5)
		}
		equal(t, "drops", r.Stats().Dropped[DropDenied], 2)
		if v == packet.V5 {
			m := mqtttest.Message{Topic: "up/x", QoS: 1, Properties: mqtttest.Text(packet.ResponseTopic, "$KV/b/k")}
			equal(t, "a reserved Response Topic", c.Publish(m), packet.NotAuthorized)
		}
		equal(t, "denied messages at a subscriber", len(heard()), 0)

		will := plc
		will.Will = &mqtttest.Message{Topic: "old", QoS: 1}
		r.dial(v, will).Conn.Close()
		equal(t, "the will's subject", heard()[0].subject, "up.new")

		for filter, want := range map[string]bool{"down/#": true, "#": false, "$JS/#": false, "$share/workers/jobs": true, "$share/others/jobs": false} {
			equal(t, filter, !c.Subscribe(filter, 0).Failed(), want)
		}
		for _, subject := range []string{"down", "down.secret", "down.open"} {
			r.broker.Account().Publish(subject, "", nil, nil)
		}
		equal(t, "topic", c.Receive().Topic, "down/open")
	})
}

func TestResponsePermissionCoversTheResponseTopic(t *testing.T) {
	inRig(t, withUser(&broker.Permissions{Responses: &broker.ResponsePermission{}}), Options{}, func(t *testing.T, r *rig) {
		c := r.dial(packet.V5, plc)
		c.Subscribe("ask", 0)
		r.broker.Account().Publish("ask", "_INBOX.1", nil, nil)
		topic, _ := c.Receive().Properties.Bytes(packet.ResponseTopic)
		for _, want := range []packet.Reason{packet.Success, packet.NotAuthorized} {
			equal(t, "the response", c.Publish(mqtttest.Message{Topic: string(topic), QoS: 1}), want)
		}
	})
}

func TestReloadAppliesToConnectedClients(t *testing.T) {
	inRig(t, withUser(nil), Options{}, func(t *testing.T, r *rig) {
		reload := func(o broker.Options) {
			if err := r.broker.Reload(o); err != nil {
				t.Fatal(err)
			}
		}
		c := r.dial(packet.V5, plc)
		c.Subscribe("a", 0)
		reload(withUser(&broker.Permissions{Subscribe: broker.SubjectPermission{Deny: []string{"a"}}}))
		c.Publish(mqtttest.Message{Topic: "a"})
		c.Quiet(time.Second)

		reload(withUser(nil))
		c.Subscribe("a", 0)
		c.Publish(mqtttest.Message{Topic: "a"})
		c.Receive()

		reload(broker.Options{AuthToken: "other"})
		c.Disconnected(packet.NotAuthorized)
	})
}

func TestBadPacketClosesOnlyItsConnection(t *testing.T) {
	limits := broker.Options{MaxPayload: 1000, MaxControlLine: 100}
	inEachVersion(t, limits, Options{RejectQoS2: true}, func(t *testing.T, r *rig, v packet.Version) {
		bystander := r.dial(v, mqtttest.Connect{})
		bystander.Subscribe("#", 0)
		for reason, input := range map[packet.Reason][][]byte{
			packet.PacketTooLarge:   {{0x30, 0xFF, 0xFF, 0xFF, 0x7F}, mqtttest.Message{Topic: "a", Payload: strings.Repeat("x", 1001)}.Encode(v)},
			packet.TopicNameInvalid: {mqtttest.Message{Topic: strings.Repeat(" ", 40)}.Encode(v)},
			packet.MalformedPacket:  {{0x30, 1, 0}, mqtttest.Subscribe(v, 1, nil, mqtttest.Filter{Filter: "a/#/b"})},
			packet.QoSNotSupported:  {mqtttest.Message{Topic: "a", QoS: 2, ID: 1}.Encode(v)},
		} {
			for _, bad := range input {
				c := r.dial(v, mqtttest.Connect{})
				c.Send(bad, mqtttest.Message{Topic: "after"}.Encode(v))
				c.Disconnected(reason)
			}
		}
		bystander.Quiet(time.Second)
		equal(t, "protocol errors", r.broker.Stats().ProtoErrors, 6)
	})
}

func TestSlowConnectIsCutOff(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		c, began := mqtttest.New(t, r.pipe(), packet.V311), time.Now()
		for _, b := range plc.Encode(packet.V311)[:9] {
			c.Send([]byte{b})
			time.Sleep(time.Second)
		}
		c.Closed()
		equal(t, "time until the close", time.Since(began), connectWait)
	})
}

func TestMaxKeepAliveReplacesPings(t *testing.T) {
	inRig(t, broker.Options{PingInterval: time.Second}, Options{MaxKeepAlive: time.Minute}, func(t *testing.T, r *rig) {
		c := mqtttest.New(t, r.pipe(), packet.V5)
		seconds, _ := c.Connect(mqtttest.Connect{}).Properties.Int(packet.ServerKeepAlive)
		equal(t, "Server Keep Alive", seconds, 60)
		c.Quiet(89 * time.Second)
		c.Ping()
		c.Quiet(89 * time.Second)
		c.Disconnected(packet.KeepAliveTimeout)
	})
}

func TestConnectBeyondMaxConnectionsIsAnswered(t *testing.T) {
	inEachVersion(t, broker.Options{MaxConn: 1}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		first := r.dial(v, mqtttest.Connect{})
		surplus, silent := mqtttest.New(t, r.pipe(), v), mqtttest.New(t, r.pipe(), v)
		want := packet.Reason(3)
		if v == packet.V5 {
			want = packet.QuotaExceeded
		}
		equal(t, "the reason", surplus.Connect(mqtttest.Connect{ClientID: "client"}).Reason, want)
		equal(t, "further packets", len(surplus.Closed())+len(silent.Closed()), 0)
		first.Ping()
	})
}
