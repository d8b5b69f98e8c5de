package meta

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// driver applies commands to a meta state machine as the meta leader would.
type driver struct {
	*Machine
	t       interface{ Fatalf(string, ...any) }
	view    View
	serial  uint64
	last    []byte
	changed []accounts.StreamID
}

// newDriver returns a driver whose cluster has the given nodes. Each string holds a node's name and
// its tags.
func newDriver(t interface{ Fatalf(string, ...any) }, nodes ...string) *driver {
	d := &driver{Machine: NewMachine(new(State), Version), t: t}
	for _, n := range nodes {
		f := strings.Fields(n)
		d.do(Command{Admit: d.admission(f[0], f[1:]...)})
		d.view.Online = append(d.view.Online, f[0])
	}
	return d
}

// admission returns an Admit command for a new identity. All identities request the same node
// number.
func (d *driver) admission(name string, tags ...string) *Admit {
	d.serial++
	return &Admit{Profile{Name: name, Identity: fmt.Sprint("id", d.serial), Version: Version, Tags: tags}, multiraft.Meta, multiraft.ReplicaID(d.serial<<16 | 1)}
}

func (d *driver) spec(name string, replicas int) Spec {
	d.serial++
	sum := sha256.Sum256(fmt.Append(nil, d.serial))
	return Spec{Account: "A", UID: [16]byte(sum[:]), Config: api.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Replicas: replicas}}
}

func (d *driver) do(c Command) (res Result) {
	d.serial++
	c.Version, c.ID, c.View = Version, fmt.Sprint(d.serial), d.view
	var err error
	if d.last, err = json.Marshal(c); err == nil {
		res, d.changed, err = d.Apply(d.serial, d.last)
	}
	if err != nil {
		d.t.Fatalf("%v", err)
	}
	return res
}

