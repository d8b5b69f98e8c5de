package storage

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"reflect"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/mqtttest"
	"petiole/storage"
)

// mqttNode is an edge on a simulated disk that serves MQTT.
type mqttNode struct {
	*testing.T
	m      *machine
	broker broker.Options
	limits mqttsession.Limits
	quota  int64 // for all file streams

	srv      *broker.Server
	e        *jetstream.Engine
	sessions mqttsession.Service
}

// withMQTT runs a test in a bubble, on a node whose stream S captures "p.>".
func withMQTT(t *testing.T, seed uint64, test func(*mqttNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &mqttNode{T: t, m: newMachine(t, seed, 0)}
		defer n.m.close()
		n.start()
		defer n.crash(false)
		_, err := n.e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"p.>"}})
		n.check(err)
		test(n)
	})
}

func (n *mqttNode) check(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func (n *mqttNode) equal(what string, got, want any) {
	n.Helper()
	if !reflect.DeepEqual(got, want) {
		n.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}

func (n *mqttNode) start() {
	n.m.boot()
	o := n.broker
	o.NoListen, o.JetStream = true, true
	var err error
	n.srv, n.e, err = enginetest.Open(o, jetstream.Options{Dir: n.m.dir, FS: n.m.fs(), SegmentSize: 64 << 10, SweepSlice: 8, MaxStore: n.quota, OnFail: func(error) {}})
	n.check(err)
	server := mqtt.New(n.srv, mqtt.Options{})
	server.UseRetained(n.e)
	n.sessions = n.e.ServeSessions(mqttsession.Options{Limits: n.limits, PublishWill: server.PublishWill})
	server.UseSessions(n.sessions)
	n.check(n.srv.Start())
}

// crash ends the node by a power cut or a kill.
func (n *mqttNode) crash(power bool) {
	n.m.powerOff()
	_ = n.e.Close() // the disk is off
	n.check(n.srv.Shutdown(context.Background()))
	time.Sleep(10 * time.Second) // let the timers of the closed connections end
	synctest.Wait()
	n.check(n.m.next(power))
}

func (n *mqttNode) restart() {
	n.crash(true)
	n.start()
}

func (n *mqttNode) pipe() net.Conn {
	conn, err := n.srv.InProcessMQTT()
	n.check(err)
	return conn
}

// lasting is a CONNECT for a session that outlives its connection.
func lasting(id string, seconds uint32) mqtttest.Connect {
	return mqtttest.Connect{ClientID: id, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, seconds)}
}

func (n *mqttNode) dial(connect mqtttest.Connect, present bool) *mqtttest.Client {
	n.Helper()
	c := mqtttest.New(n.T, n.pipe(), packet.V5)
	ack := c.Connect(connect)
	n.equal("reason and Session Present of "+connect.ClientID, []any{ack.Reason, ack.SessionPresent}, []any{packet.Success, present})
	return c
}

// publish sends payloads at QoS 1.
func (n *mqttNode) publish(topic string, payloads ...string) {
	n.Helper()
	c := n.dial(mqtttest.Connect{}, false)
	for _, p := range payloads {
		n.equal("PUBACK", c.Publish(mqtttest.Message{Topic: topic, Payload: p, QoS: 1}), packet.Success)
	}
	c.Disconnect()
}

// gets checks that a client gets these payloads, and no more.
func (n *mqttNode) gets(c *mqtttest.Client, payloads ...string) {
	n.Helper()
	for _, p := range payloads {
		n.equal("payload", c.Receive().Payload, p)
	}
	c.Quiet(time.Second)
}

// stored returns the messages in a stream.
func (n *mqttNode) stored(name string) (list []storage.Message) {
	synctest.Wait()
	s, _ := n.e.Stream(name)
	n.check(s.Range(0, func(m storage.Message) bool { list = append(list, m); return true }))
	return list
}

func (n *mqttNode) captured() (payloads string) {
	for _, m := range n.stored("S") {
		payloads += string(m.Data)
	}
	return payloads
}

func TestMQTTQueueSurvivesPowerCuts(t *testing.T) {
	withMQTT(t, 1, func(n *mqttNode) {
		c := n.dial(lasting("c", 3600), false)
		c.SubscribeAll(mqtttest.Int(packet.SubscriptionID, 7), mqtttest.Filter{Filter: "q/#", Options: 1 | mqtttest.NoLocal})
		n.restart()
		n.publish("q", "1")
		n.check(n.e.Checkpoint())
		n.publish("q/a", "2")
		n.restart()

		c = n.dial(lasting("c", 3600), true)
		first := c.Expect(packet.Publish)
		id, _ := first.Properties.Int(packet.SubscriptionID)
		n.equal("first delivery", []any{first.Topic, first.Dup, id}, []any{"q", false, uint32(7)})
		n.restart()
		c = n.dial(lasting("c", 3600), true)
		again := c.Receive()
		n.equal("resend", []any{again.ID, again.Dup}, []any{first.ID, true})
		c.Publish(mqtttest.Message{Topic: "q", Payload: "own", QoS: 1})
		n.dial(mqtttest.Connect{}, false).Publish(mqtttest.Message{Topic: "q", Payload: "QoS 0"})
		n.gets(c, "2", "QoS 0")
		c.Disconnect()
		n.equal("messages in the queue", len(n.stored(api.MQTTQueue)), 0)
	})
}

func TestMQTTWillsAndExpiry(t *testing.T) {
	withMQTT(t, 2, func(n *mqttNode) {
		withWill := func(c mqtttest.Connect, delay uint32) mqtttest.Connect {
			c.Will = &mqtttest.Message{Topic: "p/will", Payload: c.ClientID, QoS: 1, Properties: mqtttest.Int(packet.WillDelay, delay)}
			return c
		}
		n.dial(withWill(mqtttest.Connect{ClientID: "a"}, 0), false)
		polite := n.dial(withWill(mqtttest.Connect{ClientID: "-"}, 0), false)
		time.Sleep(6 * time.Minute) // both wills are stored
		polite.Disconnect()
		n.dial(withWill(lasting("b", 600), 100), false)
		n.dial(withWill(lasting("c", 200), 999), false)
		n.dial(withWill(lasting("resumes", 600), 100), false)
		n.restart()
		n.equal("wills at the start", n.captured(), "a")
		n.dial(lasting("resumes", 600), true)
		time.Sleep(50 * time.Second)
		n.restart() // takes 10 s
		time.Sleep(39 * time.Second)
		n.equal("wills before the delay", n.captured(), "a")
		time.Sleep(2 * time.Second)
		n.equal("wills after the delay", n.captured(), "ab")
		time.Sleep(100 * time.Second)
		n.equal("wills after the session's end", n.captured(), "abc")
		n.restart()
		n.dial(lasting("c", 200), false)
		n.dial(withWill(lasting("b", 600), 0), true)
		n.dial(lasting("b", 600), true)
		n.equal("wills after a takeover", n.captured(), "abcb")
	})
}

func TestMQTTSessionLimits(t *testing.T) {
	withMQTT(t, 3, func(n *mqttNode) {
		n.limits = mqttsession.Limits{MaxSessions: 1, MaxQueued: 20}
		n.broker.Users = []broker.User{{Name: "anna", Password: "pw"}, {Name: "ben", Password: "pw"}}
		n.broker.NoAuthUser, n.quota = "anna", 500
		n.restart()
		advisories := make(chan api.MQTTDropped, 9)
		_, err := n.srv.Account().Handle(api.MQTTDroppedSubject, func(m *broker.Msg) {
			var doc api.MQTTDropped
			_ = json.Unmarshal(m.Data, &doc) // the comparison below fails too
			doc.Event = api.Event{}
			advisories <- doc
		})
		n.check(err)
		c := n.dial(lasting("c", 60), false)
		c.Subscribe("q", 1)
		refusal := func(connect mqtttest.Connect) packet.Reason {
			return mqtttest.New(n.T, n.pipe(), packet.V5).Connect(connect).Reason
		}
		n.equal("a second session", refusal(lasting("d", 60)), packet.QuotaExceeded)
		n.equal("another user's clean start", refusal(mqtttest.Connect{ClientID: "c", Username: "ben", Password: "pw"}), packet.NotAuthorized)
		c.Disconnect()

		var payloads []string
		for i := range 23 {
			payloads = append(payloads, strconv.Itoa(i))
		}
		n.publish("q", payloads...)
		n.equal("advisory", <-advisories, api.MQTTDropped{Limit: "max_queued", Filter: "q", Messages: 3})
		n.publish("p/1", "the queue leaves the quota to other streams")
		n.equal("drops", n.e.SessionStats()[broker.GlobalAccount].Dropped, uint64(3))
		list, err := n.sessions.List(n.Context(), broker.GlobalAccount)
		n.check(err)
		n.equal("sessions", list, []mqttsession.Info{{ClientID: "c", Owner: "anna", Subscriptions: 1, Queued: 20, ExpiresIn: 59 * time.Second}})
		c = n.dial(lasting("c", 60), true)
		n.equal("the oldest message that is left", c.Expect(packet.Publish).Payload, "3")

		n.check(n.sessions.Remove(n.Context(), broker.GlobalAccount, "c"))
		c.Disconnected(packet.AdministrativeAction)
		n.equal("messages after the removal, which takes three records", len(n.stored(api.MQTTQueue)), 0)
		n.equal("removing it again", errors.Is(n.sessions.Remove(n.Context(), broker.GlobalAccount, "c"), mqttsession.ErrNotFound), true)
	})
}

func TestMQTTStoredFiltersObeyNewPermissions(t *testing.T) {
	withMQTT(t, 4, func(n *mqttNode) {
		n.broker.Users, n.broker.NoAuthUser = []broker.User{{Name: "anna", Password: "pw"}}, "anna"
		n.restart()
		c := n.dial(lasting("c", 600), false)
		c.Subscribe("q/+", 2)
		c.Subscribe("r", 2)
		c.Disconnect()
		n.publish("q/secret", "denied")
		n.publish("r", "denied")
		n.publish("q/open", "allowed")
		n.broker.Users = []broker.User{{Name: "anna", Password: "pw", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: []string{"q.secret", "r"}}}}}
		n.restart()
		c = n.dial(lasting("c", 600), true)
		n.gets(c, "allowed")
		n.equal("UNSUBACK", c.Unsubscribe("r", "q/+"), []packet.Reason{packet.Success, packet.Success})
		n.equal("messages in the queue", len(n.stored(api.MQTTQueue)), 0)
	})
}

