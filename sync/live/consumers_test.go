package live

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/plan"
	"petiole/internal/simnet"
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
			e.live.Set(&plan.Settings{Live: entries, Manage: true, HubAPI: true})
			settle()
			equal(t, "with the right again", near.pending("J", theirs), 4)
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
		for i := range maxSubjects + 1 {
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
		long := `{"deliver_subject":"_INBOX.` + strings.Repeat("x", maxDeliverLength) + `"}`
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
