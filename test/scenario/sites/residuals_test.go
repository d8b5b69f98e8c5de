package sites

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/unpack"
	"petiole/storage"
	"petiole/test/scenario"
)

// expiring is a till whose copies expire, perhaps behind a site.
type expiring struct {
	*world
	till  *scenario.Machine
	below []*scenario.Machine  // the till and the site's nodes
	times map[string]time.Time // of the sales, as head office has them
}

// addTill adds a till that keeps its sales for keep. The site's nodes keep them for 40 s.
func (w *world) addTill(keep plan.Duration, nodes ...string) *expiring {
	x := &expiring{world: w, till: w.Edge("", "till"), times: map[string]time.Time{}}
	above := w.office
	if len(nodes) > 0 {
		x.below = w.Hubs("", nodes...)
		above = x.below[0]
		sales := nats.StreamConfig{Name: "SALES", Subjects: []string{"till.>"}, Replicas: len(nodes), MaxAge: 40 * time.Second}
		w.Await("add SALES", func() error { return errorOf(w.js(above).AddStream(&sales)) })
		w.join(above, w.office, "leeds", exporting("SALES"))
	}
	rights := exporting("", "pos.>")
	rights.Exports[0].Keep = keep
	w.join(x.till, above, "till", rights)
	x.below = append(x.below, x.till)
	return x
}

// sellTo sells to a new customer, and waits until head office has the sale. Only its payload names the customer.
func (x *expiring) sellTo() (customer string) {
	customer = fmt.Sprintf("customer-%03d@example.com", len(x.times))
	id := nats.MsgId(fmt.Sprint(len(x.times)))
	x.Await("a sale", func() error { return errorOf(x.js(x.till).Publish("pos.sale", []byte(customer), id)) })
	x.shows("the sales at head office", customer, func() any { return x.stored() })
	st, _ := x.office.Node().Engine.StreamOf("$G", "SALES")
	x.times[customer] = time.Unix(0, st.State().LastTime)
	return customer
}

func (x *expiring) answer() *fleet.ResidualCopies {
	r, _ := x.row().ResidualCopies("SALES")
	return r
}

func (x *expiring) gone(customer string) bool {
	r := x.answer()
	return r != nil && r.Gone(x.times[customer])
}

// filesWith returns the files of the machines that contain one of the texts.
func filesWith(machines []*scenario.Machine, texts ...string) (names []string) {
	for _, m := range machines {
		for name, content := range m.Snapshot() {
			if slices.ContainsFunc(texts, func(text string) bool { return unpack.Contains(content, []byte(text)) }) {
				names = append(names, m.Name+":"+m.Disk.Rel(name))
			}
		}
	}
	return names
}

// watch lets time pass. It searches the files whenever head office calls further sales gone.
func (x *expiring) watch(d time.Duration, known map[string]bool) {
	x.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		var fresh []string
		for customer := range x.times {
			if !known[customer] && x.gone(customer) {
				known[customer], fresh = true, append(fresh, customer)
			}
		}
		if len(fresh) == 0 {
			continue
		}
		if files := filesWith(x.below, fresh...); len(files) > 0 {
			x.T.Fatalf("head office calls %v gone, but these files have one: %v", fresh, files)
		}
	}
}

func restart(m *scenario.Machine) { m.Stop(); m.Start() }

// "Gone" means that no file of the edge has the text. For a site that includes its nodes and its edges.
func TestGoneMeansNoFileHasIt(t *testing.T) {
	for name, nodes := range map[string][]string{"an edge": nil, "a site": {"a"}, "a cluster": {"a", "b", "c"}} {
		for seed := range uint64(effort.Pick(1, 8)) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				runSeed(t, seed, func(w *world) { w.addTill("90s", nodes...).sellAndFail() })
			})
		}
	}
}

