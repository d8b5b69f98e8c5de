package live

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

func (c client) push(domain, name, to string) {
	must(c.js(domain).CreatePushConsumer(ctx, "J", jetstream.ConsumerConfig{Durable: name, DeliverSubject: to, AckPolicy: jetstream.AckNonePolicy}))
	settle()
}

// A consumer that the peer has created stops with the peer's right, also if it delivers through an entry.
// The owner's consumers and other messages go on.
func TestConsumerOnAnEntryEndsWithItsRight(t *testing.T) {
	entries := []plan.Live{{Up: "s1.alarm.>"}, {Down: "s1.cmd.>"}}
	for domain, prefix := range map[string]string{"s1": "s1.alarm.", "hub": "s1.cmd."} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("{name}.> $JS.API.>", "{name}.>"))
			node, e := r.single(), r.opened("s1", entries...)
			near, far := r.client(node.broker), r.client(e.broker)
			if domain == "s1" {
				near, far = far, near
			}
			near.jobs("J")
			theirs, own := must(far.SubscribeSync(prefix+"theirs")), must(far.SubscribeSync(prefix+"own"))
			far.push(domain, "THEIRS", prefix+"theirs")
			near.push("", "OWN", prefix+"own")
			equal(t, "with the right", near.pending("J", theirs), 1)
			e.live.Set(&plan.Settings{Live: entries})
			settle()
			equal(t, "without it", fmt.Sprint(near.pending("J", theirs), near.pending("J", own)), "1 3")
			stopped := func() (text string) {
				for _, st := range []Status{e.live.Status(), node.live.Link("", "s1").status()} {
					for _, l := range st.fleet() {
						text += l.Stopped
					}
				}
				return text
			}
			contains(t, "the status", stopped(), "push consumer THEIRS of stream J is stopped")
			e.live.Set(&plan.Settings{Live: entries, Manage: true, HubAPI: true})
			settle()
			equal(t, "with the right again", near.pending("J", theirs), 4)
			equal(t, "the status then", stopped(), "")
		})
	}
}

// A consumer without its right has no listener on any node. Other messages on its deliver subject go on.
func TestStoppedConsumerHasNoListener(t *testing.T) {
	for _, group := range []string{"", "workers"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.hub(2)
			e := r.shop("s1")
			at, other := r.nodes[0], r.nodes[1]
			if at.live.Link("", "s1") == nil {
				at, other = other, at
			}
			const to = "s1.cmd.feed"
			r.client(e.broker).serve("cmd.feed", group, "shop")
			settle()
			account, hub := other.broker.Account(), r.client(other.broker)
			hide := account.ShowPushConsumer(broker.PushConsumer{To: to, Stream: "J", Name: "C", Origin: at.live.Link("", "s1").replyPrefix + "CONSUMER.CREATE.J.C"})
			settle()
			equal(t, "a listener", account.Listens(to, group), false)
			hub.expect(to, "shop cmd.feed")
			hub.expect("s1.cmd.other", noResponders)
			hide()
			account.ShowPushConsumer(broker.PushConsumer{To: to, Stream: "J", Name: "OWN"})
			settle()
			equal(t, "a listener for the hub's own consumer", account.Listens(to, group), true)
		})
	}
}

// A consumer has no marker while it changes its leader. One without its right gets no listener meanwhile.
func TestConsumerBetweenLeaders(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.CONSUMER.CREATE.J.>", ""))
		node, e := r.single(), r.opened("s1")
		l, account := node.live.Link("", "s1"), node.broker.Account()
		r.client(e.broker).listen("_INBOX.x", "")
		to := l.replyPrefix + traffic.NewTagger(e.live.Link().key).Tagged(transport.UrgencyBulk, "_INBOX.x")
		lead := func(stream string) (resign func()) {
			hide := account.ShowPushConsumer(broker.PushConsumer{To: to, Stream: stream, Name: "C"})
			unwatch := account.WatchListeners(to, "", func(bool) {})
			return func() { unwatch(); hide() }
		}
		for _, stream := range []string{"SECRET", "J"} {
			resign := lead(stream)
			settle()
			resign()
			l.Refresh()
			equal(t, "a listener between the leaders of "+stream, account.Listens(to, ""), false)
			resign = lead(stream)
			settle()
			equal(t, "a listener for the next leader of "+stream, account.Listens(to, ""), stream == "J")
			resign()
			settle()
		}
	})
}

