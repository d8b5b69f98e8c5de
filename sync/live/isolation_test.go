package live

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/domain"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// ownRights lets each edge publish only to the subjects, the stream and the bucket that carry its
// own name.
const ownRights = "{name}.> $JS.API.CONSUMER.CREATE.J{name}.> $JS.API.CONSUMER.MSG.NEXT.J{name}.> $KV.{name}.>"

func (r *rig) shopWithEveryFlag(name string) *edgeNode {
	return r.opened(name, plan.Live{Up: "alarm.>", Prefix: name}, plan.Live{Down: "cmd.>", Prefix: name}, plan.Live{Broadcast: "news.>"})
}

// pull creates the consumer C, and returns its first message.
func (c client) pull(domain, stream string) jetstream.Msg {
	return must(must(c.js(domain).CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour})).Next())
}

// The edge s1 cannot reach anything that belongs to the edge s2, to other accounts or to the system
// account. It tries first through a client, then with forged frames that a correct edge would never
// send.
func TestShopsAreIsolated(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit(ownRights, "{name}.> news.>"))
		node := r.single()
		one, two := r.shopWithEveryFlag("s1"), r.shopWithEveryFlag("s2")
		hub, thief, victim := r.client(node.broker), r.client(one.broker), r.client(two.broker)
		hub.fill("Js1", jetstream.WorkQueuePolicy, 2, 1)
		atHub, atVictim := hub.fill("Js2", jetstream.WorkQueuePolicy, 1, 1), victim.fill("W", jetstream.WorkQueuePolicy, 1, 1)
		must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "s1"}))

		// Set up what s1 will try to interfere with. The victim (s2) has an unacknowledged delivery
		// from the hub, a push consumer at the hub, and a request to answer. The hub has an
		// unacknowledged delivery from the victim.
		own, fromHub, fromVictim := thief.pull("hub", "Js1").Reply(), victim.pull("hub", "Js2").Reply(), hub.pull("s2", "W").Reply()
		r.rights.Store(permit(ownRights+" $JS.API.CONSUMER.CREATE.P.V{name}", "{name}.> news.>"))
		node.link.Review("")
		pushed := hub.fill("P", jetstream.LimitsPolicy, 0, 0)
		deliveries := victim.listen("_INBOX.victim", "")
		must(victim.js("hub").CreatePushConsumer(ctx, "P", jetstream.ConsumerConfig{Durable: "Vs2", DeliverSubject: "_INBOX.victim"}))
		deliver := must(pushed.PushConsumer(ctx, "Vs2")).CachedInfo().Config.DeliverSubject
		commands := must(victim.SubscribeSync("cmd.a"))
		settle()
		r.must(hub.PublishRequest("s2.cmd.a", "_INBOX.hub", nil))
		command := must(commands.NextMsg(time.Second)).Reply

		subjects := []string{
			"s2.cmd.a", "s2.alarm.a", "news.a", "Js2.x", "$KV.s2.a", "$O.s2.C.a", "$OBJ.s2.a", "_INBOX.hub", "_INBOX.victim",
			"$JS.API.STREAM.DELETE.Js2", "$JS.API.CONSUMER.MSG.NEXT.Js2.C", "$JS.API.CONSUMER.INFO.P.Vs2", "$JS.API.ACCOUNT.PURGE.OTHER",
			"$JS.s2.API.STREAM.DELETE.W", "$JS.s2.API.$KV.B.a", "$JS.FC.P.Vs2.1", "$JS.ACK.Js2.C.1.1.1.1.0", "$JS.ACK._.x.Js2.C.1.1.1.1.0",
			"$SYS.REQ.SERVER.PING", "$SYS.REQ.ACCOUNT.OTHER.CONNZ", "$NRG.a", "_R_.a.b", "_GR_.a.b.c",
			fromHub, fromVictim, command, deliver, strings.Replace(own, "Js1", "Js2", 1),
		}
		// Collect the authentication tags that the hub has put into reply subjects, for both s1
		// (the thief) and s2 (the victim).
		tags := []string{strings.Split(own, ".")[3], strings.Split(fromHub, ".")[3], strings.Split(command, ".")[2], strings.Split(deliver, ".")[2]}

		var strays atomic.Int32
		for _, name := range []string{"OTHER", "$SYS"} {
			must(node.broker.Account().Named(name).Handle(">", broker.Requests(func(*broker.Msg) { strays.Add(1) })))
		}
		heardAtHub, heardByVictim := hub.listen(">", ""), victim.listen(">", "")
		repliesAtHub, repliesAtVictim := hub.listen("_PR_.>", ""), victim.listen("_PR_.>", "") // ">" does not match these
		settle()
		var frames []frame.Message
		var interest []frame.Interest
		for _, s := range subjects {
			thief.publish(s, "$JS.hub.API."+s, "$JS.hub.API."+strings.TrimPrefix(s, domain.APIPrefix))
			forms := []string{s, strings.TrimPrefix(s, domain.APIPrefix), strings.TrimPrefix(s, "_PR_.UP."), strings.TrimPrefix(s, node.live.Link("", "s2").replyPrefix)}
			for _, tag := range tags {
				forms = append(forms, tag+"."+s)
				if rest, ok := strings.CutPrefix(s, "$JS.ACK.hub."); ok {
					forms = append(forms, tag+".$JS.ACK."+rest[traffic.TagLength+1:])
				}
			}
			for _, form := range forms {
				for channel := range uint64(traffic.FirstEntry + 4) {
					frames = append(frames, frame.Message{Channel: channel, Subject: []byte(form), Request: true})
					if channel < traffic.FirstEntry {
						interest = append(interest, frame.Interest{Channel: channel, Subject: form})
					}
				}
			}
			frames = append(frames, frame.Message{Channel: traffic.ChannelAPI, Subject: []byte("CONSUMER.MSG.NEXT.Js1.C"), Reply: []byte(s), Request: true})
			if !domain.IsInbox(s) {
				contains(t, "deliver subject "+s, thief.ask("$JS.hub.API.CONSUMER.CREATE.Js1.D", `{"stream_name":"Js1","config":{"deliver_subject":"`+s+`"}}`), "does not permit")
			}
		}
		for _, body := range []string{
			`{"config":{"deliver_subject":"_INBOX.victim"}}`, `{"CONFIG":{"Deliver_Subject":"_INBOX.victim"}}`,
			`{"config":{"deliver_subject":"_INBOX.victim"},"config":{}}`, `{"config":{"deliver_subject":"_INBOX.victim"}} {}`,
		} {
			equal(t, "refused: "+body, node.live.Link("", "s1").js.RefusesDeliverSubject([]byte("CONSUMER.CREATE.Js1"), []byte(body)) != "", true)
		}
		r.sendRaw(one.live.Link(), frames...)
		one.live.Link().s.Send(func(b []byte) []byte { return frame.AppendInterest(b, 0, interest) })
		contains(t, "a purge by header", thief.ask("$JS.hub.API.$KV.s1.a", "", "Nats-Rollup", "all"), "STREAM.PURGE.KV_s1")
		for _, block := range []string{"NATS/1.0\r\n\r\nNats-Rollup: all\r\n\r\n", "Nats-Rollup: all\r\n\r\n"} {
			put := &broker.LeafMsg{Subject: []byte("$KV.s1.a"), Header: []byte(block)}
			contains(t, "a purge in a malformed header block", node.live.Link("", "s1").js.RefusesHeaders(put), "STREAM.PURGE.KV_s1")
		}
		for _, c := range []struct {
			lines     string
			permitted bool
		}{
			{"Nats-Schedule-Target: $KV.s1.b\r\nNats-Schedule-Source: s1.cmd.a", true},
			{"Nats-Schedule-Target: $KV.s2.b", false},
			{"A: b\nNats-Schedule-Target: $KV.s2.b", false},
			{"Nats-Schedule-Target: $KV.s1.b\r\nNats-Schedule-Source: $KV.s2.b", false},
			{"Nats-Expected-Last-Subject-Sequence-Subject: $KV.s1.*", true},
			{"Nats-Expected-Last-Subject-Sequence-Subject: $KV.s2.b", false},
			{"Nats-Expected-Stream: KV_s1\r\n\r\nNats-Expected-Last-Subject-Sequence-Subject: $KV.*.b", false},
			{"Nats-Expected-Subject-Messages: 1 $KV.s1.b", true},
			{"Nats-Expected-Subject-Messages: 1 $KV.s2.b", false},
			{"Nats-Scheduler: $KV.s1.b\r\nNats-Schedule-Next: purge", true},
			{"Nats-Scheduler: $KV.s2.b\r\nNats-Schedule-Next: 2030-01-01T00:00:00Z", true},
			{"Nats-Scheduler: $KV.s2.b\r\nNats-Schedule-Next: purge", false},
			{"\r\nNats-Scheduler: $KV.s2.b\r\nNats-Schedule-Next: purge", false},
		} {
			put := &broker.LeafMsg{Subject: []byte("$KV.s1.a"), Header: []byte("NATS/1.0\r\n" + c.lines + "\r\n\r\n")}
			equal(t, "permitted: "+c.lines, node.live.Link("", "s1").js.RefusesHeaders(put) == "", c.permitted)
		}
		for pattern, permitted := range map[string]bool{"$KV.s1.*": true, "$KV.*.a": false} {
			put := &broker.LeafMsg{Subject: []byte(pattern), Header: []byte("NATS/1.0\r\nNats-Rollup: sub\r\n\r\n")}
			equal(t, "permitted: a rollup of "+pattern, node.live.Link("", "s1").js.RefusesHeaders(put) == "", permitted)
		}
		contains(t, "a pull", thief.ask("$JS.hub.API.CONSUMER.MSG.NEXT.Js2.C", ""), "does not permit")

		for s := range strings.FieldsSeq(heardAtHub() + " " + repliesAtHub()) { // the hub's clients must have received nothing: even refusals are sent directly over the link, not published
			t.Errorf("the hub has heard %s", s)
		}
		equal(t, "heard by the victim", heardByVictim()+repliesAtVictim(), "")
		equal(t, "heard in other accounts", strays.Load(), 0)
		equal(t, "messages in the work queues", fmt.Sprint(count(atHub), count(atVictim)), "1 1")

		heardByThief := thief.listen(">", "")
		hub.publish("P.x", "s2.cmd.a")
		victim.publish(fromHub, command, "alarm.a")
		hub.publish(fromVictim)
		for _, name := range []string{"OTHER", "$SYS"} {
			node.broker.Account().Named(name).Publish("s1.cmd.a", "", nil, nil)
		}
		equal(t, "heard by the thief", heardByThief(), "")
		equal(t, "the victim's deliveries", deliveries(), "P.x")
		equal(t, "messages after the rightful acknowledgements", fmt.Sprint(count(atHub), count(atVictim)), "0 0")
		equal(t, "connections", one.link.Status().Connects, 1)

		r.must(thief.PublishRequest(own, "_INBOX.next", []byte("+NXT")))
		equal(t, "an acknowledgement that pulls", heardByThief(), own+" Js1.x")
		r.rights.Store(permit("{name}.>", "{name}.> news.>"))
		node.link.Review("")
		settle()
		thief.ask(own, "+NXT")
		contains(t, "the same without the right", node.live.Link("", "s1").status().DropReason, "MSG.NEXT.Js1.C")
	})
}

