package leafnode

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/pending"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// newAccountHub returns a hub whose account B imports the stream "events" and the service "price" of
// account A. The users have the names of their accounts.
func newAccountHub(t *testing.T) (a, b *node) {
	var exporter, importer broker.AccountOptions
	exporter.Name, importer.Name = "A", "B"
	exporter.Exports = []accounts.Export{{Subject: "events"}, {Subject: "price", Service: true}, {Subject: "$JS.API.>", Service: true}}
	importer.Imports = []accounts.Import{
		{Account: "A", Subject: "events"},
		{Account: "A", Subject: "price", Service: true, Share: true},
		{Account: "A", Subject: "$JS.API.>", To: "other.>", Service: true},
	}
	hub := newNode(t, broker.Options{
		Accounts: []broker.AccountOptions{exporter, importer},
		Users:    []broker.User{{Name: "A", Password: "p", Account: "A"}, {Name: "B", Password: "p", Account: "B"}},
	}, Options{Listener: &Listener{}})
	return &node{hub.Server, t, hub.acc.Named("A")}, &node{hub.Server, t, hub.acc.Named("B")}
}

// joinAs connects the server "site" to the node's account.
func (n *node) joinAs() *peer {
	return n.join("site", fmt.Sprintf(`,"cluster":"site","user":%q,"pass":"p"`, n.acc.Name()))
}

func TestImportedService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newAccountHub(t)
		service, caller := a.joinAs(), b.joinAs()
		service.say("LS+ price")
		service.lines()
		caller.say("LS+ inbox", "LMSG price inbox 0", "")
		lines := service.lines()
		reply := strings.Fields(lines[1])[2]
		same(t, lines[0], "LS+ "+reply[:strings.LastIndex(reply, ".")]+".*")
		if info := lines[3]; !strings.Contains(info, `"user":"B","name":"site"`) || !strings.Contains(info, `"kind":"Leafnode"`) {
			t.Errorf("the service learns %s", info)
		}
		service.say("LMSG "+reply+" 1", "7")
		same(t, caller.messages(), "[LMSG inbox 1 7]")
	})
}

// Another server's import has made the reply subject, and the consumer here must know that it is alive.
func TestInterestInTheResponsesOfAnotherServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reply = "_R_.AAAAAAAA.BBBBBBBBBB"
		hub := newHub(t)
		p := hub.join("a", "")
		p.say("LS+ >")
		same(t, hub.acc.HasInterest(reply), false)
		p.say("LS+ _R_.AAAAAAAA.*")
		same(t, hub.acc.HasInterest(reply), true)
	})
}

func TestImportedAcksAreAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var exporter, importer broker.AccountOptions
		exporter.Name, exporter.Exports = "A", []accounts.Export{{Subject: "$JS.ACK.>", Service: true}}
		importer.Name, importer.Imports = "B", []accounts.Import{{Account: "A", Subject: "$JS.ACK.>", Service: true}}
		hub := newNode(t, broker.Options{Accounts: []broker.AccountOptions{exporter, importer}}, Options{Listener: &Listener{Account: "B"}})
		p := hub.join("worker", `,"version":"2.15.0"`)
		p.say("LS+ out")
		hub.acc.Named("B").NewPublisher().Deliver("out", "a", []byte("$JS.ACK.l.H.S.C.1.2.3.4.5"), nil, nil)
		if lines := p.lines(); !slices.Contains(lines, "LS+ $JS.ACK.l.H.>") {
			t.Errorf("the worker's server gets %q", lines)
		}
	})
}

func TestImportedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newAccountHub(t)
		source, sink := a.joinAs(), b.joinAs()
		source.lines()
		group := b.listen("events", "q")
		sink.say("LS+ events")
		same(t, source.lines(), "[LS+ events q 1 LS+ events]")
		source.say("LMSG events 1", "a", "LMSG events | q 1", "b")
		same(t, sink.messages(), "[LMSG events 1 a LMSG events 1 b]")
		same(t, group(), "[events b]")
	})
}

// A hub usually has the same imports, so it would get each message twice.
func TestImportsDoNotReturnToTheHub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newAccountHub(t)
		const hub = `,"server_id":"centre","is_hub":true,"pass":"p","user":`
		source, sink := a.join("centre", hub+`"A"`), a.join("centre", hub+`"B"`)
		sink.say("LS+ events", "LS+ events q 1")
		source.say("LMSG events 1", "a", "LMSG events | q 1", "b")
		same(t, sink.messages(), "[LMSG events | q 1 b]")
	})
}

func TestDropsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newAccountHub(t)
		p, got := b.joinAs(), b.listen("in", "")
		large := strings.Repeat("x", b.broker.Settings().MaxPayload+1)
		p.say("LS+ out", "LS+ *", fmt.Sprintf("LMSG in %d", len(large)), large, "LMSG in..a 0", "", "LMSG $KV.b.k 0", "",
			"LMSG in other.STREAM.DELETE.S 0", "", "LMSG in $KV.b.k 0", "")
		b.publish("out", "other.STREAM.DELETE.S", "")
		same(t, []any{got(), p.messages()}, "[[] []]")
		const want = "map[closed:0 denied:1 foreign_ack:0 malformed:1 reserved:3 too_large:1]"
		same(t, b.Conns()[0].Dropped.ByCause(), want)
		b.Kick(b.Conns()[0].ID)
		synctest.Wait()
		same(t, b.Stats().Dropped.ByCause(), want)
	})
}

func TestWeightIsANumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		light, heavy := hub.join("light", ""), hub.join("heavy", "")
		before := hub.broker.Stats().Subscriptions
		light.say("LS+ w q 1")
		heavy.say("LS+ w q 9")
		same(t, hub.broker.Stats().Subscriptions-before, 2)
		late := hub.join("late", "")
		if lines := late.lines(); !slices.Contains(lines, "LS+ w q 10") {
			t.Errorf("a new peer learns %q", lines)
		}
		for range 2000 {
			hub.publish("w", "", "")
		}
		if n := len(light.messages()); n < 100 || n > 320 { // 200 is expected, with a deviation of 13
			t.Errorf("one of ten members got %d of 2000 messages", n)
		}
		heavy.say("LS- w q")
		same(t, late.lines(), "[LS+ w q 1]")
	})
}

func TestSilentConnectionsGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{AuthTimeout: time.Hour}})
		hub.handshakes = pending.NewSet(2, handshakeGrace)
		oldest := hub.open()
		hub.open()
		time.Sleep(handshakeGrace)
		hub.join("a", "")
		same(t, []any{len(hub.Conns()), oldest.lines()}, "[1 [EOF]]")
	})
}

// TestAcksAfterARestart acknowledges a delivery at a server that has started since.
func TestAcksAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const marked = "$JS.ACK.S.C.01.20.3.4.0"
		mute := &broker.Permissions{Subscribe: broker.SubjectPermission{Allow: []string{"out"}}}
		n := newNode(t, broker.Options{Users: []broker.User{{Name: "u", Password: "p", Permissions: mute}}}, Options{
			Listener:       &Listener{},
			Unacknowledged: func(context.Context, string) []string { return []string{"S.C"} },
		})
		p := n.join("site", `,"user":"u","pass":"p"`)
		if lines := p.lines(); !slices.Contains(lines, "LS+ $JS.ACK.S.C.*.*.*.*.*") {
			t.Errorf("the server asks for %q", lines)
		}
		got := n.listen("$JS.ACK.>", "")
		// This peer may not tell of its consumers, so an unmarked acknowledgement may be for one of them.
		p.say("LMSG "+marked+" 0", "", "LMSG $JS.ACK.S.C.1.21.3.4.0 0", "")
		same(t, got(), []string{marked})
	})
}

func TestMQTTCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		secret := broker.SubjectPermission{Deny: []string{"secret"}}
		users := []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Publish: secret, Subscribe: secret}}}
		hub := newNode(t, broker.Options{Users: users}, Options{Listener: &Listener{}})
		retained := make(chan string, 10)
		hub.broker.ServeMQTT(broker.MQTT{Retain: func(m *broker.Msg) { retained <- fmt.Sprintf("%s %q", m.Subject, m.Header) }})
		p := hub.join("site", `,"user":"u","pass":"p"`)
		same(t, p.lines(), "[LS+ $MQTT.rmsgs.>]")
		p.say("LS+ $MQTT.msgs.>", "LS+ $MQTT.rmsgs.>")
		const hdr = "NATS/1.0\r\nNmqtt-Pub: 2\r\nNmqtt-Retain: 1\r\n\r\n"
		for _, subj := range []string{"a.b", "secret"} {
			m := &wire.Event{Subject: []byte(subj), Header: []byte(hdr), Data: []byte("x")}
			hub.acc.PublishCheckedWithConfirmation(m, &broker.Confirmation{Done: func([]broker.Lack) {}})
			hub.acc.PublishCheckedWithConfirmation(m, &broker.Confirmation{Done: func([]broker.Lack) {}, StreamsOnly: true})
			<-retained
			<-retained
		}
		same(t, p.messages(), "[HMSG $MQTT.rmsgs.a.b 62 63 NATS/1.0 Nmqtt-Pub: 2 Nmqtt-RTopic: a/b Nmqtt-RFlags: 5 x "+
			"HMSG $MQTT.msgs.a.b 43 44 NATS/1.0 Nmqtt-Pub: 2 Nmqtt-Retain: 1 x]")

		const theirs = "NATS/1.0\r\nNmqtt-RTopic:c\r\nNmqtt-RFlags:3\r\n\r\n"
		for _, subj := range []string{"secret", "c"} {
			p.say(fmt.Sprintf("HMSG $MQTT.rmsgs.%s %d %[2]d", subj, len(theirs)), theirs)
		}
		same(t, <-retained, `c "NATS/1.0\r\nNmqtt-Retain: 1\r\nNmqtt-Pub: 1\r\n\r\n"`)

		const read = "NATS/1.0\r\nNmqtt-Retain: 1\r\nNats-Stream: S\r\nNats-Time-Stamp: 1\r\n\r\n" // a direct get's answer
		p.say(fmt.Sprintf("HMSG _INBOX.1 %d %d", len(read), len(read)+1), read+"x")
		synctest.Wait()
		same(t, []any{len(retained), p.messages()}, "[0 []]")
	})
}
