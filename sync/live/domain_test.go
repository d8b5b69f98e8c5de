package live

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// StartCluster starts three nodes with JetStream. The external test package sets it.
var StartCluster func(t *testing.T, routes *simnet.Network, domain string) []*broker.Server

// ctx has no deadline, so nats.go uses its default timeouts. Time is simulated.
var ctx = context.Background()

// must panics on an error, which ends the test with the caller's line.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// single starts a hub of one node. The hub, and all edges started afterwards, have JetStream.
func (r *rig) single() *hubNode {
	r.jetStream = true
	return r.hubOf(r.newBroker(broker.Options{ServerName: "hub"}))
}

// cluster starts a hub of three nodes with the domain hq. All later edges have JetStream.
func (r *rig) cluster() {
	r.hubOf(StartCluster(r.t, r.routes, "hq")...)
	r.jetStream = true
}

// opened starts an edge that exposes its JetStream to the hub (manage) and may use the hub's
// (hub_api).
func (r *rig) opened(name string, entries ...plan.Live) *edgeNode {
	e := r.edge(name)
	e.live.Set(&plan.Settings{Manage: true, HubAPI: true, Live: entries})
	settle()
	return e
}

// js returns a JetStream client for the domain. With "" it uses the JetStream of the client's own
// server.
func (c client) js(domain string) jetstream.JetStream {
	if domain == "" {
		return must(jetstream.New(c.Conn))
	}
	return must(jetstream.NewWithDomain(c.Conn, domain))
}

// fill creates a stream with n messages on NAME.x.
func (c client) fill(name string, retention jetstream.RetentionPolicy, n, size int) jetstream.Stream {
	s := must(c.js("").CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Retention: retention, Storage: jetstream.MemoryStorage}))
	data := make([]byte, size)
	for range n {
		rand.Read(data)
		must(c.js("").Publish(ctx, name+".x", data))
	}
	return s
}

func count(s jetstream.Stream) uint64 { return must(s.Info(ctx)).State.Msgs }

// useDomain uses all kinds of consumers and a bucket across the link, through a JetStream domain.
// The names that it creates end in suffix.
func useDomain(t *testing.T, near, far client, domain, suffix string) {
	js, work, log := far.js(domain), "W"+suffix, "L"+suffix
	queue := near.fill(work, jetstream.WorkQueuePolicy, 3, 1)
	pull := must(js.CreateConsumer(ctx, work, jetstream.ConsumerConfig{Durable: "C"}))
	for m := range must(pull.Fetch(3)).Messages() {
		meta := must(m.Metadata())
		equal(t, "delivery", fmt.Sprintln(m.Subject(), meta.Stream, meta.Consumer), work+".x "+work+" C\n")
		far.r.must(m.DoubleAck(ctx))
	}
	equal(t, "messages after the acknowledgements", count(queue), 0)

	near.fill(log, jetstream.LimitsPolicy, 3, 1)
	equal(t, "ordered pull", must(must(js.OrderedConsumer(ctx, log, jetstream.OrderedConsumerConfig{})).Next()).Subject(), log+".x")
	old := must(far.JetStream(nats.Domain(domain)))
	first := must(old.QueueSubscribeSync(log+".x", "group", nats.MaxAckPending(1)))
	for range 3 {
		far.r.must(must(first.NextMsg(time.Minute)).AckSync())
	}
	equal(t, "the deliver subject in the consumer's description", must(old.QueueSubscribeSync(log+".x", "group")).Subject, first.Subject)

	kv := must(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B" + suffix, Storage: jetstream.MemoryStorage}))
	must(kv.Create(ctx, "a", []byte("1")))
	w := must(kv.WatchAll(ctx))
	equal(t, "watched", (<-w.Updates()).Key(), "a")
	<-w.Updates() // skip the marker that ends the watcher's initial values
	must(kv.Update(ctx, "a", []byte("2"), 1))
	equal(t, "watched", string((<-w.Updates()).Value()), "2")
	equal(t, "value", string(must(kv.Get(ctx, "a")).Value()), "2")
	far.r.must(w.Stop())
}

// Each node's clients use the edge's JetStream, and the edge's clients use the hub's.
func TestDomains(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.> $KV.>", ""))
		r.cluster()
		e := r.opened("store 42")
		equal(t, "name", e.live.Status().Domain, "store_42")
		shop := r.client(e.broker)
		for i, n := range r.nodes {
			hub := r.client(n.broker)
			useDomain(t, shop, hub, "store_42", fmt.Sprint(i))
			useDomain(t, hub, shop, []string{"hub", "hq"}[i%2], fmt.Sprint(i)) // the suffix repeats, so edge and hub have streams with the same names
		}
		equal(t, "dropped at the edge", e.live.Status().DropReason, "")

		e.live.Set(&plan.Settings{})
		settle()
		shop.expect("$JS.hub.API.INFO", noResponders)
		r.client(r.nodes[0].broker).expect("$JS.store_42.API.INFO", noResponders)
	})
}

