package tracker

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	engine "petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// hub is a broker with an engine and a tracker. Its edges are fake.
type hub struct {
	*Tracker
	t      testing.TB
	dir    string
	broker *broker.Server
	engine *engine.Engine
	edges  []fleet.Edge
	now    time.Time
}

func startHub(t testing.TB, dir string, now time.Time, edges ...fleet.Edge) *hub {
	t.Helper()
	h := &hub{t: t, dir: dir, edges: edges, now: now}
	h.broker, h.engine = enginetest.Start(t, engine.Options{Dir: dir})
	h.open()
	return h
}

// open starts a tracker on the engine's buckets.
func (h *hub) open() {
	h.Tracker = newTracker(Options{
		Engine: h.engine, Hub: func() fleet.Hub { return fleet.Hub{Name: "hub"} },
		Links: func(now time.Time) []fleet.Edge {
			list := make([]fleet.Edge, 0, len(h.edges))
			for _, e := range h.edges {
				e.Exports = append([]fleet.Export(nil), e.Exports...)
				e.Online, e.Seen = true, now
				list = append(list, e)
			}
			return list
		},
	}, h.now)
}

// pass advances the simulated time by d in steps, and runs the tracker's scan after each step.
func (h *hub) pass(d, step time.Duration) {
	for end := h.now.Add(d); h.now.Before(end); {
		h.now = h.now.Add(step)
		h.scan(h.now, minWriteInterval)
	}
}

func (h *hub) bucket(t testing.TB) jetstream.KeyValue {
	t.Helper()
	nc, err := nats.Connect("", nats.InProcessServer(h.broker), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	kv, err := js.KeyValue(t.Context(), Bucket)
	if err != nil {
		t.Fatal(err)
	}
	return kv
}

func edge(name string, waiting uint64) fleet.Edge {
	return fleet.Edge{
		Name: name, ID: "U" + strings.ToUpper(strings.ReplaceAll(name, " ", "")), Version: "1",
		Exports: []fleet.Export{{Stream: "POS", To: "SALES", Waiting: waiting}},
		Disk:    fleet.Disk{Free: 1 << 30},
	}
}

var noon = time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)

// find returns the edge from a report as of h.now.
func (h *hub) find(t testing.TB, name string) fleet.Edge {
	t.Helper()
	r := h.report(h.now)
	for _, e := range r.Edges {
		if e.Name == name {
			return e
		}
	}
	t.Fatalf("no edge %s in %+v", name, r.Edges)
	return fleet.Edge{}
}

// The key-value bucket of edge health survives a restart of the hub, and clients can read it like
// any other bucket.
func TestBucket(t *testing.T) {
	late := edge("late", 70)
	late.Exports[0].Oldest = noon.Add(-time.Hour)
	h := startHub(t, t.TempDir(), noon, edge("a", 0), edge("b 1", 0), late)
	h.pass(time.Minute, scanInterval)
	kv := h.bucket(t)
	got, err := kv.Get(t.Context(), "late.ULATE")
	if err != nil {
		t.Fatal(err)
	}
	var e fleet.Edge
	if err := json.Unmarshal(got.Value(), &e); err != nil || e.State != fleet.Behind || !e.Online || e.Exports[0].Waiting != 70 {
		t.Errorf("%s, %v", got.Value(), err)
	}
	if _, err := kv.Put(t.Context(), "a.UA", []byte("mine")); err == nil {
		t.Error("a client has written to the bucket")
	}
	if err := kv.Delete(t.Context(), "a.UA"); err == nil {
		t.Error("a client has deleted a key")
	}
	if _, err := kv.Get(t.Context(), "b_1.UB1"); err != nil {
		t.Error(err)
	}

	// One edge disconnects, and the hub is killed half an hour later.
	h.edges = h.edges[:2]
	h.pass(30*time.Minute, 10*time.Second)
	left := h.find(t, "late").Seen
	h.now = h.now.Add(time.Hour)
	h.edges = nil
	h.open()
	if e := h.find(t, "late"); e.State != fleet.Silent || !e.Seen.Equal(left) || e.Exports[0].Waiting != 70 {
		t.Errorf("after a restart: %+v, seen %v", e, left)
	}
	if e := h.find(t, "a"); e.State != fleet.Awaited || h.now.Sub(e.Seen) < time.Hour || h.now.Sub(e.Seen) > time.Hour+heartbeatInterval {
		t.Errorf("after a restart: %+v", e)
	}
	h.pass(3*time.Minute, scanInterval)
	if e := h.find(t, "a"); e.State != fleet.Silent {
		t.Errorf("three minutes later: %+v", e)
	}
	values := func(name string) string {
		b, _ := json.Marshal(h.Tracker.edges[id{"$G", "U" + strings.ToUpper(name)}].curve.Values())
		return strings.TrimLeft(strings.Trim(string(b), "[]"), "nul,")
	}
	if got := values("a"); got != "0,0,null,null,null" && got != "0,0,null,null" {
		t.Errorf("history of a: %s", got)
	}
	if got := values("late"); got != "" { // the edge was offline at the end of each half hour, so its history has no values
		t.Errorf("history of late: %s", got)
	}
}