func TestMQTTSharedSubscriptionOfPersistentSessions(t *testing.T) {
	withMQTT(t, 5, func(n *mqttNode) {
		away, here := n.dial(lasting("away", 600), false), n.dial(lasting("here", 600), false)
		away.Subscribe("$share/g/q", 1)
		here.Subscribe("$share/g/q", 1)
		away.Disconnect()
		n.dial(mqtttest.Connect{}, false).Publish(mqtttest.Message{Topic: "q", Payload: "QoS 0"})
		n.gets(here, "QoS 0")
		n.publish("q", "1", "2")
		n.gets(here, "1", "2")
		here.Disconnect()
		n.publish("q", "3")
		n.restart()
		n.gets(n.dial(lasting("away", 600), true), "3")
		n.gets(n.dial(lasting("here", 600), true))
	})
}

func TestMQTTQueueCanBePurgedAndDeleted(t *testing.T) {
	withMQTT(t, 6, func(n *mqttNode) {
		request := func(op, body string) (code int) {
			answer := make(chan []byte, 1)
			sub, err := n.srv.Account().Handle("answer", func(m *broker.Msg) { answer <- append([]byte(nil), m.Data...) })
			n.check(err)
			defer sub.Close()
			p := n.srv.Account().NewPublisherFor(&broker.ClientInfo{ID: 1})
			p.Publish("$JS.API.STREAM."+op+"."+api.MQTTQueue, "answer", nil, []byte(body))
			p.Flush()
			var res struct{ Error api.Error }
			n.check(json.Unmarshal(<-answer, &res))
			return res.Error.Code
		}
		c := n.dial(lasting("c", 600), false)
		c.Subscribe("q", 1)
		c.Disconnect()
		n.publish("q", "purged")
		n.equal("update", request("UPDATE", `{"name":"$MQTT_msgs","subjects":["x"]}`), 500)
		n.equal("purge", request("PURGE", ""), 0)
		for range 2 { // the queue obeys no header that is meant for streams
			n.srv.Account().Publish("q", "", []byte("NATS/1.0\r\nNmqtt-Pub: 1\r\nNats-Msg-Id: 1\r\nNats-Expected-Stream: S\r\n\r\n"), []byte("NATS"))
		}
		c = n.dial(lasting("c", 600), true)
		n.gets(c, "NATS", "NATS")
		n.equal("delete", request("DELETE", ""), 0)
		c.Disconnected(packet.ServerBusy)
		n.equal("create", request("CREATE", `{"name":"$MQTT_msgs"}`), 500)
		n.dial(lasting("c", 600), false)
	})
}