func (x *expiring) sellAndFail() {
	known, first := map[string]bool{}, x.sellTo()
	for _, m := range x.below {
		x.shows("the search", m.Name+":", func() any { return filesWith([]*scenario.Machine{m}, first) })
	}
	x.watch(time.Minute, known)
	for _, m := range x.below[:len(x.below)-1] { // the site is done before its till
		restart(m)
		x.watch(20*time.Second, known)
	}
	for range 8 {
		x.sellTo()
		x.watch(time.Duration(x.Rand.IntN(50))*time.Second, known)
		m := x.below[x.Rand.IntN(len(x.below))]
		for range 2 { // the second fault hits the erasure after the start
			[]func(){m.Kill, m.PowerCut, m.Stop}[x.Rand.IntN(3)]()
			m.Start()
			time.Sleep(2*time.Second + time.Duration(x.Rand.IntN(2500))*time.Millisecond)
		}
	}
	x.watch(2*time.Minute, known)
	for _, m := range x.below { // starts stand in for a day
		m.Stop()
	}
	for _, m := range x.below {
		m.Start()
	}
	x.watch(2*time.Minute, known)
	if len(known) < len(x.times) {
		x.T.Fatalf("of %d sales, only these are gone: %v; the answer is %+v", len(x.times), slices.Sorted(maps.Keys(known)), x.answer())
	}
	if len(filesWith([]*scenario.Machine{x.office}, first)) == 0 {
		x.T.Error("head office has lost the first sale")
	}
}

// An edge that never restarts overwrites its copies within a day, also without a link. The hub remembers the answer.
func TestCopiesGoWithinADay(t *testing.T) {
	run(t, func(w *world) {
		x := w.addTill("1h")
		customer := x.sellTo()
		w.shows("the answer", "Keep:1h0m0s Stay:}", func() any { return fmt.Sprintf("%+v", x.answer()) })
		w.office.Stop()
		time.Sleep(23 * time.Hour)
		if len(filesWith(x.below, customer)) == 0 {
			t.Fatal("the sale is gone before the day has passed")
		}
		time.Sleep(time.Hour + time.Minute)
		if files := filesWith(x.below, customer); len(files) > 0 {
			t.Fatalf("after a day, these files have the sale: %v", files)
		}

		// A start overwrites nothing if nothing has been removed.
		w.office.Start()
		restart(x.till)
		time.Sleep(time.Second)
		before := x.till.Disk.Logs.Names("")
		w.shows("the sale is gone", "true", func() any { return x.gone(customer) })
		time.Sleep(time.Minute)
		if now := x.till.Disk.Logs.Names(""); !slices.Equal(now, before) {
			t.Errorf("the log had the files %v, and now has %v", before, now)
		}

		x.till.Kill()
		w.office.Kill()
		w.office.Start()
		w.shows("the sale is still gone", "true", func() any { return x.gone(customer) })
	})
}

// The topmost hub overwrites nothing by itself.
func TestHeadOfficeKeepsWhatHasExpired(t *testing.T) {
	run(t, func(w *world) {
		customer, office := w.addTill("1h").sellTo(), []*scenario.Machine{w.office}
		w.Must("purge", w.js(w.office).PurgeStream("SALES"))
		w.office.Kill()
		w.office.Start()
		time.Sleep(time.Minute)
		if len(filesWith(office, customer)) == 0 {
			t.Fatal("head office has overwritten the sale")
		}
		st, _ := w.office.Node().Engine.StreamOf("$G", "SALES")
		w.Must("erase", st.EraseRemoved(t.Context()))
		w.Await("the erasure", func() error { return st.Erased(t.Context()) })
		if files := filesWith(office, customer); len(files) > 0 {
			t.Errorf("these files have the sale: %v", files)
		}
	})
}