// Clients put objects that exceed the queue of live messages. An object that loses a chunk does not
// replace the stored one.
func TestObjects(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.> $O.UP.>", "$O.DOWN.>"))
		node := r.single()
		hub, shop := r.client(node.broker), r.client(r.opened("s1", plan.Live{Up: "$O.UP.>"}, plan.Live{Down: "$O.DOWN.>"}).broker)
		data := make([]byte, 3*lanes.MinQueued)
		rand.Read(data)
		var store jetstream.ObjectStore
		for _, c := range []struct {
			js     jetstream.JetStream
			bucket string
		}{{shop.js("hub"), "UP"}, {hub.js("s1"), "DOWN"}} {
			store = must(c.js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: c.bucket, Storage: jetstream.MemoryStorage}))
			settle()
			must(store.Put(ctx, jetstream.ObjectMeta{Name: "a"}, bubble.Object(data)))
			equal(t, "intact in "+c.bucket, bytes.Equal(must(store.GetBytes(ctx, "a")), data), true)
		}

		node.live.memory.Limit.Store(lanes.MinQueued)
		_, err := store.Put(ctx, jetstream.ObjectMeta{Name: "a"}, bubble.Object(data))
		equal(t, "the put fails", err != nil, true)
		equal(t, "reason", node.live.Link("", "s1").status().DropReason, lanes.DropObjectLost)
		node.live.memory.Limit.Store(lanes.HubMemory)
		equal(t, "the earlier object is intact", bytes.Equal(must(store.GetBytes(ctx, "a")), data), true)
	})
}

// A push consumer keeps delivering after the edge has moved to another hub node. The test sends
// enough data to need flow control.
func TestPushConsumersOutliveConnections(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		r.cluster()
		e := r.opened("s1")
		shop, hub := r.client(e.broker), r.client(r.nodes[0].broker)
		var subs []*nats.Subscription
		for domain, ends := range map[string][2]client{"s1": {shop, hub}, "hub": {hub, shop}} {
			ends[0].fill("S", jetstream.LimitsPolicy, 40, 64<<10)
			js := must(ends[1].JetStream(nats.Domain(domain)))
			sub := must(js.SubscribeSync("S.x", nats.Durable("C"), nats.AckNone(), nats.EnableFlowControl(), nats.IdleHeartbeat(time.Hour)))
			for range 40 {
				must(sub.NextMsg(time.Minute))
			}
			subs = append(subs, sub)
		}
		for _, n := range r.nodes {
			if n.live.Link("", "s1") != nil {
				r.must(n.link.Close())
				break
			}
		}
		testwait.Until(t, "another node", func() bool { return e.link.Status().Connects == 2 })
		settle()
		shop.publish("S.x")
		hub.publish("S.x")
		for _, sub := range subs {
			equal(t, "sequence", must(must(sub.NextMsg(time.Minute)).Metadata()).Sequence.Stream, 41)
		}
	})
}

// An edge crashes, and returns through another node while its old node still holds the link. The
// hub's source asks for a new consumer at once, instead of waiting for missed heartbeats.
func TestCopyFollowsAnEdgeToAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.cluster()
		nodes, hub := r.nodes, r.client(r.nodes[0].broker)
		r.device = linktest.Device(t)
		all := must(hub.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "ALL", Sources: []*jetstream.StreamSource{{Name: "L", Domain: "s1"}}}))
		for i := range 2 {
			r.nodes = nodes[i : i+1]
			r.client(r.opened("s1").broker).fill("L", jetstream.LimitsPolicy, 1, 1)
			time.Sleep(5 * time.Second)
			equal(t, "sourced", fmt.Sprint(count(all)), fmt.Sprint(i+1))
		}
	})
}

// A source's consumer ends without notice when its node crashes. So the edge asks for a new one as
// soon as the hub reports a lost node, instead of waiting for missed heartbeats.
func TestCopyResumesAfterALostNode(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node := r.single()
		hub, shop := r.client(node.broker), r.client(r.opened("s1").broker)
		hub.fill("L", jetstream.LimitsPolicy, 1, 1)
		all := must(shop.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "ALL", Sources: []*jetstream.StreamSource{{Name: "L", Domain: "hub"}}}))
		time.Sleep(5 * time.Second)
		heard := hub.listen("$JS.API.CONSUMER.CREATE.>", "")
		for had := range 2 {
			time.Sleep(5 * time.Second)
			equal(t, "requests before the report", heard(), "")
			node.live.NodeLost()
			time.Sleep(5 * time.Second)
			contains(t, "requests after the report", heard(), "CONSUMER.CREATE.L")
			must(hub.js("").Publish(ctx, "L.x", nil))
			time.Sleep(time.Second)
			equal(t, "sourced", fmt.Sprint(count(all)), fmt.Sprint(had+2))
		}
	})
}