func TestMQTTRetainedMessagesResumeAfterPowerCut(t *testing.T) {
	withMQTT(t, 7, func(n *mqttNode) {
		const topics = mqttsession.MaxPush + 2
		pub := n.dial(mqtttest.Connect{}, false)
		for i := range topics {
			pub.Send(mqtttest.Message{Topic: "q/" + strconv.Itoa(i), Payload: strconv.Itoa(i), QoS: 2, Retain: true, ID: uint16(i + 1)}.Encode(packet.V5))
		}
		pub.Answer(packet.Pubrec, topics)
		connect := lasting("c", 600)
		connect.Properties = connect.Properties.AppendInt(packet.ReceiveMaximum, 2)
		c := n.dial(connect, false)
		c.Subscribe("q/+", 2)
		first := c.Receive()
		n.equal("first message", []any{first.Payload, first.QoS, first.Retain}, []any{"0", uint8(2), true})
		n.publish("q/0", "live")
		n.restart()

		c = n.dial(lasting("c", 600), true)
		for i := 1; i < topics; i++ {
			p := c.Expect(packet.Publish)
			n.equal("retained message", []any{p.Payload, p.Retain}, []any{strconv.Itoa(i), true})
		}
		n.equal("the message after the retained ones", c.Expect(packet.Publish).Payload, "live")

		c.Subscribe("r", 1)
		time.Sleep(10 * time.Minute) // the log and the checkpoints come to rest
		n.m.cutWithin(1)
		c.Subscribe("r", 1) // an unchanged subscription writes nothing
		time.Sleep(10 * time.Second)
		n.equal("the log was written", n.m.off.Load(), false)
	})
}
