package imports

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

// importAs gives the edge one protected import, through a plan.
func (r *rig) importAs(text, name string, deny ...string) {
	im := plan.ParseImport(text)
	im.SetName(name)
	im.Protect = plan.On
	r.settings = plan.Merge(&plan.Local{Deny: deny}, &plan.Plan{Imports: []plan.Import{im}})
	r.edgeFeeds.Set(r.settings)
}

const (
	northPrices = "pie=n3 scone=n2 tea=n1"
	southPrices = "ice=s2 tea=s1"
)

// simulateRegions starts with a shop that has the bucket NORTH as P.
func simulateRegions(t *testing.T, test func(*testing.T, *rig)) {
	simulate(t, func(t *testing.T, r *rig) {
		for _, name := range []string{"NORTH", "SOUTH", "P"} {
			must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: name}))
		}
		r.publish("$KV.NORTH.tea=n1", "$KV.NORTH.scone=n2", "$KV.NORTH.pie=n3", "$KV.SOUTH.tea=s1", "$KV.SOUTH.ice=s2", "$KV.P.tea=p1")
		r.permit("KV_NORTH", "KV_SOUTH", "KV_P", "KV_MISSING", "KV_MIRROR")
		r.importAs("KV_NORTH", "P")
		r.connect()
		r.await(Current, "")
		test(t, r)
	})
}

func (r *rig) shopBucket() natsjs.KeyValue { return must(r.edge.js.KeyValue(r.ctx, "P")) }

func (r *rig) values(kv natsjs.KeyValue) string {
	var list []string
	for _, key := range must(kv.Keys(r.ctx)) {
		list = append(list, fmt.Sprintf("%s=%s", key, must(kv.Get(r.ctx, key)).Value()))
	}
	return strings.Join(list, " ")
}

// watchedValues returns what w gets until it falls silent.
func watchedValues(w natsjs.KeyWatcher) string {
	var list []string
	for open := true; open; {
		var e natsjs.KeyValueEntry
		select {
		case e, open = <-w.Updates():
		case <-time.After(time.Minute):
			open = false
		}
		if e != nil {
			list = append(list, fmt.Sprintf("%s=%s", e.Key(), e.Value()))
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func TestRenamedBucketChangesUnderAWatcher(t *testing.T) {
	simulateRegions(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "MIRROR", Mirror: &natsjs.StreamSource{Name: "NORTH"}}))
		kv := r.shopBucket()
		w := must(kv.WatchAll(r.ctx))
		for _, step := range []struct {
			from, want string
		}{
			{"KV_NORTH", northPrices},
			{"KV_SOUTH", southPrices},
			{"KV_NORTH", northPrices},
			{"KV_P", "tea=p1"},
			{"KV_SOUTH:tea", "tea=s1"},
			{"KV_MIRROR", northPrices},
		} {
			r.importAs(step.from, "P")
			r.await(Current, "")
			equal(t, "watched from "+step.from, watchedValues(w), step.want)
			equal(t, "read from "+step.from, r.values(kv), step.want)
			equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 0)
			st, _ := r.edge.engine.Stream("KV_P")
			equal(t, "the name from which clients derive subjects", st.Info().Config.Mirror.Name, "KV_P")
		}
		r.publish("$KV.NORTH.tea=n4")
		equal(t, "a later change", watchedValues(w), "tea=n4")
		r.expect("KV_P", "2=n2 3=n3 4=n4")
	})
}

func TestRenamedBucketStaysUntilTheNextIsWhole(t *testing.T) {
	simulateRegions(t, func(t *testing.T, r *rig) {
		r.importAs("KV_SOUTH", "P", "$KV.SOUTH.>")
		r.await(Current, "")
		equal(t, "denied", r.values(r.shopBucket()), northPrices)
		for _, from := range []string{"KV_MISSING", "KV_FORBIDDEN"} {
			r.importAs(from, "P")
			r.await(Building, from)
			equal(t, from, r.values(r.shopBucket()), northPrices)
		}
		r.disconnect()
		r.importAs("KV_SOUTH", "P")
		r.await(Building, "")
		r.killEdge()
		r.await(Building, "")
		equal(t, "offline after a crash", r.values(r.shopBucket()), northPrices)
		r.connect()
		r.await(Current, "")
		r.disconnect()
		r.killEdge()
		equal(t, "afterwards", r.values(r.shopBucket()), southPrices)
		equal(t, "a watcher that was away", watchedValues(must(r.shopBucket().WatchAll(r.ctx, natsjs.ResumeFromRevision(4)))), southPrices)
	})
}

func TestRenamedBucketIsProtected(t *testing.T) {
	simulateRegions(t, func(t *testing.T, r *rig) {
		check(r.hub.js.DeleteKeyValue(r.ctx, "NORTH"))
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "NORTH"}))
		r.await(Offline, "--import KV_NORTH")
		equal(t, "held", r.values(r.shopBucket()), northPrices)
	})
}

func TestEmptyBucketReplacesNoProtectedCopy(t *testing.T) {
	for want, release := range map[string]func(*rig){
		"tea=m2":    func(r *rig) { r.publish("$KV.MISSING.tea=m2") },
		northPrices: func(r *rig) { r.importAs("KV_NORTH", "P") },
		"": func(r *rig) {
			r.edgeFeeds.Set(plan.Merge(&plan.Local{}, &plan.Plan{Imports: []plan.Import{{Stream: "KV_MISSING", As: "KV_P", Protect: plan.Off}}}))
		},
	} {
		simulateRegions(t, func(t *testing.T, r *rig) {
			held := func(when string) {
				r.await(Building, "has no values")
				equal(t, when, r.values(r.shopBucket()), northPrices)
			}
			r.importAs("KV_SOUTH:pie", "P")
			held("no key matches")
			r.importAs("KV_MISSING", "P")
			r.await(Building, "has no stream")
			kv := must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "MISSING"}))
			held("a new bucket")
			r.disconnect()
			r.killEdge()
			check(kv.Delete(r.ctx, "tea"))
			r.connect()
			held("only a deleted key, after a crash")
			release(r)
			r.await(Current, "")
			equal(t, "released", watchedValues(must(r.shopBucket().WatchAll(r.ctx, natsjs.IgnoreDeletes()))), want)
		})
	}
}

func TestRenamedStreamKeepsItsConsumer(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "T", Subjects: []string{"t.>"}}))
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "OWN"}))
		r.publish("t.a=t1", "t.b=t2", "s.a=s1", "s.a=s2")
		r.permit("S", "T")
		r.connect()
		r.importAs("T", "OWN")
		r.await(Waiting, "of its own")
		r.importAs("T", "S")
		r.expect("S", "1=t1 2=t2")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		equal(t, "delivered", len(must(r.fetch("C", 1, true))), 1)
		r.importAs("S", "")
		r.expect("S", "1=s1 2=s2")
		equal(t, "delivered after the change", len(must(r.fetch("C", 9, true))), 2)
		equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 1)
	})
}
