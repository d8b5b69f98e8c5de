package live

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/sync/imports"
)

// importing starts a hub with the stream JOBS and the object store F, and an edge that may publish
// to the subjects in publish. It returns a client of each.
func (r *rig) importing(publish string, more ...plan.Import) (e *edgeNode, hub, shop client) {
	rights := permit(publish, "jobs.>")
	rights.Read = append([]plan.Import{{Stream: "JOBS"}, {Stream: "OBJ_F"}}, more...)
	r.rights.Store(rights)
	r.feeds = true
	hub = r.client(r.single().broker)
	must(hub.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}}))
	must(hub.js("").CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "F"}))
	r.domain = ""
	e = r.edge("s1")
	shop = r.client(e.broker)
	shop.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}) // denied reads the errors
	return e, hub, shop
}

// imports applies the import and the live entries, and waits until the import is current.
func (r *rig) imports(e *edgeNode, text string, entries ...plan.Live) {
	s := &plan.Settings{Imports: []plan.Import{plan.ParseImport(text)}, Live: entries}
	s.Imports[0].Protect = plan.Off // it follows a bucket that is created again
	e.live.Set(s)
	e.feeds.Set(s)
	settle()
	testwait.Until(r.t, "the import", func() bool { return e.feeds.Status()[0].State == imports.Current })
	settle()
}

// denied publishes without a reply subject, and reports whether the server refuses the message.
func (c client) denied(subject string) bool {
	c.publish(subject)
	settle()
	return strings.Contains(fmt.Sprint(c.LastError()), fmt.Sprintf("Permissions Violation for Publish to %q", subject))
}

func (c client) stored(stream string) uint64 {
	settle()
	return must(c.js("").Stream(ctx, stream)).CachedInfo().State.Msgs
}

func TestPublishThroughAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("jobs.*.done s1.> $JS.API.STREAM.PURGE.JOBS")
		r.imports(e, "JOBS:jobs.s1.>")
		contains(t, "a permitted subject", shop.ask("jobs.s1.done", "a"), `"stream":"JOBS","seq":1`)
		equal(t, "denied without a reply", shop.denied("jobs.s1.done"), false)
		equal(t, "messages in the import", shop.stored("JOBS"), 2)
		shop.expect("jobs.s2.done", noResponders)
		contains(t, "another subject", shop.ask("jobs.s1.new", ""), `10194,"description":"stream is offline: the hub does not permit`)
		equal(t, "denied without the right", shop.denied("jobs.s1.new"), true)
		contains(t, "a purge through a filter", shop.ask("$JS.API.STREAM.PURGE.JOBS", ""), `10194,"description":"stream is offline: it is an import with a filter`)

		// Live entries for the same subjects store no message twice.
		r.imports(e, "JOBS:jobs.s1.>", plan.Live{Up: "jobs.s1.done"}, plan.Live{Broadcast: "jobs.>"})
		heard := shop.listen("jobs.>", "")
		settle()
		shop.publish("jobs.s1.done")
		hub.publish("jobs.s1.done")
		equal(t, "heard at the edge", heard(), "jobs.s1.done jobs.s1.done")
		equal(t, "messages at the hub", hub.stored("JOBS"), 4)
		r.imports(e, "JOBS:jobs.s1.>", plan.Live{Up: "jobs.s1.done", Prefix: "s1"})
		hub.serve("s1.>", "", "hub")
		settle()
		shop.expect("jobs.s1.done", "hub s1.jobs.s1.done")

		r.imports(e, "JOBS")
		contains(t, "a deletion without the right", shop.ask("$JS.API.STREAM.MSG.DELETE.JOBS", `{"seq":1}`), "10194")
		more := *r.rights.Load()
		more.Publish.Allow = []string{"jobs.>", "$JS.API.STREAM.PURGE.JOBS", "$JS.API.STREAM.MSG.DELETE.JOBS"}
		r.rights.Store(&more)
		r.nodes[0].link.Review()
		settle()
		jobs := must(shop.js("").Stream(ctx, "JOBS"))
		r.must(jobs.DeleteMsg(ctx, 1))
		equal(t, "messages after a deletion", shop.stored("JOBS"), 3)
		r.must(jobs.Purge(ctx))
		equal(t, "messages after a purge", shop.stored("JOBS"), 0)

		// A stream of the edge's own keeps its subjects.
		must(shop.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "OWN", Subjects: []string{"jobs.own"}}))
		settle()
		contains(t, "a subject of the edge's stream", shop.ask("jobs.own", ""), `"stream":"OWN"`)
		equal(t, "messages at the hub", hub.stored("JOBS"), 0)
		contains(t, "a subject beside it", shop.ask("jobs.other", ""), `"stream":"JOBS"`)
		contains(t, "why not the edge's subject", e.feeds.WhyNoWrite(plan.Import{Stream: "JOBS"}, "jobs.own"), "a stream of this edge")
		equal(t, "why not the subject beside it", e.feeds.WhyNoWrite(plan.Import{Stream: "JOBS"}, "jobs.other"), "")
		r.must(shop.js("").DeleteStream(ctx, "OWN"))

		r.must(hub.js("").DeleteStream(ctx, "JOBS"))
		contains(t, "without the hub's stream", shop.ask("jobs.a", ""), "the hub has not stored")
		r.must(e.link.Close())
		contains(t, "without a link", shop.ask("jobs.a", ""), `10194,"description":"stream is offline: it is an import`)
		contains(t, "a purge without a link", shop.ask("$JS.API.STREAM.PURGE.JOBS", ""), "cannot be reached")
		equal(t, "denied without a link", shop.denied("jobs.offline"), true)
	})
}

