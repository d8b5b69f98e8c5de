package mqtt_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

// login is one way to give the user "u" its login. An error ends it, and deny may be empty.
type login func(deny string, err error)

// inEachLogin runs a test for a listed user, one of a password file, and one that another server or a JWT admits.
func inEachLogin(t *testing.T, test func(w *world, set login, listed bool)) {
	for _, kind := range []string{"listed", "file", "admitted"} {
		t.Run(kind, func(t *testing.T) {
			inWorld(t, func(w *world) {
				var decision atomic.Pointer[func() (*broker.Admission, error)]
				if kind == "admitted" {
					w.node.admit = func(_ context.Context, l *broker.Login) (*broker.Admission, error) {
						if l.User == "u" {
							return (*decision.Load())()
						}
						return &broker.Admission{User: &broker.User{Name: l.User}}, nil
					}
					w.node.stop()
					w.node.start()
				}
				test(w, func(deny string, err error) {
					user := broker.User{Name: "u", Password: "p", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: strings.Fields(deny)}}}
					decide := func() (*broker.Admission, error) { return &broker.Admission{User: &user}, err }
					decision.Store(&decide)
					w.node.more = nil
					if kind == "file" {
						acl, _ := mosquitto.ParseACL([]byte("pattern #\nuser u\ntopic deny x" + strings.Repeat("\ntopic deny "+strings.ReplaceAll(deny, ".", "/"), min(len(deny), 1))))
						w.node.logins = &broker.MQTTLogins{ACL: acl, Passwords: map[string]string{}}
						if err == nil {
							w.node.logins.Passwords["u"] = "p"
						}
					} else if kind == "listed" && err == nil {
						w.node.more = []broker.User{user}
					}
					w.node.reload()
					w.node.broker.Reconsider(broker.GlobalAccount)
					time.Sleep(2 * time.Second)
				}, kind != "admitted")
			})
		})
	}
}

func asUser(connect mqtttest.Connect) mqtttest.Connect {
	connect.Username, connect.Password = "u", "p"
	return connect
}

// send publishes each topic at QoS 1, with its name as the payload.
func send(w *world, topics ...string) {
	c := w.dial(asAdmin(mqtttest.Connect{}), false)
	for _, topic := range topics {
		c.Publish(mqtttest.Message{Topic: topic, Payload: topic, QoS: 1})
	}
	c.Disconnect()
}

func TestResumedSessionGetsNothingThatIsDeniedNow(t *testing.T) {
	inEachLogin(t, func(w *world, set login, _ bool) {
		set("", nil)
		c := w.subscribe(w.subscribe(w.dial(asUser(lasting("dev")), false), "a/#", 1), "$share/g/b/#", 1)
		send(w, "a/1", "b/1") // in flight
		c.Disconnect()
		send(w, "a/1", "b/1", "a/2", "b/2")
		for _, step := range [][2]string{{"a.1", "a/2 b/1 b/1 b/2"}, {"b.1", "a/1"}} {
			set(step[0], nil)
			c = w.dial(asUser(lasting("dev")), true)
			w.equal("the messages", strings.Join(takeAll(c), " "), step[1])
			set("", nil)
			c.Disconnect()
			send(w, "a/1", "b/1")
		}
	})
}

func TestEndedLoginLeavesSharedMessagesToOthers(t *testing.T) {
	for _, end := range []error{broker.ErrRevoked, broker.ErrExpired, broker.ErrNotAuthorized} {
		inEachLogin(t, func(w *world, set login, listed bool) {
			set("", nil)
			w.subscribe(w.subscribe(w.dial(asUser(lasting("dev", mqtttest.Int(packet.ReceiveMaximum, 2))), false), "cmd", 1), "$share/g/j/#", 1)
			w.subscribe(w.dial(asAdmin(lasting("worker")), false), "$share/g/j/#", 1).Disconnect()
			send(w, "j/1", "j/2", "j/3")
			set("", end)
			send(w, "j/4", "cmd")
			worker := w.dial(asAdmin(lasting("worker")), true)
			send(w, "j/5")
			w.equal("what the other member gets", takeAll(worker), []string{"j/1", "j/2", "j/3", "j/4", "j/5"})
			set("", nil)
			withdrawn := listed || end == broker.ErrRevoked //nolint:errorlint // the test's own values
			w.equal("whether the session has queued", len(takeAll(w.dial(asUser(lasting("dev")), true))) > 0, !withdrawn)
		})
	}
}

func TestRemovalRecallsSharedMessagesOfAbsentSession(t *testing.T) {
	inEachLogin(t, func(w *world, set login, listed bool) {
		if !listed { // the server cannot know
			return
		}
		set("", nil)
		c := w.subscribe(w.dial(asUser(lasting("dev")), false), "$share/g/j", 1)
		send(w, "j")
		c.Disconnect()
		worker := w.subscribe(w.dial(asAdmin(lasting("worker")), false), "$share/g/j", 1)
		set("", broker.ErrNotAuthorized)
		w.equal("what the other member gets", takeAll(worker), []string{"j"})
	})
}