// Records written while the hub's clock was ahead do not block later updates.
func TestClockWasAhead(t *testing.T) {
	h := startHub(t, t.TempDir(), noon.AddDate(9, 0, 0), edge("a", 0))
	h.pass(2*heartbeatInterval, scanInterval)
	h.now, h.edges = noon, nil
	h.open()
	h.pass(5*time.Minute, scanInterval)
	if e := h.find(t, "a"); e.State != fleet.Silent || e.Since.After(noon) {
		t.Errorf("%s since %v", e.State, e.Since)
	}
	got, err := h.bucket(t).Get(t.Context(), "a.UA")
	var e fleet.Edge
	if err != nil || json.Unmarshal(got.Value(), &e) != nil || e.Online {
		t.Errorf("the bucket has %+v, %v", e, err)
	}
}

// The hub repairs its key-value bucket of edge health after a client has deleted it or added
// subjects to it.
func TestBucketIsRecreated(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("a", 0))
	h.pass(10*time.Second, scanInterval)
	st, _ := h.engine.Stream(Stream)
	if err := st.Delete(); err != nil {
		t.Fatal(err)
	}
	h.edges = append(h.edges, edge("b", 0))
	h.pass(10*time.Second, scanInterval)
	keys, err := h.bucket(t).Keys(t.Context())
	if err != nil || len(keys) < 2 || keys[0] != "a.UA" && keys[1] != "a.UA" {
		t.Errorf("%v, %v", keys, err)
	}
}

// The hub's key-value bucket of edge health does not count against the stream limits of an account.
func TestLimitedAccounts(t *testing.T) {
	h := startHub(t, t.TempDir(), noon)
	h.engine.SetAccounts(map[string]engine.AccountLimits{"NORTH": {MaxStreams: 1}, "SOUTH": {}})
	for _, account := range []string{"NORTH", "SOUTH"} {
		e := edge("till", 0)
		e.Account = account
		h.edges = append(h.edges, e)
	}
	h.pass(10*time.Second, scanInterval)
	if _, ok := h.engine.StreamOf("NORTH", Stream); ok {
		t.Error("the bucket takes the place of the account's only stream")
	}
	if _, ok := h.engine.StreamOf("SOUTH", Stream); !ok {
		t.Error("the other account has no bucket")
	}
	if _, err := h.bucket(t).Get(t.Context(), "NORTH.till.UTILL"); err != nil {
		t.Error(err)
	}
	h.edges = nil
	h.open()
	if r := h.report(h.now); len(r.Edges) != 2 || r.Edges[0].Account == r.Edges[1].Account {
		t.Errorf("after a restart: %+v", r.Edges)
	}
	h.pass(5*time.Minute, scanInterval)
	if keys, err := h.bucket(t).Keys(t.Context()); err != nil || len(keys) != 2 { // the count includes the key of the hub's own heartbeat record
		t.Errorf("%v, %v", keys, err)
	}
}

// A replaced device is dropped from the list of edges, but a revoked device stays listed.
func TestDevices(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("old", 0), edge("out", 0))
	h.pass(20*time.Second, scanInterval)
	h.edges = nil
	h.o.Devices = func() []*registry.Device {
		return []*registry.Device{{Name: "till", Key: "UNEW", Former: []string{"UOLD"}}, {Name: "out", Key: "UOUT", Revoked: noon}}
	}
	h.pass(20*time.Second, scanInterval)
	expect := func(till string) {
		t.Helper()
		revoked := map[string]bool{}
		for _, e := range h.report(h.now).Edges {
			revoked[e.ID] = e.State == fleet.Revoked
		}
		if want := map[string]bool{till: false, "UOUT": true}; !maps.Equal(revoked, want) {
			t.Errorf("revoked: %v, want %v", revoked, want)
		}
	}
	expect("UOLD") // the replaced device is still listed, because its replacement has not connected yet
	h.edges = append(h.edges, edge("new", 0))
	h.pass(20*time.Second, scanInterval)
	expect("UNEW")
	if _, err := h.bucket(t).Get(t.Context(), "old.UOLD"); err == nil {
		t.Error("the bucket still has the old one")
	}
}

