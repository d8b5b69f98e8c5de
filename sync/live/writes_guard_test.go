package live

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
)

// A user's deny entry for a key holds, although clients write the key under the hub's prefix.
func TestDeniedKeyIsNotWritten(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$KV.B.>", ""))
		must(r.client(r.single().broker).js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		r.edgeUser = &broker.User{Name: "guest", Password: "a", Permissions: &broker.Permissions{Publish: broker.SubjectPermission{Deny: []string{"$KV.B.secret"}}}}
		e := r.edge("s1")
		e.live.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B"}}})
		settle()
		shop := r.client(e.broker)
		contains(t, "a denied key", shop.ask("$JS.hub.API.$KV.B.secret", "1"), "deny the key")
		contains(t, "another key", shop.ask("$JS.hub.API.$KV.B.open", "1"), `"seq":1`)
	})
}

// A message from a leaf node may have come from the hub, so an import does not write it.
func TestLeafNodeDoesNotWrite(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("jobs.>")
		r.imports(e, "JOBS")
		remote := e.broker.Account().NewLeaf(broker.LeafOptions{Name: "remote", Kind: &broker.LeafNode{}, Send: func(*broker.LeafMsg) {}})
		defer remote.Close()
		batch := remote.Batch()
		batch.Publish(&broker.LeafMsg{Subject: []byte("jobs.a"), Request: true})
		batch.Flush()
		shop.publish("jobs.a")
		equal(t, "messages at the hub", hub.stored("JOBS"), 1)
	})
}