func TestWaitingMessagesObeyReload(t *testing.T) {
	inEachLogin(t, func(w *world, set login, _ bool) {
		set("", nil)
		c := w.subscribe(w.dial(asUser(mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 1)}), false), "a/#", 1)
		send(w, "a/0", "a/1", "a/2")
		set("a.1", nil)
		w.equal("the messages", takeAll(c), []string{"a/0", "a/2"})
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropRevoked})
	})
}

func TestWaitingDeliveriesObeyReload(t *testing.T) {
	inWorld(t, func(w *world) {
		permit := func(deny ...string) {
			may := broker.SubjectPermission{Allow: []string{"inbox"}, Deny: deny}
			w.node.more = []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Subscribe: may}}}
			w.node.reload()
			time.Sleep(time.Second)
		}
		permit()
		c := w.subscribe(w.dial(asUser(mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 1)}), false), "inbox", 1)
		p := w.node.broker.Account().NewPublisher()
		for _, stored := range []string{"first", "secret", "open"} {
			p.Deliver("inbox", stored, []byte("$JS.ACK.S.C.1.1.1.1.0"), wire.AppendHeader(nil, "Nmqtt-Pub", "1"), []byte(stored))
		}
		p.Flush()
		permit("secret")
		w.equal("the deliveries", takeAll(c), []string{"first", "open"})
	})
}

func TestGuestHasTheAnonymousLinesOfACL(t *testing.T) {
	inWorld(t, func(w *world) {
		acl, _ := mosquitto.ParseACL([]byte("topic a/open\npattern a/%u\nuser admin\ntopic #"))
		w.node.guests, w.node.logins = true, &broker.MQTTLogins{ACL: acl}
		w.node.reload()
		watcher := w.subscribe(w.dial(asAdmin(mqtttest.Connect{}), false), "a/open", 1)
		connect := lasting("dev")
		connect.Will = &mqtttest.Message{Topic: "a/open", Payload: "will", QoS: 1}
		drop(w.subscribe(w.dial(connect, false), "a/+", 1))
		w.receives(watcher, *connect.Will)
		w.node.reload()
		send(w, "a/open", "a/$guest", "a/closed")
		w.equal("the messages", takeAll(w.dial(lasting("dev"), true)), []string{"a/open", "will"})
	})
}

func TestFullSessionLetsCleanMemberGoFirst(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("stuck", mqtttest.Int(packet.ReceiveMaximum, 1)), false), "$share/g/j", 1)
		send(w, "j")
		worker := w.subscriber("$share/g/j", 1)
		send(w, slices.Repeat([]string{"j"}, 20)...)
		w.equal("what the worker gets", len(takeAll(worker)), 20)

		w.dial(mqtttest.Connect{ClientID: "stuck"}, false)
		w.equal("what the worker gets at the end of the session", takeAll(worker), []string{"j"})
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop(nil))
	})
}

func TestSessionsBacklogsCountTogether(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.limits.MaxStore = 1 << 20
		w.node.engine.ServeSessions(w.node.sessionOptions())
		w.subscribe(w.dial(lasting("siren"), false), "alarm", 1).Disconnect()
		gone, c, topics := w.dial(lasting("gone"), false), w.client(), strings.Split("abcdefghijklmnop", "")
		for _, topic := range topics {
			gone.Subscribe(topic, 1)
		}
		gone.Disconnect()
		for _, topic := range slices.Concat([]string{"alarm", "alarm", "alarm"}, topics, topics, topics) {
			c.Publish(mqtttest.Message{Topic: topic, QoS: 1, Payload: strings.Repeat("x", 40<<10)})
		}
		w.equal("the alarms", len(takeAll(w.dial(lasting("siren"), true))), 3)
	})
}

func TestSessionOfRemovedUserFreesItsClientID(t *testing.T) {
	for _, successor := range []mqtttest.Connect{lasting("fridge"), {ClientID: "fridge"}} {
		inEachLogin(t, func(w *world, set login, listed bool) {
			set("", nil)
			w.subscribe(w.dial(asUser(lasting("fridge")), false), "a", 1).Disconnect()
			send(w, "a", "a")
			w.equal("CONNACK beside the user", w.open().Connect(asAdmin(successor)).Reason, packet.NotAuthorized)

			set("", broker.ErrRevoked)
			if !listed {
				w.equal("CONNACK without a list of users", w.open().Connect(asAdmin(successor)).Reason, packet.NotAuthorized)
				return
			}
			c := w.dial(asAdmin(successor), false)
			send(w, "a")
			c.Quiet(time.Second)
			w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded, mqtt.DropDiscarded})
			c.Disconnect()
			if successor.Resume {
				w.dial(asAdmin(successor), true).Quiet(time.Second)
			}
		})
	}
}

func TestImposedEndOfSessionIsALoss(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.opts.SessionExpiry = time.Minute
		w.node.reload()
		w.subscribe(w.dial(lasting("agreed"), false), "a", 1).Disconnect()
		w.v = packet.V311
		w.subscribe(w.dial(mqtttest.Connect{ClientID: "imposed", Resume: true}, false), "b", 1).Disconnect()
		send(w, "a", "b")
		time.Sleep(2 * time.Hour)
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded})
	})
}
