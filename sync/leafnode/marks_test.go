package leafnode

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

const (
	atQoS1 = "NATS/1.0\r\nNmqtt-Pub: 1\r\n\r\n"
	shared = "$share.g.t.>"
)

var noSecret = guard.Access{{Deny: []string{"t.secret"}}}

// session subscribes as the queue of MQTT sessions does. The function takes the subjects that it has got.
func (n *node) session(m broker.SetMember) (*broker.Subscription, func() []string) {
	got := make(chan string, 10)
	sub, err := n.acc.NewHandlerSet(func(m *broker.Msg) { got <- string(m.Subject) }).Handle("t.>", m)
	must(n.t, err)
	synctest.Wait()
	return sub, func() (list []string) {
		for synctest.Wait(); len(got) > 0; {
			list = append(list, <-got)
		}
		return list
	}
}

func (n *node) publishOpenAndSecret() {
	n.acc.Publish("t.open", "", []byte(atQoS1), nil)
	n.acc.Publish("t.secret", "", []byte(atQoS1), nil)
}

func TestMarksCrossBetweenPetioles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{hub.remote("")}})
		for _, ends := range [][2]*node{{hub, edge}, {edge, hub}} {
			here, there := ends[0], ends[1]
			absent, queued := there.session(broker.SetMember{})
			same(t, here.acc.HasInterest("t.open"), false)
			here.publishOpenAndSecret()
			same(t, queued(), "[t.open t.secret]")
			absent.Close()

			connected, got := there.session(broker.SetMember{Queue: shared, Connected: true, Access: noSecret})
			absent, queued = here.session(broker.SetMember{Queue: shared})
			here.publishOpenAndSecret()
			same(t, []any{got(), queued()}, "[[t.open] [t.secret]]")
			connected.Close()
			absent.Close()
			synctest.Wait()
		}
	})
}

func TestNATSServerLearnsNoMarks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		p := hub.join("site", "")
		withheld := make(chan string, 10)
		hub.broker.ServeMQTT(broker.MQTT{Withheld: func(_ *broker.Account, subj []byte) { withheld <- string(subj) }})
		plain, _ := hub.session(broker.SetMember{Access: noSecret})
		hub.session(broker.SetMember{Queue: shared, Access: noSecret})
		hub.session(broker.SetMember{Queue: shared, Access: noSecret, Connected: true})
		plain.Close()
		same(t, p.lines(), "[LS+ t.> LS+ t.> "+shared+" 1 LS+ t.> "+shared+" 2 LS- t.>]")

		for _, args := range []string{"t.open | " + shared, "t.secret | " + shared, "t.secret"} {
			p.say(fmt.Sprintf("HMSG %s %d %[2]d", args, len(atQoS1)), atQoS1)
		}
		same(t, []any{<-withheld, len(withheld)}, "[t.secret 0]")
	})
}

// The leaf has chosen the group, and so has passed over its own members.
func TestSharedMessageWithoutAMemberIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		p := hub.join("site", "")
		var withheld, deserted atomic.Int32
		hub.broker.ServeMQTT(broker.MQTT{
			Withheld: func(*broker.Account, []byte) { withheld.Add(1) },
			Deserted: func(*broker.Account) { deserted.Add(1) },
		})
		send := func(want string, list ...string) {
			t.Helper()
			for _, args := range list {
				p.say(fmt.Sprintf("HMSG %s %d %[2]d", args, len(atQoS1)), atQoS1)
			}
			same(t, []any{withheld.Load(), deserted.Load()}, want)
		}
		hub.session(broker.SetMember{})
		member, _ := hub.session(broker.SetMember{Queue: shared, Access: noSecret, Connected: true})
		send("[1 0]", "t.open | "+shared, "t.secret | "+shared)
		member.Close()
		send("[1 0]", "t.open", "t.open | workers")
		p.say("LMSG t.open | "+shared+" 0", "")
		send("[1 1]", "t.open | "+shared)
		send("[1 2]", "elsewhere | "+shared)
	})
}

func TestVariantsCountAsOneSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{MaxSubs: 1}, Options{Listener: &Listener{}})
		p := hub.join("site", `,"petiole_origins":true`)
		p.say("LS+ a _sys_/s/ 1", "LS+ a", "LS- a _sys_/s/", "LS- a", "LS+ b", "LS+ b _sys_/s/ 1")
		same(t, hub.TooManySubsWith(), "")
		p.say("LS+ c _sys_/s/ 1")
		same(t, hub.TooManySubsWith(), "site")
	})
}