// A condition may name the subjects that the edge may read. A put that no stream takes is answered.
func TestRefusedWritesThroughAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("jobs.s1.done $KV.UP.s1", plan.Import{Stream: "KV_UP"})
		must(hub.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "KV_UP", MaxMsgsPerSubject: 1, Mirror: &jetstream.StreamSource{Name: "JOBS"}}))
		r.imports(e, "KV_UP")
		const put, of = "$JS.hub.API.$KV.UP.s1", "Nats-Expected-Last-Subject-Sequence-Subject"
		contains(t, "a bucket without subjects", shop.ask(put, ""), "the hub has not stored")
		contains(t, "a condition on a readable key", shop.ask(put, "", of, "$KV.UP.s2"), "the hub has not stored")
		contains(t, "a condition on another bucket", shop.ask(put, "", of, "$KV.HR.s2"), "a header expects")
		r.imports(e, "JOBS")
		contains(t, "a condition on a readable stream", shop.ask("jobs.s1.done", "", of, "old.>", "Nats-Expected-Last-Subject-Sequence", "0", "Nats-Expected-Stream", "JOBS"), `"seq":1`)
	})
}

// An object is put and deleted through an import. No chunk is dropped, although a client sends more
// than the link's queue holds. An object that has lost a chunk gets no description.
func TestPutThroughAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("$O.F.M.* $O.F.C.* $JS.API.STREAM.PURGE.OBJ_F")
		r.imports(e, "OBJ_F")
		store := must(shop.js("").ObjectStore(ctx, "F"))
		for _, content := range []string{"old", "new"} {
			must(store.Put(ctx, jetstream.ObjectMeta{Name: "log"}, bubble.Object(content)))
			equal(t, "chunks and descriptions at the hub", hub.stored("OBJ_F"), 2)
			equal(t, "the object", must(store.GetString(ctx, "log")), content)
		}
		r.must(store.Delete(ctx, "log"))
		equal(t, "messages after the deletion", hub.stored("OBJ_F"), 1)

		contains(t, "a refused chunk", shop.ask("$O.F.C.lost.1", ""), "10194")
		contains(t, "its description", shop.ask("$O.F.M.lost", `{"nuid":"lost"}`), "an earlier chunk")

		// nats.go holds a mutex while its write blocks, which would stop the simulated clock.
		conn := must(e.broker.InProcessConn())
		defer conn.Close()
		go func() { _, _ = io.Copy(io.Discard, conn) }() // ends when the connection is closed
		must(io.WriteString(conn, "CONNECT {\"verbose\":false}\r\n"))
		const size, chunks = 128 << 10, 72
		for range chunks {
			must(fmt.Fprintf(conn, "PUB $O.F.C.large %d\r\n%s\r\n", size, make([]byte, size)))
		}
		time.Sleep(time.Minute)
		equal(t, "messages after a large object", hub.stored("OBJ_F"), 1+chunks)

		r.must(e.link.Close())
		_, err := store.Put(ctx, jetstream.ObjectMeta{Name: "log"}, bubble.Object([]byte("new")))
		contains(t, "without a link", fmt.Sprint(err), "10194")
	})
}

// A mirror that names the hub by its configured domain needs only the right to read.
func TestMirrorOfTheConfiguredDomain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.domain = "hq"
		_, hub, shop := r.importing("")
		hub.publish("jobs.a")
		must(shop.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "M", Mirror: &jetstream.StreamSource{Name: "JOBS", Domain: "hq"}}))
		equal(t, "mirrored messages", shop.stored("M"), 1)
	})
}