func TestPlacement(t *testing.T) {
	for _, c := range []struct {
		replicas        int
		rule            api.Placement
		unique, offline string
		draining        string
		want            string
	}{
		{replicas: 1, want: "[b]"},
		{replicas: 3, want: "[b a c]"},
		{replicas: 3, offline: "b", want: "[a c d]"},
		{replicas: 4, offline: "b", want: "[a c d b]"},
		{replicas: 3, draining: "b", want: "[a c d]"},
		{replicas: 4, draining: "b", want: "[a c d b]"},
		{replicas: 1, draining: "c", rule: api.Placement{Tags: []string{"az:2"}}, want: "peer draining"},
		{replicas: 5, want: "exclude tag set"},
		{replicas: 2, rule: api.Placement{Preferred: "d"}, want: "[d b]"},
		{replicas: 1, rule: api.Placement{Preferred: "d"}, offline: "d", want: "[b]"},
		{replicas: 1, rule: api.Placement{Preferred: "x"}, want: "not a member"},
		{replicas: 2, rule: api.Placement{Tags: []string{"SSD"}}, want: "[a d]"},
		{replicas: 2, rule: api.Placement{Tags: []string{"ssd"}}, offline: "a", want: "peer offline"},
		{replicas: 3, rule: api.Placement{Tags: []string{"ssd"}}, want: "tags not matched ['ssd']"},
		{replicas: 2, rule: api.Placement{Tags: []string{"!ssd"}}, want: "[b c]"},
		{replicas: 2, unique: "az:", want: "[b c]"},
		{replicas: 3, unique: "az:", want: "server tag not unique"},
		{replicas: 2, unique: "az:", rule: api.Placement{Tags: []string{"az:1"}}, want: "[b a]"},
	} {
		d := newDriver(t, "a az:1 ssd", "b az:1", "c az:2", "d ssd", "e !jetstream")
		d.view = View{except(d.view.Online, c.offline), c.unique}
		d.do(Command{Drain: &Drain{c.draining, true}})
		spec := d.spec("S", c.replicas)
		spec.Config.Placement = &c.rule
		got := fmt.Sprint(d.do(Command{Create: &Create{Spec: spec, Near: "b"}}).Err)
		if s := d.State().Stream("A", "S"); s != nil {
			got = fmt.Sprint(s.Nodes())
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestRebalance(t *testing.T) {
	d := newDriver(t, "a", "b", "c", "d", "e")
	all := d.view.Online
	d.view.Online = all[:3]
	for i := range 50 {
		d.do(Command{Create: &Create{Spec: d.spec(fmt.Sprint(i), 3)}})
	}
	d.view.Online = all
	if moved := d.do(Command{Rebalance: true}).Moved; moved != 60 {
		t.Errorf("%d replicas moved, want 60", moved)
	}
	leaders, leads := map[accounts.StreamID]string{}, map[string]int{}
	for s := range d.State().All() {
		d.do(Command{Settle: &Settle{s.Key(), s.MembersRev}})
		leaders[s.Key()] = slices.Min(s.Nodes())
	}
	maps.Copy(leaders, d.State().SpreadLeaders(d.view, leaders))
	for _, name := range leaders {
		leads[name]++
	}
	for _, name := range all {
		if have := d.State().Load(name).Streams; have != 30 || leads[name] < 9 || leads[name] > 11 {
			t.Errorf("%s has %d replicas and leads %d", name, have, leads[name])
		}
	}
}

func TestCreationCostsDoNotGrowLinearly(t *testing.T) {
	d := newDriver(t, "a", "b", "c")
	create := func() {
		spec := d.spec(fmt.Sprint(d.serial), 3)
		spec.Config.MaxBytes = 1
		if res := d.do(Command{Create: &Create{Spec: spec, Limits: Limits{MaxStreams: 1e6, MaxStore: 1e6}}}); !res.Created || len(d.changed) != 1 {
			t.Fatalf("%+v changed %v", res, d.changed)
		}
	}
	allocated := func(n int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range n {
			create()
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	first := allocated(100)
	allocated(1800)
	if last := allocated(100); last > 2*first {
		t.Errorf("the first hundred streams took %d bytes, the twentieth %d", first, last)
	}
}

func TestHugeReservations(t *testing.T) {
	d := newDriver(t, "a", "b", "c")
	create := func(name string, bytes, limit int64) *api.Error {
		spec := d.spec(name, 3)
		spec.Config.MaxBytes = bytes
		return d.do(Command{Create: &Create{Spec: spec, Limits: Limits{MaxStore: limit}}}).Err
	}
	if create("HUGE", math.MaxInt64, 0) != nil || create("S", 1, 3) == nil || create("UNBOUNDED", -1, 3) != nil {
		t.Fatal("the sum has overflowed")
	}
	d.do(Command{Delete: &Delete{Account: "A", Name: "HUGE"}})
	if err := create("S", 1, 3); err != nil {
		t.Fatal(err)
	}
}

func TestLeavingNodeMayRestart(t *testing.T) {
	d := newDriver(t, "a", "b", "c")
	d.do(Command{Adopt: &Adopt{d.spec("S", 1), "c"}})
	d.do(Command{Remove: &Remove{"c"}})
	d.view.Online = []string{"a", "b"}
	if d.do(Command{Repair: true}); d.State().Node("c") == nil {
		t.Error("the node was removed with a stream's only copy")
	}
	if d.do(Command{Remove: &Remove{"c"}}); d.State().Node("c") != nil {
		t.Error("an operator cannot remove it")
	}
}

func TestGrowth(t *testing.T) {
	d := newDriver(t, "a", "b", "c")
	spec := d.spec("S", 1)
	spec.Config.Metadata = map[string]string{api.MetaGrow: "true"}
	d.do(Command{Adopt: &Adopt{spec, "c"}})
	for _, c := range []struct{ asked, want int }{{1, 3}, {0, 3}, {1, 1}, {0, 1}} {
		spec.Config.Replicas = c.asked
		d.do(Command{Update: &Update{Account: "A", Config: spec.Config}})
		d.do(Command{Repair: true})
		if s := d.State().Stream("A", "S"); len(s.Nodes()) != c.want || s.Config.Replicas != c.want {
			t.Fatalf("%+v: got %+v", c, s)
		}
	}
}

// The fleet file has made these streams, so their operator does not know to give them replicas.
func TestStreamsOfOrdersGrow(t *testing.T) {
	for _, cfg := range []api.StreamConfig{api.OrdersConfig("S", "orders.>"), api.ReceiptsConfig("S", time.Hour, true)} {
		d := newDriver(t, "a", "b", "c")
		spec := d.spec("S", 1)
		spec.Config.Metadata = cfg.Metadata
		d.do(Command{Adopt: &Adopt{spec, "c"}})
		d.do(Command{Repair: true})
		if s := d.State().Stream("A", "S"); len(s.Nodes()) != 3 {
			t.Errorf("%s: got %+v", cfg.Description, s)
		}
	}
}

func TestRecoveryRevokesOrders(t *testing.T) {
	d := newDriver(t, "a", "b")
	spec := d.spec("S", 2)
	d.do(Command{Create: &Create{Spec: spec}})
	d.do(Command{Adopt: &Adopt{d.spec("DELETED", 1), "b"}})
	d.do(Command{Delete: &Delete{Account: "A", Name: "DELETED"}})
	spec.Config.Replicas = 1
	d.do(Command{Settle: &Settle{spec.Key(), d.do(Command{Update: &Update{Account: "A", Config: spec.Config, Leader: "a"}}).Rev}})
	a := d.State().Node("a")
	for i, id := range []multiraft.ID{a.Group, NextMetaGroup(a.Group, a.Number())} {
		d.do(Command{Admit: &Admit{a.Profile, id, a.Replica}})
		stones, s := slices.Collect(d.State().Tombstones("b")), d.State().Stream("A", "S")
		if len(stones) != 2-i || !stones[0].Deleted || s.Pending != (i == 0) {
			t.Errorf("group %d has %d tombstones and %+v", id, len(stones), s)
		}
	}
}

func TestVersions(t *testing.T) {
	d := newDriver(t, "a")
	newer, older := d.admission("b"), d.admission("c")
	newer.Version++
	older.Version--
	if d.do(Command{Admit: newer}).Err != nil || d.State().CommonVersion(Version+1) != Version {
		t.Error("a newer node must join, and change nothing")
	}
	if d.do(Command{Admit: older}).Err == nil {
		t.Error("a node joined that cannot read the log")
	}
	future, before := fmt.Appendf(nil, `{"Version":%d,"Repair":{}}`, Version+1), d.State()
	for _, known := range []int{Version, Version + 1} {
		m := NewMachine(before, known)
		res, _, err := m.Apply(98, future)
		if s := m.State(); err != nil || !res.Skipped || s.Index != 98 || s.Version != Version || s.Rev != before.Rev {
			t.Errorf("version %d must skip a command that a member does not know: %+v, %v", known, res, err)
		}
	}
	upgraded := d.admission("a")
	upgraded.Version++
	d.do(Command{Admit: upgraded})
	before = d.State()
	if _, _, err := d.Apply(99, future); !errors.Is(err, ErrVersion) || d.State() != before {
		t.Errorf("a newer command: %v", err)
	}
	if _, err := Decode(future, Version); !errors.Is(err, ErrVersion) {
		t.Errorf("a newer snapshot: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	d := newDriver(f, "a", "b")
	d.do(Command{Create: &Create{Spec: d.spec("S", 2)}})
	b, _ := d.State().Encode()
	f.Add(b)
	f.Add([]byte(`{"Streams":[null],"Nodes":[null]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := Decode(b, Version); err == nil {
			(&driver{Machine: NewMachine(s, Version), t: t, view: d.view, serial: 99}).do(Command{Repair: true})
		}
	})
}

// Logs and older nodes know these two commands under other names.
func TestStoredNamesOfCommands(t *testing.T) {
	text, err := json.Marshal(Command{OrderRemoval: &Tombstone{Node: "a"}, CopyRemoved: &Tombstone{Node: "b"}})
	if err != nil || !strings.Contains(string(text), `"Condemn":{"Node":"a"`) || !strings.Contains(string(text), `"Bury":{"Node":"b"`) {
		t.Errorf("%s, %v", text, err)
	}
}

// A stream that has grown counts against R1, unless the account has a tier for its replicas.
func TestStreamsWithoutTier(t *testing.T) {
	for tiers, admitted := range map[uint8]bool{1 << 1: false, 1<<1 | 1<<3: true, 0: true} {
		d := newDriver(t, "a", "b", "c")
		create := func(name string, replicas int) *api.Error {
			return d.do(Command{Create: &Create{Spec: d.spec(name, replicas), Limits: Limits{MaxStreams: 1, Tiered: true, Tiers: tiers}}}).Err
		}
		if first, second := create("SALES", 3), create("OWN", 1); first != nil || (second == nil) != admitted {
			t.Errorf("tiers %b: %v, then %v", tiers, first, second)
		}
	}
}
