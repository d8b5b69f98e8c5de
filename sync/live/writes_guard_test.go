package live

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// A user's deny entry for a key holds, although clients write the key under the hub's prefix.
func TestDeniedKeyIsNotWritten(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edgeUser = &broker.User{Name: "guest", Password: "a", Permissions: &broker.Permissions{Publish: broker.SubjectPermission{Deny: []string{"$KV.B.secret", "$KV.B.hr.pay", "$JS.hub.API.$KV.B.pin"}}}}
		e, hub, shop := r.importing("$KV.B.>", plan.Import{Stream: "KV_B"})
		must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		r.imports(e, "KV_B")
		contains(t, "a denied key", shop.ask("$JS.hub.API.$KV.B.secret", "1"), "deny the key")
		contains(t, "a key that is denied below the prefix", shop.ask("$KV.B.pin", "1"), "deny the key")
		contains(t, "a rollup by pattern", shop.ask("$JS.hub.API.$KV.B.hr.*", "", "Nats-Rollup", "sub"), "deny the key")
		shop.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}) // denied reads the errors
		for key, want := range map[string]bool{"B.secret": true, "B.pin": true, "B.hr.>": true, "B.open": false} {
			equal(t, key+" is denied under the hub's domain", shop.denied("$JS.hq.API.$KV."+key), want)
		}
		contains(t, "another key", shop.ask("$JS.hub.API.$KV.B.open", "1"), `"seq":1`)
	})
}

// A user's allow entry for a key is enough, but only for an imported bucket.
func TestAllowedKeyIsWritten(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$KV.>", ""))
		must(r.client(r.single().broker).js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		r.edgeUser = &broker.User{Name: "till", Password: "a", Permissions: &broker.Permissions{
			Publish: broker.SubjectPermission{Allow: []string{"$KV.*.a", "$KV.B.b"}, Deny: []string{"$JS.hub.API.*.*.b"}},
		}}
		e := r.edge("s1")
		e.live.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B"}}, HubAPI: true})
		settle()
		shop := r.client(e.broker)
		shop.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}) // denied reads the errors
		contains(t, "an allowed key", shop.ask("$JS.hub.API.$KV.B.a", "1"), `"seq":1`)
		for _, key := range []string{"B.b", "B.c", "OTHER.a"} {
			equal(t, key+" is denied", shop.denied("$JS.hub.API.$KV."+key), true)
		}
	})
}

// An import writes the messages of a leaf node, until one of them returns.
func TestLeafNodeWritesUnlessItEchoes(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, _ := r.importing("jobs.>")
		r.imports(e, "JOBS")
		remote := e.broker.Account().NewLeaf(broker.LeafOptions{Name: "remote", Kind: &broker.LeafNode{}, Send: func(*broker.LeafMsg) {}})
		defer remote.Close()
		send := func(header []byte) {
			batch := remote.Batch()
			batch.Publish(&broker.LeafMsg{Subject: []byte("jobs.a"), Header: header, Request: true})
			batch.Flush()
		}
		send(nil)
		send(wire.AppendHeader(nil, "Petiole-Written", "another-hub"))
		equal(t, "messages at the hub", hub.stored("JOBS"), 2)
		equal(t, "echoing imports", len(e.feeds.Echoing()), 0)

		mark := must(must(hub.js("").Stream(ctx, "JOBS")).GetMsg(ctx, 2)).Header.Get("Petiole-Written")
		send(wire.AppendHeader(nil, "Petiole-Written", mark))
		send(nil)
		equal(t, "messages after an echo", hub.stored("JOBS"), 2)
		equal(t, "echoing imports", len(e.feeds.Echoing()), 1)

		time.Sleep(10 * time.Minute)
		send(nil)
		equal(t, "messages after the pause", hub.stored("JOBS"), 3)
	})
}

// A refused condition shows the last message's ID only to an edge that may read the whole stream.
func TestLastMsgIDIsHidden(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("jobs.s1.>")
		r.imports(e, "JOBS:jobs.s1.>")
		hub.ask("jobs.s2.a", "", "Nats-Msg-Id", "private")
		contains(t, "with the right", shop.ask("jobs.s1.a", "", "Nats-Expected-Last-Msg-Id", "?"), "ID: private")
		less := *r.rights.Load()
		less.Read = []plan.Import{{Stream: "JOBS", Filter: "jobs.s1.>"}}
		r.rights.Store(&less)
		r.nodes[0].link.Review()
		settle()
		contains(t, "without it", shop.ask("jobs.s1.a", "", "Nats-Expected-Last-Msg-Id", "?"), "ID: (hidden")
	})
}