// The status names a consumer for an inbox that has lost its right, also on the next connection.
func TestStoppedConsumerIsNamed(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node, e := r.single(), r.opened("s1")
		hub, shop := r.client(node.broker), r.client(e.broker)
		hub.jobs("J")
		shop.jobs("J")
		hub.push("s1", "UP", "_INBOX.up")
		shop.push("hub", "DOWN", "_INBOX.down")
		both := func() string { return e.live.Status().Stopped + node.live.Link("", "s1").status().Stopped }
		equal(t, "with the rights", both(), "")
		e.live.Set(&plan.Settings{})
		for _, entries := range [][]plan.Live{nil, {{Down: "cmd.>"}}, nil} {
			time.Sleep(2 * time.Second)
			contains(t, "at the edge", both(), "UP of stream J is stopped: the hub has created it, and `manage` is off")
			contains(t, "at the hub", both(), "DOWN of stream J is stopped: the edge has created it, and `hub_api` is off")
			connects := e.link.Status().Connects
			e.live.Set(&plan.Settings{Live: entries})
			e.live.Link().Session().Cancel(&frame.Error{Text: "again"})
			testwait.Until(t, "the next connection", func() bool { return e.link.Status().Connects > connects })
		}
		time.Sleep(2 * domain.AskWithin)
		r.must(hub.js("").DeleteConsumer(ctx, "J", "DOWN"))
		r.must(shop.js("").DeleteConsumer(ctx, "J", "UP"))
		equal(t, "after their deletion", both(), "")
	})
}

// The consumers that an edge had before its upgrade stop with `manage`, if the hub may have created them.
func TestUnrecordedConsumers(t *testing.T) {
	entries := []plan.Live{{Up: "s1.alarm.>"}}
	for want, atUpgrade := range map[string]*plan.Settings{
		"0 2 earlier release": {Manage: true},
		"0 2 `manage` is off": {Refused: []plan.Refusal{{Entry: "manage"}}},
		"1 2 ":                {},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			node, e := r.single(), r.opened("s1", entries...)
			hub, shop, meta := r.client(node.broker), r.client(e.broker), &lastValue{}
			shop.jobs("J")
			old, later := must(hub.SubscribeSync("s1.alarm.old")), must(hub.SubscribeSync("s1.alarm.later"))
			shop.push("", "OLD", "s1.alarm.old")
			must(domain.FindUnrecorded(meta, e.broker, atUpgrade))
			shop.push("", "LATER", "s1.alarm.later")
			e.live.js.Unrecorded = must(domain.FindUnrecorded(meta, e.broker, &plan.Settings{Manage: true})) // the next start
			e.live.Set(&plan.Settings{Live: entries})
			settle()
			equal(t, "jobs", fmt.Sprint(shop.pending("J", old), shop.pending("J", later)), want[:3])
			contains(t, "the status", e.live.Status().Entries[0].Stopped, want[4:])
		})
	}
}

// Only a server makes markers.
func TestMarkersAreReserved(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		b := r.single().broker
		marker, group := broker.MarkerOf("API.x"), "true.1.S.C"
		c := r.client(b)
		c.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
		must(c.QueueSubscribeSync(marker, group))
		r.must(c.Flush())
		contains(t, "a client", fmt.Sprint(c.LastError()), "Permissions Violation")
		leaf := b.Account().NewLeaf(broker.LeafOptions{})
		defer leaf.Close()
		_, err := leaf.Subscribe(marker, group)
		equal(t, "a leaf is refused", errors.Is(err, broker.ErrNotPermitted), true)
		equal(t, "consumers", len(b.Account().PushConsumers(">")), 0)
	})
}

