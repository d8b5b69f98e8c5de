package live

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

// A purge through an import removes only what the import has seen.
func TestPurgeThroughAStaleImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("$JS.API.STREAM.PURGE.JOBS $JS.API.STREAM.MSG.DELETE.JOBS")
		for range 3 {
			hub.ask("jobs.a", "seen")
		}
		r.imports(e, "JOBS")
		e.feeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "JOBS", Schedule: "11:00-11:01"}}})
		settle()
		hub.ask("jobs.a", "new")
		hub.ask("jobs.a", "new")
		equal(t, "messages in the paused import", shop.stored("JOBS"), 3)
		contains(t, "a deletion of a newer message", shop.ask("$JS.API.STREAM.MSG.DELETE.JOBS", `{"seq":4}`), "has not seen that message")
		contains(t, "a purge that keeps one", shop.ask("$JS.API.STREAM.PURGE.JOBS", `{"filter":"jobs.a","keep":1}`), `"purged":2`)
		contains(t, "a purge of all", shop.ask("$JS.API.STREAM.PURGE.JOBS", ""), `"purged":1`)
		equal(t, "messages at the hub", hub.stored("JOBS"), 2)

		r.must(hub.js("").DeleteStream(ctx, "JOBS"))
		must(hub.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}}))
		hub.ask("jobs.a", "other")
		contains(t, "a purge of another history", shop.ask("$JS.API.STREAM.PURGE.JOBS", ""), "restored or recreated")
		contains(t, "a deletion", shop.ask("$JS.API.STREAM.MSG.DELETE.JOBS", `{"seq":1}`), "restored or recreated")
	})
}

// The purge of a key through a paused import removes no value that the import has not seen.
func TestKeyPurgeThroughAStaleImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("$KV.C.>", plan.Import{Stream: "KV_C"})
		kv := must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "C"}))
		must(kv.PutString(ctx, "changed", "old"))
		must(kv.PutString(ctx, "same", "old"))
		r.imports(e, "KV_C")
		e.feeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_C", Schedule: "11:00-11:01", Protect: plan.Off}}})
		settle()
		must(kv.PutString(ctx, "changed", "new"))
		local := must(shop.js("").KeyValue(ctx, "C"))
		contains(t, "the purge of a changed key", fmt.Sprint(local.Purge(ctx, "changed")), "wrong last sequence")
		plain := &nats.Msg{Subject: "$KV.C.changed", Header: nats.Header{"KV-Operation": {"PURGE"}, jetstream.MsgRollup: {"sub"}}}
		contains(t, "the same on the plain subject", string(must(shop.RequestMsg(plain, time.Second)).Data), "wrong last sequence")
		equal(t, "its value", string(must(kv.Get(ctx, "changed")).Value()), "new")
		r.must(local.Purge(ctx, "same"))

		// A script fills a new bucket, whose keys get the same revisions.
		r.must(hub.js("").DeleteKeyValue(ctx, "C"))
		kv = must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "C"}))
		must(kv.PutString(ctx, "changed", "other"))
		must(kv.PutString(ctx, "same", "other"))
		contains(t, "a purge in another history", fmt.Sprint(local.Purge(ctx, "changed")), "restored or recreated")
		_, err := local.Update(ctx, "same", nil, 2)
		contains(t, "an update", fmt.Sprint(err), "restored or recreated")
		must(local.Create(ctx, "unseen", nil))
		r.imports(e, "KV_C")
		must(local.Update(ctx, "same", nil, 2))
		stored := must(must(hub.js("").Stream(ctx, "KV_C")).GetLastMsgForSubject(ctx, "$KV.C.same"))
		equal(t, "the stored condition", stored.Header.Get("Nats-Expected-History"), "")
	})
}

// A put that fails leaves a whole object, whether or not its description reaches the hub.
func TestFailedPutThroughAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("$O.F.> $JS.API.STREAM.PURGE.OBJ_F")
		r.imports(e, "OBJ_F")
		shop.publish("$O.F.C.late")
		shop.publish("$O.F.C.late")
		r.must(shop.Publish("$O.F.M.name", []byte(`{"nuid":"late","chunks":2}`)))
		contains(t, "the clean-up after a timeout", shop.ask("$JS.API.STREAM.PURGE.OBJ_F", `{"filter":"$O.F.C.late"}`), `"purged":0`)

		shop.publish("$O.F.C.torn")
		contains(t, "a description without all chunks", shop.ask("$O.F.M.name", `{"nuid":"torn","chunks":2}`), "1 of the object's 2 chunks")
		contains(t, "its clean-up", shop.ask("$JS.API.STREAM.PURGE.OBJ_F", `{"filter":"$O.F.C.torn"}`), `"purged":1`)
		equal(t, "messages at the hub", hub.stored("OBJ_F"), 3)

		// Clients that give up leave their own chunks, or those of the object that they have replaced.
		shop.publish("$O.F.C.abandoned")
		shop.publish("$O.F.C.next")
		rollup := nats.Header{jetstream.MsgRollup: {jetstream.MsgRollupSubject}}
		r.must(shop.PublishMsg(&nats.Msg{Subject: "$O.F.M.name", Header: rollup, Data: []byte(`{"nuid":"next","chunks":1}`)}))
		equal(t, "messages with orphans", hub.stored("OBJ_F"), 5)
		time.Sleep(11 * time.Minute)
		equal(t, "messages without", hub.stored("OBJ_F"), 2)
	})
}