// Mirrors and sources read through a domain in both directions, and consume a work queue.
func TestCopiesAcrossDomains(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		hub := r.client(r.single().broker)
		shop := r.client(r.opened("s1").broker)
		for domain, ends := range map[string][2]client{"s1": {shop, hub}, "hub": {hub, shop}} {
			near, far := ends[0], ends[1]
			near.fill("L", jetstream.LimitsPolicy, 40, 64<<10)
			queue := near.fill("W", jetstream.WorkQueuePolicy, 3, 1)
			mirror := must(far.js("").CreateStream(ctx, jetstream.StreamConfig{
				Name: "M", Storage: jetstream.MemoryStorage, Mirror: &jetstream.StreamSource{Name: "L", Domain: domain},
			}))
			all := must(far.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "ALL", Sources: []*jetstream.StreamSource{{Name: "W", Domain: domain}}}))
			time.Sleep(5 * time.Second)
			equal(t, "mirrored and sourced", fmt.Sprint(count(mirror), count(all)), "40 3")
			equal(t, "subject", must(mirror.GetMsg(ctx, 40)).Subject, "L.x")
			time.Sleep(time.Minute)
			equal(t, "left in the work queue", count(queue), 0)
		}
	})
}

// A write to an imported bucket works without the setting hub_api, but needs the right to publish
// at the hub and a connection.
func TestWritesToImportedBuckets(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$KV.B.{name}.> $KV.OTHER.> $JS.API.>", ""))
		node := r.single()
		kv := must(r.client(node.broker).js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		e := r.edge("s1")
		e.live.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B"}}})
		settle()
		shop := r.client(e.broker)
		contains(t, "a permitted key", shop.ask("$JS.hub.API.$KV.B.s1.a", "1"), `"seq":1`)
		equal(t, "at the hub", string(must(kv.Get(ctx, "s1.a")).Value()), "1")
		contains(t, "another key", shop.ask("$JS.hub.API.$KV.B.s2.a", "1"), `10194,"description":"stream is offline: the hub does not permit`)
		equal(t, "denied without a reply", shop.denied("$JS.hub.API.$KV.B.s2.a"), true)
		shop.expect("$JS.hub.API.$KV.OTHER.a", noResponders)
		shop.expect("$JS.hub.API.INFO", noResponders)
		r.must(e.link.Close())
		contains(t, "without a link", shop.ask("$JS.hub.API.$KV.B.s1.a", "2"), "10194")
		e.live.Close()
		shop.expect("$JS.hub.API.$KV.B.s1.a", noResponders)
	})
}

func TestDomainNames(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.domain, r.invited = "hq", "guest"
		r.hub(2)
		start := func(name, domain string) *edgeNode {
			r.domain = domain
			e := r.opened(name)
			r.client(e.broker).serve("$JS.API.INFO", "", name)
			return e
		}
		for i, c := range []struct{ name, domain, reason string }{
			{"hub", "", "belongs to the hub"},
			{"a", "hq", "belongs to the hub"},
			{"b", "ACK", "is reserved"},
			{"c", "guest", "belongs to an invited edge"},
			{"guest", "free", "name of an invited edge"},
			{"d", "offline", `needs the right to subscribe to "$JS.offline.API.>"`},
		} {
			st := start(c.name, c.domain).live.Status()
			contains(t, fmt.Sprint("refusal ", i), st.Domain+"|"+st.DomainRefused, "|the domain")
			contains(t, fmt.Sprint("refusal ", i), st.DomainRefused, c.reason)
		}

		r.client(r.nodes[0].broker).expect("$JS.offline.API.INFO", noResponders)

		rights := permit("", "$JS.shop.API.>")
		rights.Subscribe.Deny = []string{"$JS.*.API.$KV.>"}
		r.rights.Store(rights)
		nodes := r.nodes
		r.nodes = nodes[:1]
		first := start("first", "shop")
		r.nodes = nodes[1:]
		second := start("second", "shop")
		contains(t, "a name in use at another node", second.live.Status().DomainRefused, `belongs to the edge "first"`)
		hub := r.client(nodes[1].broker)
		hub.expect("$JS.shop.API.INFO", "first $JS.API.INFO")
		r.must(first.link.Close())
		settle()
		hub.expect("$JS.shop.API.INFO", noResponders) // the first edge may only be restarting
		time.Sleep(names.Hold + time.Minute)
		hub.expect("$JS.shop.API.INFO", "second $JS.API.INFO")
		hub.expect("$JS.shop.API.$KV.B.denied", noResponders)

		r.net.SetBlackhole(true)
		hub.expect("$JS.shop.API.INFO", noAnswer)
		time.Sleep(time.Second)
		hub.expect("$JS.shop.API.INFO", noResponders)
		r.net.SetBlackhole(false)
	})
}