// An offline edge is dropped only when the operator asks for it.
func TestForget(t *testing.T) {
	twin := edge("shop", 0)
	twin.ID = "UTWIN"
	h := startHub(t, t.TempDir(), noon, edge("shop", 0), twin)
	h.pass(20*time.Second, scanInterval)
	h.edges = h.edges[1:]
	h.pass(20*time.Second, scanInterval)
	if n, none := h.Forget("shop"), h.Forget("other"); n != 1 || none != 0 {
		t.Errorf("%d and %d forgotten", n, none)
	}
	if r := h.report(h.now); len(r.Edges) != 1 || r.Edges[0].ID != "UTWIN" {
		t.Errorf("%+v", r.Edges)
	}
	h.pass(20*time.Second, scanInterval)
	if _, err := h.bucket(t).Get(t.Context(), "shop.USHOP"); err == nil {
		t.Error("the bucket still has it")
	}
	h.edges = append(h.edges, edge("shop", 0))
	if r := h.report(h.now); len(r.Edges) != 2 {
		t.Errorf("it is back: %+v", r.Edges)
	}
}

// The counts of lost messages add up across restarts of the edge.
func TestLost(t *testing.T) {
	var e entry
	hear := func(now time.Time, lost uint64) fleet.Export {
		is := edge("a", 0)
		is.Exports[0].Lost = lost
		e.observe(now, &is)
		return e.edge.Exports[0]
	}
	for i, s := range []struct{ reported, want uint64 }{{0, 0}, {5, 5}, {5, 5}, {7, 7}, {0, 7}, {2, 9}, {2, 9}} {
		x := hear(noon.Add(time.Duration(i)*time.Minute), s.reported)
		if x.Lost != s.want {
			t.Errorf("step %d: %d lost, want %d", i, x.Lost, s.want)
		}
		if i == 6 && !x.LostLast.Equal(noon.Add(5*time.Minute)) {
			t.Errorf("lost last at %v", x.LostLast)
		}
	}
}

// An edge that has just connected has not yet reported its losses, nor all its exports. The hub
// must keep the earlier counts meanwhile.
func TestLostOverConnections(t *testing.T) {
	var e entry
	for i, s := range []struct {
		exports []fleet.Export
		want    uint64
	}{
		{[]fleet.Export{{Lost: 5, Damaged: 2}}, 5},
		{[]fleet.Export{{Inferred: true}}, 5},
		{[]fleet.Export{{Lost: 5, Damaged: 2}}, 5},
		{nil, 0},
		{[]fleet.Export{{Lost: 6, Damaged: 2}}, 6},
	} {
		is := fleet.Edge{Exports: s.exports}
		e.observe(noon, &is)
		if len(s.exports) > 0 && (e.edge.Exports[0].Lost != s.want || e.edge.Exports[0].Damaged != 2) {
			t.Errorf("step %d: %+v, want %d lost", i, e.edge.Exports[0], s.want)
		}
	}
}

// The counts of messages that the hub's stream has rejected add up across reconnections and
// restarts of the hub, in addition to the losses that the edge reports.
func TestRejectedAddUp(t *testing.T) {
	e := entry{edge: fleet.Edge{Exports: []fleet.Export{{Lost: 5 + 4, Rejected: 4}}}}
	e.loadLosses()
	for i, s := range []struct{ counted, want uint64 }{{2, 6}, {2, 6}, {0, 6}, {1, 7}} {
		e.observe(noon, &fleet.Edge{Exports: []fleet.Export{{Lost: 5 + s.counted, Rejected: s.counted}}})
		if x := e.edge.Exports[0]; x.Rejected != s.want || x.Lost != 5+s.want {
			t.Errorf("step %d: %+v, want %d rejected and 5 more lost", i, x, s.want)
		}
	}
}