// A consumer on another node pauses before much is under way to a stuck edge.
func TestPauseCrossesRoutes(t *testing.T) {
	for _, group := range []string{"", "workers"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.hub(2)
			e := r.shop("s1")
			at, other := r.nodes[0], r.nodes[1]
			if at.live.Link("", "s1") == nil {
				at, other = other, at
			}
			const messages, to = 300, "s1.cmd.feed"
			stuck, got := make(chan struct{}), new(atomic.Int64)
			must(e.broker.Account().HandleQueue("cmd.feed", group, func(*broker.Msg) { <-stuck; got.Add(1) }))
			settle()
			p, data, sent := other.broker.Account().NewPublisher(), noise(64<<10), 0
			pump := func() {
				for ; sent < messages && !p.Congested(to); sent++ {
					p.Deliver(to, "J.x", nil, nil, data)
				}
				p.Flush()
			}
			for range 100 {
				pump()
				time.Sleep(delay)
			}
			if queued := at.live.memory.Used(); queued == 0 || queued > lanes.MaxPauseAt+3<<20 {
				t.Errorf("%d bytes wait for the line", queued)
			}
			close(stuck)
			testwait.Until(t, "all deliveries", func() bool { pump(); return got.Load() == messages })
		})
	}
}

// The right that counts is the one to the request which has created the consumer.
func TestConsumerNeedsOnlyItsOwnRequest(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		rights := permit("$JS.API.CONSUMER.>", "")
		rights.Publish.Deny = []string{"$JS.API.CONSUMER.CREATE.>"}
		r.rights.Store(rights)
		hub, shop := r.client(r.single().broker), r.client(r.opened("s1").broker)
		hub.jobs("J")
		sub := must(shop.SubscribeSync("_INBOX.till"))
		created := shop.ask("$JS.hub.API.CONSUMER.DURABLE.CREATE.J.P", `{"stream_name":"J","config":{"durable_name":"P","deliver_subject":"_INBOX.till","metadata":{"_nats.link":"_PR_.x.y"}}}`)
		contains(t, "the record", created, `.CONSUMER.DURABLE.CREATE.J.P"`)
		settle()
		equal(t, "jobs", hub.pending("J", sub), 1)
	})
}

// Push consumers deliver through an entry that has too many subscriptions to announce, if they have one.
func TestConsumersOnACrowdedEntry(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.single()
		hub, shop := r.client(node.broker), r.client(r.shop("s1").broker)
		hub.jobs("J")
		before := must(shop.SubscribeSync("cmd.before"))
		hub.push("", "BEFORE", "s1.cmd.before")
		for i := range traffic.MaxSubjects + 1 {
			must(shop.SubscribeSync(fmt.Sprint("cmd.till.", i)))
		}
		hub.push("", "AFTER", "s1.cmd.after")
		equal(t, "the earlier consumer", hub.pending("J", before), 1)
		after := must(shop.SubscribeSync("cmd.after"))
		settle()
		equal(t, "the later consumer", hub.pending("J", after), 2)
		contains(t, "why", node.live.Link("", "s1").Outgoing("s1.cmd.nobody", true).Condition, "if a client there subscribes")
	})
}

// Commands do not wait behind a consumer's deliveries.
func TestCommandsPassDeliveries(t *testing.T) {
	scenario{line: simnet.Line{Rate: 64 * kbit}, rtt: 40 * time.Millisecond, jetStream: true}.on(t, "quic", func(t *testing.T, r *lineRig) {
		r.atHub.fill("J", jetstream.LimitsPolicy, 60, 4000)
		feed, commands := counter(r.shop.broker, "cmd.feed"), counter(r.shop.broker, "cmd.open")
		settle()
		r.atHub.push("", "P", "shop.cmd.feed")
		for range 10 {
			r.atHub.publish("shop.cmd.open")
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Second)
		equal(t, "commands", commands.Load(), 10)
		time.Sleep(time.Minute)
		equal(t, "deliveries", feed.Load(), 60)
	})
}

