package tracker

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
)

// The hub counts what an offline edge lacks within its filter, and keeps that across a restart.
func TestImportsOfAnOfflineEdge(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	h := startHub(t, t.TempDir(), time.Now().Add(time.Hour))
	nc, err := nats.Connect("", nats.InProcessServer(h.broker))
	check(err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(err)
	kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "P"})
	check(err)
	put := func(keys ...string) {
		for _, key := range keys {
			_, err := kv.Put(t.Context(), key, nil)
			check(err)
		}
	}
	expect := func(want string) fleet.Import {
		t.Helper()
		h.now = h.now.Add(time.Hour)
		h.scan(h.now, 0)
		var got string
		imports := h.report(h.now).Edges[0].Imports
		for _, im := range imports {
			got += fmt.Sprint(im.State(), " ", im.Lacks, " ", im.Lag(h.now) > 0)
		}
		if got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		return append(imports, fleet.Import{})[0]
	}
	put("shop.a")
	h.edges = []fleet.Edge{{Name: "shop", ID: "U1", Imports: []fleet.Import{{Stream: "KV_P", Filter: "shop.>", Through: 1, Current: true}}}}
	expect("current 0 false")
	h.edges = nil
	put("other.a")
	expect("current 0 false")
	put("shop.a", "shop.b")
	first := expect("behind 2 true")
	put("shop.a", "shop.b")
	if again := expect("behind 2 true"); !again.Oldest.Equal(first.Oldest) {
		t.Errorf("newer values have moved the start of the lag from %v to %v", first.Oldest, again.Oldest)
	}
	put("shop.c")
	h.flush(h.now)
	h.open()
	expect("behind 3 true")
	s, err := js.Stream(t.Context(), "KV_P")
	check(err)
	check(s.Purge(t.Context()))
	expect("behind 0 true") // the edge still has the old values

	h.edges = []fleet.Edge{{Name: "shop", ID: "U1", Connected: h.now}}
	expect("behind 0 false") // the edge may not have asked for its import yet
	expect("")

	h.edges = []fleet.Edge{{Name: "shop", ID: "U1", Imports: []fleet.Import{{Stream: "KV_P", Through: 7, Current: true}}}}
	expect("current 0 false")
	h.edges = nil
	expect("current 0 false")
	check(js.DeleteStream(t.Context(), "KV_P"))
	expect("behind 0 false")
}

// The hub's counts of live messages continue on a new connection. The edge's own are not added twice.
func TestLiveCountsContinue(t *testing.T) {
	var e entry
	now := time.Now()
	for i, s := range []struct {
		connection    time.Duration
		live          []fleet.Live
		msgs, dropped uint64
	}{
		{1, []fleet.Live{{Subject: "a", Msgs: 5, Dropped: 3, DroppedAtEdge: 2}}, 5, 3},
		{2, nil, 0, 0},
		{3, []fleet.Live{{Subject: "a", Msgs: 9, Dropped: 2, DroppedAtEdge: 2}}, 14, 3},
		{3, []fleet.Live{{Subject: "a", Msgs: 10, Dropped: 3, DroppedAtEdge: 2}}, 15, 4},
		{4, []fleet.Live{{Subject: "a"}}, 15, 2},
	} {
		e.observe(now, &fleet.Edge{Connected: now.Add(s.connection), Live: s.live})
		if got := append(e.edge.Live, fleet.Live{})[0]; got.Msgs != s.msgs || got.Dropped != s.dropped {
			t.Errorf("step %d: got %+v", i, got)
		}
	}
}

// The hub remembers since when an import has had no message.
func TestEmptyImportIsWatched(t *testing.T) {
	var e entry
	began := time.Now()
	for i, c := range []struct {
		through uint64
		want    time.Time
	}{{0, began}, {0, began}, {1, time.Time{}}} {
		is := fleet.Edge{Imports: []fleet.Import{{Stream: "JOBS", Through: c.through}}}
		e.mergeImports(began.Add(time.Duration(i)*time.Hour), &is)
		e.edge = is
		if got := is.Imports[0].Watched; !got.Equal(c.want) {
			t.Errorf("report %d: watched since %v, want %v", i, got, c.want)
		}
	}
}
