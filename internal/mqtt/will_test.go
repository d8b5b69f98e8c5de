package mqtt_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/subject/transform"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// watchWills returns a client that subscribes to the topics below "will".
func (n *node) watchWills() *mqtttest.Client {
	c := mqtttest.Dial(n.t, n.pipe(), packet.V5, mqtttest.Connect{ClientID: "watcher"})
	c.Subscribe("will/+", 0)
	return c
}

// onlyWill checks that the watcher gets the will of the given user, and no other.
func onlyWill(t *testing.T, watcher *mqtttest.Client, user string) {
	t.Helper()
	if m := watcher.Receive(); m.Topic != "will/"+user || len(m.Properties) > 0 {
		t.Errorf("got %+v, want the will of %q", m, user)
	}
	watcher.Quiet(time.Hour)
}

func TestWillNeedsCurrentRights(t *testing.T) {
	const kept = "kept 100%"
	denied := &broker.Permissions{Publish: broker.SubjectPermission{Deny: []string{"will.>"}}}
	before := []broker.User{{Name: kept, Password: "p"}, {Name: "denied", Password: "p"}, {Name: "removed", Password: "p"}}
	after := []broker.User{before[0], {Name: "denied", Password: "p", Permissions: denied}}
	for _, how := range []string{"reload", "restart", "external login"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNode(t, mqtt.Options{})
				reload := func(users []broker.User) {
					n.more = users
					o := n.options()
					if how == "external login" {
						o.Admit = func(_ context.Context, l *broker.Login) (*broker.Admission, error) { return l.Listed() }
					}
					n.check(n.broker.Reload(o))
					synctest.Wait()
				}
				reload(before)
				var clients []*mqtttest.Client
				for _, u := range before {
					connect := mqtttest.Connect{Username: u.Name, Password: "p", Will: &mqtttest.Message{Topic: "will/" + u.Name, Payload: "gone", QoS: 1}}
					if how == "restart" {
						connect.Properties, connect.Will.Properties = mqtttest.Int(packet.SessionExpiry, 600), mqtttest.Int(packet.WillDelay, 60)
					}
					clients = append(clients, mqtttest.Dial(t, n.pipe(), packet.V5, connect))
				}
				if how == "restart" {
					n.stop()
					n.more = after
					n.start()
					watcher := n.watchWills()
					time.Sleep(2 * time.Minute)
					onlyWill(t, watcher, kept)
					return
				}
				watcher := n.watchWills()
				reload(after)
				for _, c := range clients {
					c.Conn.Close()
				}
				onlyWill(t, watcher, kept)
			})
		})
	}
}

func TestTakeoverWaitsForDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, mqtt.Options{})
		watcher := n.watchWills()
		for _, expiry := range []uint32{0, 600} {
			connect := mqtttest.Connect{
				ClientID: "c", Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, expiry), Will: &mqtttest.Message{Topic: "will/c"},
			}
			old, next := mqtttest.Dial(t, n.pipe(), packet.V5, connect), mqtttest.New(t, n.pipe(), packet.V5)
			next.Send(connect.Encode(packet.V5))
			synctest.Wait() // the server reads the new CONNECT before the DISCONNECT
			old.Disconnect()
			next.Expect(packet.Connack)
			watcher.Quiet(time.Hour)

			last := mqtttest.Dial(t, n.pipe(), packet.V5, connect) // a silent connection is taken over
			onlyWill(t, watcher, "c")
			last.Disconnect()
		}
	})
}

// delayedWill connects a client whose will on the topic is due a minute after its connection.
func delayedWill(w *world, id, topic string) *mqtttest.Client {
	connect := lasting(id)
	connect.Will = &mqtttest.Message{Topic: topic, Properties: mqtttest.Int(packet.WillDelay, 60)}
	return w.dial(connect, false)
}

func TestWillFollowsThePresentMappings(t *testing.T) {
	for _, c := range []struct {
		before, after []transform.Mapping
		want          []mqtttest.Message
	}{
		{mapping("w", "v1"), mapping("w", "v2"), []mqtttest.Message{{Topic: "v2"}}},
		{mapping("w", "v1"), mapping("v1", "v2"), []mqtttest.Message{{Topic: "w"}}},
		{nil, mapping("w", "v2"), []mqtttest.Message{{Topic: "v2"}}},
		{nil, mapping("w", "denied"), nil},
	} {
		inWorld(t, func(w *world) {
			w.node.mappings = c.before
			w.node.reload()
			drop(delayedWill(w, "dev", "w"))
			w.node.stop()
			w.node.mappings = c.after
			w.node.start()
			watcher := w.subscribe(w.dial(asAdmin(mqtttest.Connect{}), false), "#", 0)
			time.Sleep(2 * time.Minute)
			w.receives(watcher, c.want...)
		})
	}
}

func TestWillObeysPatternsWithItsClientID(t *testing.T) {
	inWorld(t, func(w *world) {
		drop(delayedWill(w, "dev 1%", "dev/dev 1%"))
		drop(delayedWill(w, "dev 2", "dev/boiler"))
		acl, _ := mosquitto.ParseACL([]byte("pattern read #\npattern write dev/%c"))
		w.node.logins = &broker.MQTTLogins{ACL: acl}
		w.node.reload()
		watcher := w.subscriber("#", 0)
		time.Sleep(2 * time.Minute)
		w.receives(watcher, mqtttest.Message{Topic: "dev/dev 1%"})
	})
}

func TestTakeoverWaitsForMessages(t *testing.T) {
	inWorld(t, func(w *world) {
		watcher, connect := w.subscriber("t", 0), mqtttest.Connect{ClientID: "c"}
		old, next := w.dial(connect, false), w.open()
		next.Send(connect.Encode(w.v))
		synctest.Wait() // the server reads the new CONNECT first
		old.Send(mqtttest.Message{Topic: "t"}.Encode(w.v))
		old.Disconnect()
		next.Expect(packet.Connack)
		w.receives(watcher, mqtttest.Message{Topic: "t"})
	})
}