// The authentication tag in a delivery's reply subject cannot be reused to acknowledge another
// delivery.
func TestAcknowledgementTags(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit(ownRights, ""))
		hub := r.client(r.single().broker)
		thief, victim := r.client(r.opened("s1").broker), r.client(r.opened("s2").broker)
		hub.fill("Js1", jetstream.WorkQueuePolicy, 1, 1)
		queue := hub.fill("Js2", jetstream.WorkQueuePolicy, 1, 1)
		victim.pull("hub", "Js2")
		thief.ask(strings.Replace(thief.pull("hub", "Js1").Reply(), "Js1", "Js2", 1), "")
		equal(t, "messages that still await their acknowledgement", count(queue), 1)
	})
}

// An edge cannot trick the hub's clients or internal handlers into publishing or acting on its
// behalf. The hub cannot use the JetStream API of an edge that has not enabled manage.
func TestPeerCannotBorrowRights(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.single()
		e := r.shopWithEveryFlag("s1")
		hub, shop, l := r.client(node.broker), r.client(e.broker), node.live.Link("", "s1")
		const remove = "$JS.API.STREAM.DELETE.S"
		s, alarms := hub.fill("S", jetstream.LimitsPolicy, 1, 1), must(hub.SubscribeSync("s1.alarm.a"))
		settle()
		r.must(shop.PublishMsg(&nats.Msg{Subject: "alarm.a", Header: nats.Header{domain.HeaderStalled: {"a", remove}}}))
		equal(t, "stalled", fmt.Sprint(must(alarms.NextMsg(time.Second)).Header.Values(domain.HeaderStalled)), "["+l.replyPrefix+"a]")

		const flow = "$JS.FC.S.C.1"
		tag := l.newCodec().tags.Append(nil, transport.UrgencyBulk, []byte(flow))
		r.sendRaw(e.live.Link(), frame.Message{Subject: fmt.Appendf(nil, "%s.%s", tag, flow), Shown: []byte(remove), Request: true})
		settle()
		equal(t, "messages at the hub", count(s), 1)

		s = shop.fill("S", jetstream.LimitsPolicy, 1, 1)
		e.live.Set(&plan.Settings{HubAPI: true})
		settle()
		r.sendRaw(l, frame.Message{Channel: traffic.ChannelAPI, Subject: []byte("STREAM.DELETE.S"), Request: true})
		settle()
		equal(t, "refusal", e.live.Status().DropReason, domain.RefusedManage)
		equal(t, "messages at the edge", count(s), 1)
	})
}

// A client at the other end of the link can unblock a stalled consumer by publishing to the subject
// in the heartbeat's Nats-Consumer-Stalled header.
func TestStalledHeartbeat(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.client(r.single().broker)
		r.client(r.opened("s1").broker).fill("S", jetstream.LimitsPolicy, 40, 64<<10)
		sub := must(hub.SubscribeSync("_INBOX.raw"))
		contains(t, "consumer", hub.ask("$JS.s1.API.CONSUMER.CREATE.S",
			`{"stream_name":"S","config":{"deliver_subject":"_INBOX.raw","ack_policy":"none","flow_control":true,"idle_heartbeat":1000000000}}`),
			`"deliver_subject":"_INBOX.raw"`)
		stalls := 0
		for got := 0; got < 40 && stalls < 10; {
			if m := must(sub.NextMsg(time.Minute)); len(m.Data) > 0 {
				got++
			} else if to := m.Header.Get(domain.HeaderStalled); to != "" {
				stalls++
				hub.publish(to)
			}
		}
		equal(t, "stalls", stalls, 1)
	})
}
