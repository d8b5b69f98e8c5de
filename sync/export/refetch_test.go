package export

import (
	"encoding/json"
	"testing"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/enginetest"
	"petiole/sync/frame"
)

// A restored copy has fetched messages again. The export skips them only if they are those that the
// hub has.
func TestAdoptRefetched(t *testing.T) {
	for _, h := range hashes {
		testAdoptRefetched(t, h)
	}
}

func testAdoptRefetched(t *testing.T, h exportdata.Hash) {
	for _, c := range []struct {
		name   string
		change func(*fake)
		want   bool
	}{
		{"the same", func(*fake) {}, true},
		{"more", func(f *fake) { f.add(0) }, true},
		{"the first were removed", func(f *fake) { f.remove(1); f.remove(2); f.remove(3); f.remove(4) }, true},
		{"fewer", func(f *fake) { f.remove(12); f.last-- }, false},
		{"another last one", func(f *fake) { f.last--; f.add(0) }, false},
		{"an earlier one is missing", func(f *fake) { f.remove(5) }, false},
		{"all were removed", func(f *fake) { clear(f.msgs); f.first = 13 }, false},
	} {
		f := newFake()
		hub := frame.Position{Incarnation: frame.NextIncarnation(1, false), Past: []frame.IncarnationEnd{}}
		st := Begin(f.uid, f.DurableState())
		d := Decision{Next: 1, Chain: exportdata.Seed(f.uid, hub.Incarnation, 1), State: State{Incarnation: hub.Incarnation, Base: 1, Hash: h}}
		cursor := NewCursor(f, 1, &d, false, 0)
		for range 4 {
			for range 3 {
				f.add(0)
			}
			f.remove(8) // as a mirror's filter would
			batches, err := cursor.Read(nil, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			end := batches[0].End
			hub.Through, hub.Chain, hub.History = end.Through, end.Chain, append(hub.History, end)
		}
		f.runs = []Run{{Incarnation: hub.Incarnation, Acked: 3, Last: 3}} // the backup had three messages
		c.change(f)
		adopted, err := AdoptRefetched(&st, f, hub, 3)
		if err != nil || adopted != c.want {
			t.Errorf("%s: %v, %v", c.name, adopted, err)
		}
		next := map[bool]uint64{true: 13, false: 4}[c.want]
		if d, err := Resume(st, f, hub, true); err != nil || d.Next != next {
			t.Errorf("%s: continues at %d, want %d: %v", c.name, d.Next, next, err)
		}
	}
}

// Only a chain of single copies that ends outside the edge fetches the same messages again.
func TestRefetcherOf(t *testing.T) {
	_, e := enginetest.Start(t, jetstream.Options{Dir: t.TempDir(), SegmentSize: 64 << 10})
	for _, c := range []struct {
		config string
		want   bool
	}{
		{`{"name":"OWN","subjects":["a"]}`, false},
		{`{"name":"OF_OWN","mirror":{"name":"OWN"}}`, false},
		{`{"name":"FAR","mirror":{"name":"JOBS","external":{"api":"$JS.hub.API"}}}`, true},
		{`{"name":"OF_FAR","sources":[{"name":"FAR"}]}`, true},
		{`{"name":"BOTH","sources":[{"name":"FAR"},{"name":"OWN"}]}`, false},
		{`{"name":"ORPHAN","mirror":{"name":"GONE"}}`, false},
	} {
		var cfg api.StreamConfig
		if err := json.Unmarshal([]byte(c.config), &cfg); err != nil {
			t.Fatal(err)
		}
		var st *jetstream.Stream
		var err error
		e.Place(func(p jetstream.Placer) { st, err = p.Create(accounts.Global, &cfg, jetstream.Plan{}) })
		if err != nil {
			t.Fatal(cfg.Name, err)
		}
		if _, got := RefetcherOf(Engine(e), accounts.Global, st); got != c.want {
			t.Errorf("%s: %v", cfg.Name, got)
		}
	}
}