// An edge overwrites purged keys and deleted streams too, although it exports neither.
func TestEdgeOverwritesAllThatIsRemoved(t *testing.T) {
	const key, value, other = "key-of-a-customer", "address of a customer", "note about a customer"
	run(t, func(w *world) {
		edge := w.Edge("", "till")
		bucket, err := w.js(edge).CreateKeyValue(&nats.KeyValueConfig{Bucket: "cards"})
		w.Must("create a bucket", err)
		for _, name := range []string{"before", key, "after"} {
			w.Must("put", errorOf(bucket.PutString(name, map[bool]string{true: value, false: "stays"}[name == key])))
		}
		w.Must("add a stream", errorOf(w.js(edge).AddStream(&nats.StreamConfig{Name: "NOTES"})))
		restart(edge)
		for _, remove := range []struct {
			texts []string
			do    func(nats.JetStreamContext) error
		}{
			{[]string{key, value}, func(js nats.JetStreamContext) error {
				return js.PurgeStream("KV_cards", &nats.StreamPurgeRequest{Subject: "$KV.cards." + key})
			}},
			{[]string{other}, func(js nats.JetStreamContext) error {
				return errors.Join(errorOf(js.Publish("NOTES", []byte(other))), js.DeleteStream("NOTES"))
			}},
		} {
			time.Sleep(time.Minute)
			w.Must("remove", remove.do(w.js(edge)))
			time.Sleep(time.Minute)
			if len(filesWith([]*scenario.Machine{edge}, remove.texts...)) == 0 {
				t.Fatalf("the search does not find %q", remove.texts)
			}
			edge.Kill()
			edge.Start()
			w.shows("the files", "[]", func() any { return filesWith([]*scenario.Machine{edge}, remove.texts...) })
		}
		info, err := w.js(edge).StreamInfo("KV_cards")
		if err != nil || info.State.Msgs != 2 {
			t.Errorf("the bucket has changed: %+v, %v", info, err)
		}
	})
}

func TestWhyCopiesStay(t *testing.T) {
	run(t, func(w *world) {
		s := w.addShop(nats.StreamConfig{}, "a")
		s.sell(s.nodes[0], 1)
		stay := func() any { r, _ := w.row().ResidualCopies("SALES"); return fmt.Sprintf("%+v", r) }
		w.shows("the answer", "Stay:its stream SALES has no maximum age", stay)

		info, err := w.js(s.nodes[0]).StreamInfo("SALES")
		w.Must("describe SALES", err)
		info.Config.MaxAge = 48 * time.Hour
		w.Must("limit SALES", errorOf(w.js(s.nodes[0]).UpdateStream(&info.Config)))
		w.shows("the answer", "Keep:48h0m0s Stay:}", stay)

		till := w.Edge("", "till")
		w.Must("add a stream", errorOf(w.js(till).AddStream(&nats.StreamConfig{Name: "TILL"})))
		w.join(till, s.nodes[0], "till", exporting("TILL"))
		w.shows("the answer", "Stay:at its edge till, its stream TILL has no maximum age", stay)
	})
}

// An erasure discards the replicated log, so it waits for an absent node.
func TestErasureWaitsForAllReplicas(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		leader, _, absent := s.roles()
		s.lead(leader, "SALES")
		for _, text := range []string{"has expired", "is erased", "stays here"} {
			s.Must("publish", errorOf(s.js(leader).Publish("pos.sale", []byte("sale that "+text))))
		}
		s.wantLedger(3, 0, 0)
		s.Must("purge", s.js(leader).PurgeStream("SALES", &nats.StreamPurgeRequest{Sequence: 2}))
		absent.Stop()
		ctx, st := context.Background(), s.replica(leader)
		for _, err := range []error{errorOf(st.Erase(ctx, []uint64{2})), st.EraseRemoved(ctx), st.Erased(ctx)} {
			if waiting, ok := errors.AsType[*erasure.WaitError](err); !ok || waiting.Node != absent.Name {
				t.Fatalf("got %v, want to wait for node %s", err, absent.Name)
			}
		}
		absent.Start()
		s.lead(leader, "SALES")
		var deleted uint64
		s.Await("erase", func() (err error) { deleted, err = st.Erase(ctx, []uint64{1, 2}); return err })
		s.Must("erase what has expired", st.EraseRemoved(ctx))
		s.Await("the erasure", func() error { return st.Erased(ctx) })
		if files := filesWith(s.nodes, "sale that has expired", "sale that is erased"); len(files) > 0 || deleted != 1 {
			t.Errorf("%d messages were deleted, and these files have one: %v", deleted, files)
		}
		var left []string
		s.Must("read", s.replica(absent).Range(1, func(m storage.Message) bool { left = append(left, string(m.Data)); return true }))
		if !slices.Equal(left, []string{"sale that stays here"}) {
			t.Errorf("the replica has %q", left)
		}
	})
}