// Consumers pause while the edge that they deliver to reads nothing. The deliveries queued for all
// edges together are bounded too.
func TestDeliveriesWaitAtTheConsumer(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		node := r.single()
		hub, e := r.client(node.broker), r.opened("s1")
		const messages = 200
		s := hub.fill("S", jetstream.LimitsPolicy, messages, 64<<10)
		stuck, got := make(chan struct{}), 0
		must(e.broker.Account().Handle("_INBOX.slow", func(*broker.Msg) { <-stuck; got++ }))
		must(r.client(e.broker).js("hub").CreatePushConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", DeliverSubject: "_INBOX.slow", AckPolicy: jetstream.AckNonePolicy}))
		time.Sleep(2 * lanes.MaxWait)
		if left := must(must(s.PushConsumer(ctx, "C")).Info(ctx)).NumPending; left == 0 || node.live.memory.Used() > lanes.MaxPauseAt+1<<20 {
			t.Errorf("%d messages wait in the stream, and %d bytes for the line", left, node.live.memory.Used())
		}
		close(stuck)
		testwait.Until(t, "all deliveries", func() bool { return e.live.Status().Received > messages })
		equal(t, "delivered, dropped and waiting", fmt.Sprint(got, node.live.Totals().Dropped, node.live.memory.Used()), "200 0 0")

		r.opened("s2")
		r.net.SetBlackhole(true)
		flood := func(name string, mib int) *Link {
			l := node.live.Link("", name)
			to := l.replyPrefix + string(l.newCodec().tags.Append(nil, transport.UrgencyBulk, []byte("x"))) + ".x"
			data := noise(256 << 10)
			for range 4 * mib {
				node.broker.Account().Publish(to, "", nil, data)
			}
			return l
		}
		long := flood("s1", lanes.MaxBulkQueued>>20+4)
		equal(t, "one edge's limit", long.status().DropReason, lanes.DropBulkFull)
		node.live.memory.Limit.Store(9 << 20)
		equal(t, "the shorter queue", flood("s2", 4).status().DropReason, "")
		equal(t, "the longest queue", long.status().DropReason, lanes.DropMemory)
		r.net.SetBlackhole(false)
	})
}

// ask sends a request, and returns the answer with its status, or the error.
func (c client) ask(subject, body string, header ...string) string {
	m := &nats.Msg{Subject: subject, Data: []byte(body), Header: nats.Header{}}
	for i := 0; i < len(header); i += 2 {
		m.Header.Set(header[i], header[i+1])
	}
	answer, err := c.RequestMsg(m, time.Second)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(answer.Header.Get("Description") + " " + string(answer.Data))
}

// A request goes to one server, also if a remote of the edge has the hub's domain.
func TestRemoteWithTheHubsDomain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.> $KV.>", ""))
		hub, e := r.client(r.single().broker), r.opened("s1")
		e.live.Set(&plan.Settings{HubAPI: true, Imports: []plan.Import{{Stream: "KV_B"}}})
		shop, kept := r.client(e.broker), hub.fill("S", jetstream.LimitsPolicy, 1, 1)
		must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		requests := make(chan string, 2)
		remote := e.broker.Account().NewLeaf(broker.LeafOptions{Kind: &broker.LeafNode{}, Send: func(m *broker.LeafMsg) { requests <- string(m.Subject) }})
		must(remote.Subscribe("$JS.hub.API.>", ""))
		settle()
		contains(t, "a write to an import", shop.ask("$JS.hub.API.$KV.B.k", "1"), `"seq":1`)
		shop.ask("$JS.hub.API.STREAM.DELETE.S", "")
		equal(t, "at the remote", <-requests, "$JS.hub.API.STREAM.DELETE.S")
		equal(t, "at the hub", count(kept), 1)
		equal(t, "the status", e.live.Status().HubAPIRefused, domain.RefusedShared)
		remote.Close()
		equal(t, "without the remote", e.live.Status().HubAPIRefused, "")
	})
}

// A response that exceeds the client's max_payload becomes an error.
func TestLargeResponse(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.client(r.single().broker)
		r.client(r.opened("s1").broker).fill("S", jetstream.LimitsPolicy, 1, 900<<10)
		contains(t, "the response", hub.ask("$JS.s1.API.STREAM.MSG.GET.S", `{"seq":1}`), traffic.DropTooLarge)
	})
}