func TestKey(t *testing.T) {
	for name, want := range map[string]string{
		"store-42": "store-42.U1", "Köln 12 / till 2": "K_ln_12_/_till_2.U1", "a..b.": "a.b.U1", "": "U1", "*.>": "_._.U1",
	} {
		if got := key(&fleet.Edge{Name: name, ID: "U1"}); got != want {
			t.Errorf("%q is %q, want %q", name, got, want)
		}
	}
}

type anySink struct{}

func (anySink) Open(context.Context, *auth.Identity, *frame.Offer) (transfer.Target, error) {
	return nil, nil
}

func TestGuard(t *testing.T) {
	s := Guard(anySink{})
	if _, err := s.Open(t.Context(), nil, &frame.Offer{To: Stream}); err == nil {
		t.Error("an edge may write the bucket")
	}
	if _, err := s.Open(t.Context(), nil, &frame.Offer{To: "SALES"}); err != nil {
		t.Error(err)
	}
}

// TestManyEdges measures the hub's cost for 2,000 edges, of which 5% are always connecting,
// disconnecting or lagging.
func TestManyEdges(t *testing.T) {
	effort.Long(t)
	const many = 2000
	var all []fleet.Edge
	for i := range many {
		all = append(all, edge(fmt.Sprint("store-", i), 0))
	}
	before := heap()
	h := startHub(t, filepath.Join(t.TempDir(), "hub"), noon, all...)
	h.pass(time.Minute, 10*time.Second)
	written := func() uint64 {
		st, _ := h.engine.Stream(Stream)
		return st.DurableState().Last
	}
	size := func() (n uint64) {
		st, _ := h.engine.Stream(Stream)
		_ = st.Range(1, func(m storage.Message) bool { n += uint64(len(m.Data)); return true })
		return n / st.DurableState().Msgs
	}
	h.pass(5*time.Minute, 20*time.Second) // long enough for the records of all edges to be written to the key-value bucket
	if st, _ := h.engine.Stream(Stream); st.DurableState().Msgs != many+1 {
		t.Fatalf("the bucket has %d keys", st.DurableState().Msgs)
	}
	first, began := written(), time.Now()
	const minutes, looks = 20, 20 * 3
	for i := range minutes {
		h.edges = append([]fleet.Edge(nil), all...)
		for j := i % 20; j < many; j += 20 {
			h.edges[j].Exports = []fleet.Export{{Stream: "POS", To: "SALES", Waiting: uint64(100 + i), Oldest: h.now.Add(-time.Hour)}}
		}
		h.edges = h.edges[i%7*10:]
		h.pass(time.Minute, 20*time.Second)
	}
	took := time.Since(began) / looks
	perMinute := (written() - first) / minutes * size()
	report := time.Now()
	r := h.Report()
	doc, err := json.Marshal(&r)
	answered := time.Since(report)
	memory := (heap() - before) / many
	t.Logf("a look takes %v, a report %v (%d KiB); %d bytes of memory an edge; %d KiB written a minute, %d bytes an edge",
		took, answered, len(doc)>>10, memory, perMinute>>10, size())
	if err != nil || len(r.Edges) != many || perMinute > 1<<20 || effort.Idle() && memory > 16<<10 {
		t.Errorf("%d edges, %v", len(r.Edges), err)
	}
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A crash stays when the edge moves to a node that has missed it, and when the hub restarts. Forgetting
// ends it at once.
func TestCrashesAreRemembered(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("shop", 0))
	h.pass(20*time.Second, scanInterval)
	h.edges[0].Crashes = &fleet.Crashes{Version: h.edges[0].Version, Last: h.now, Count: 1}
	h.pass(20*time.Second, scanInterval)
	h.edges = []fleet.Edge{edge("shop", 0)}
	h.open()
	h.pass(20*time.Second, scanInterval)
	if e := h.find(t, "shop"); e.RecentCrashes(h.now) != 1 {
		t.Errorf("at another node: %+v", e.Crashes)
	}
	h.edges = nil
	h.pass(20*time.Second, scanInterval)
	h.Forget("shop")
	h.edges = []fleet.Edge{edge("shop", 0)}
	h.pass(20*time.Second, scanInterval)
	h.open()
	if e := h.find(t, "shop"); e.Crashes != nil {
		t.Errorf("after forget: %+v", e.Crashes)
	}
}