// Watchers work over a domain with any inbox prefix, or get an error.
func TestInboxPrefixes(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("app.>", ""))
		node, e := r.single(), r.opened("s1", plan.Live{Up: "app.>"})
		must(must(r.client(e.broker).js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "K"})).Put(ctx, "price", nil))
		for _, prefix := range []string{"app.inbox", "_INBOX_Köln", "B&Q", `a"b\`} {
			hub := client{must(nats.Connect("", nats.InProcessServer(node.broker), nats.CustomInboxPrefix(prefix))), r}
			equal(t, "keys with "+prefix, fmt.Sprint(must(must(hub.js("s1").KeyValue(ctx, "K")).Keys(ctx))), "[price]")
			hub.Close()
		}
		long := `{"deliver_subject":"_INBOX.` + strings.Repeat("x", domain.MaxDeliverLength) + `"}`
		contains(t, "a long inbox", r.client(node.broker).ask("$JS.s1.API.STREAM.SNAPSHOT.KV_K", long), "at most 256 bytes")
	})
}

// New hardware inherits a consumer with any inbox prefix, unless its owner restricts the hub.
func TestInheritedInboxPrefix(t *testing.T) {
	for unrestricted, want := range map[bool]string{true: "1 false", false: "0 true"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("$JS.API.>", ""))
			node, old := r.single(), r.opened("s1")
			hub := r.client(node.broker)
			hub.jobs("J")
			till := client{must(nats.Connect("", nats.InProcessServer(old.broker), nats.CustomInboxPrefix("till"))), r}
			till.push("hub", "P", "till.jobs")
			till.Close()
			r.must(old.link.Close())
			node.live.o.Replaced = func(string) []string { return []string{old.link.EdgeID()} }
			e := r.edge("s1")
			e.live.Set(&plan.Settings{HubAPI: true, Unrestricted: unrestricted})
			sub := must(r.client(e.broker).SubscribeSync("till.jobs"))
			settle()
			equal(t, "jobs, and the report", fmt.Sprint(hub.pending("J", sub), strings.Contains(e.live.Status().DropReason, "replaced device")), want)
		})
	}
}

// A pull lasts while any subscription of a client gets its answers.
func TestPullOutlivesOneSubscription(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		hub, shop := r.client(r.single().broker), r.client(r.opened("s1").broker)
		hub.jobs("J")
		first := shop.waitForJobs("hub", "J", "_INBOX.s.1")
		second := must(shop.SubscribeSync("_INBOX.s.*"))
		r.must(first.Unsubscribe())
		settle()
		equal(t, "jobs", hub.pending("J", second), 1)
	})
}

// An edit through a domain leaves a push consumer with the end that has created it. Creating it again moves it.
func TestEditKeepsTheOwner(t *testing.T) {
	entries := []plan.Live{{Up: "s1.alarm.>"}, {Down: "s1.cmd.>"}}
	for domain, feed := range map[string]string{"s1": "s1.alarm.feed", "hub": "s1.cmd.feed"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("{name}.> $JS.API.>", "{name}.>"))
			node, e := r.single(), r.opened("s1", entries...)
			near, far := r.client(node.broker), r.client(e.broker)
			if domain == "s1" {
				near, far = far, near
			}
			near.jobs("J")
			own, fed, moved := must(near.SubscribeSync("_INBOX.own")), must(far.SubscribeSync(feed)), must(far.SubscribeSync("_INBOX.moved"))
			for name, to := range map[string]string{"OWN": own.Subject, "FEED": feed, "MOVED": moved.Subject} {
				near.push("", name, to)
				config := must(far.js(domain).PushConsumer(ctx, "J", name)).CachedInfo().Config
				if name != "MOVED" {
					config.Description = "edited"
				}
				must(far.js(domain).CreateOrUpdatePushConsumer(ctx, "J", config))
			}
			settle()
			equal(t, "jobs at the new owner", near.pending("J", moved), 1)
			e.live.Set(&plan.Settings{Live: entries})
			settle()
			equal(t, "jobs without the editor's right", fmt.Sprint(near.pending("J", own), near.pending("J", fed)), "2 3")
		})
	}
}

// The client's end reports a consumer whose tag was made with another key, until it is deleted.
func TestStaleTagIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node, e := r.single(), r.opened("s1")
		for here, peer := range map[*Link]client{e.live.Link(): r.client(node.broker), node.live.Link("", "s1"): r.client(e.broker)} {
			peer.jobs("J")
			there := e.live.Link()
			if here == there {
				there = node.live.Link("", "s1")
			}
			peer.push("", "OLD", there.replyPrefix+traffic.NewTagger([]byte("another key")).Tagged(transport.UrgencyBulk, "_INBOX.till"))
			contains(t, "the status", here.status().Stopped, `"_INBOX.till" is stopped`)
			r.must(peer.js("").DeleteConsumer(ctx, "J", "OLD"))
			settle()
			equal(t, "after the deletion", here.status().Stopped, "")
		}
	})
}

// A consumer that one edge has made for another edge's entry stops with its creator's rights.
func TestConsumerForAnotherEdgeEndsWithItsRight(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("{name}.> s2.cmd.feed $JS.API.>", "{name}.> news.>"))
		node := r.single()
		var creator atomic.Pointer[plan.Rights]
		node.live.js.RightsOf = func(string) *plan.Rights { return creator.Load() }
		hub, fed := r.client(node.broker), must(r.client(r.shop("s2").broker).SubscribeSync("cmd.feed"))
		hub.jobs("J")
		r.client(r.opened("s1").broker).push("hub", "P", "s2.cmd.feed")
		for i, rights := range []*plan.Rights{permit("$JS.API.>", ""), permit("s2.cmd.feed", ""), {}} {
			creator.Store(permit("s2.cmd.feed $JS.API.>", ""))
			node.link.Review()
			equal(t, "with the rights", hub.pending("J", fed), 2*i+1)
			creator.Store(rights)
			node.link.Review()
			settle()
			equal(t, "without them", hub.pending("J", fed), 2*i+1)
			contains(t, "the status", node.live.Link("", "s2").status().Entries[1].Stopped, "another edge has created it")
			contains(t, "the hub's status", fmt.Sprint(node.live.Orphans(nil)), "consumer P of stream J is stopped")
		}
	})
}

func TestConsumerOfRefusedLoginIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.> feed", ""))
		node := r.single()
		r.client(node.broker).jobs("J")
		r.client(r.opened("s1").broker).push("hub", "P", "feed")
		edges := []fleet.Edge{{Name: "s1", ID: node.live.Links()[0].EdgeID}}
		equal(t, "while it is only offline", len(node.live.Orphans(edges)), 0)
		edges[0].Refused = "unknown user"
		contains(t, "without its login", fmt.Sprint(node.live.Orphans(edges)), "consumer P of stream J still delivers")
	})
}

func TestConsumerOfReplacedLoginIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node := r.single()
		r.client(node.broker).jobs("J")
		r.client(r.opened("s1").broker).push("hub", "P", "_INBOX.till")
		edges := []fleet.Edge{{Name: "s1", ID: node.live.Links()[0].EdgeID}, {Name: "s2", ID: "UNEW", Online: true}}
		equal(t, "while it is only offline", len(node.live.Orphans(edges)), 0)
		edges[1].Name = "s1"
		contains(t, "beside its successor", fmt.Sprint(node.live.Orphans(edges)), "consumer P of stream J is stopped")
		node.live.js.RightsOf = func(string) *plan.Rights { return new(plan.Rights) }
		equal(t, "if it was invited", len(node.live.Orphans(edges)), 0)
	})
}

// A refresh costs time for each push consumer of the link, so a new consumer must not cause one.
func TestNewConsumerNeedsNoRefresh(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node := r.single()
		hub, shop := r.client(node.broker), r.client(r.opened("s1").broker)
		hub.jobs("J")
		fed, l := must(shop.SubscribeSync("_INBOX.till")), node.live.Link("", "s1")
		settle()
		before := l.table() // each refresh replaces it
		shop.push("hub", "P", "_INBOX.till")
		hub.pending("J", fed)
		equal(t, "refreshed", l.table() != before, false)
	})
}
