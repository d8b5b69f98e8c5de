package export

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/jetstream/exportdata"
	"petiole/sync/frame"
)

// TestSubjectFilter exports some subjects of a stream that grows and loses messages. The hub gets
// each exported message once and in order. Other subjects never count as missing.
func TestSubjectFilter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		src, hub := newFake(), new(model)
		st := Begin(src.uid, src.DurableState())
		st.Only = []string{"pos.>", "stock"}
		st.Hash = rapid.SampledFrom(hashes).Draw(t, "hash")
		d, err := Resume(st, src, frame.Position{}, false)
		if err != nil || src.NoteRuns(d.Runs...) != nil {
			t.Fatal(err)
		}
		c := NewCursor(src, 1, &d, false, 0)
		var want, got []uint64
		gone, missing := 0, uint64(0)
		for range rapid.IntRange(1, 30).Draw(t, "rounds") {
			for range rapid.IntRange(0, 8).Draw(t, "messages") {
				src.add(rapid.IntRange(0, 3000).Draw(t, "size"))
				m := src.msgs[src.last]
				if m.Subject = rapid.SampledFrom([]string{"other", "pos.1", "stock", "stock.1"}).Draw(t, "subject"); m.Subject == "pos.1" || m.Subject == "stock" {
					want = append(want, m.Seq)
				}
				src.msgs[src.last] = m
			}
			if ahead := c.Ahead(); src.last > ahead && rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
				seq := ahead + 1 + rapid.Uint64Range(0, src.last-ahead-1).Draw(t, "which")
				src.remove(seq)
				want = slices.DeleteFunc(want, func(s uint64) bool { return s == seq })
				gone++
			}
			bs, err := c.Read(nil, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range decode(t, bs) {
				from := hub.pos
				if from.Through == 0 {
					from.Chain = b.Prev
				}
				if err := hub.apply(src.uid, b); err != nil {
					t.Fatal(err)
				}
				for _, m := range b.Msgs {
					got = append(got, m.Seq)
				}
				chain, whole, err := Chain(src, st.Only)(exportdata.ChainPoint{Through: b.First - 1, Chain: b.Prev}, b.Through, st.Hash)
				if err != nil || whole && chain != b.Chain {
					t.Fatalf("batch %d to %d: what is stored gives another chain (%v)", b.First, b.Through, err)
				}
				if !whole && gone == 0 {
					t.Fatalf("batch %d to %d cannot be told from what is stored", b.First, b.Through)
				}
			}
			for _, b := range bs {
				missing += b.Missing
			}
		}
		if !slices.Equal(got, want) || missing > uint64(gone) {
			t.Fatalf("the hub has %v, want %v; %d missing, %d gone", got, want, missing, gone)
		}
	})
}

// A message that limits removed counts as missing only if its subject is exported.
func TestSubjectFilterLost(t *testing.T) {
	src := newFake()
	for range 10 {
		src.add(1)
	}
	for seq := range uint64(7) {
		src.remove(seq + 1)
	}
	d := Decision{State: State{Incarnation: 1, Base: 1, Only: []string{"s"}}, Next: 1, Chain: exportdata.Seed(src.uid, 1, 1)}
	c := NewCursor(src, 1, &d, false, 0)
	c.SetLost(func() uint64 { return 2 })
	bs, err := c.Read(nil, 1<<20)
	if err != nil || len(bs) != 1 || bs[0].Missing != 2 || bs[0].Msgs != 3 {
		t.Fatalf("%+v, %v", bs, err)
	}
	want := []exportdata.Gap{{First: 1, Last: 5, Reason: exportdata.GapOther}, {First: 6, Last: 7, Reason: exportdata.GapRemoved}}
	if got := decode(t, bs)[0].Gaps; !slices.Equal(got, want) {
		t.Errorf("gaps %v, want %v", got, want)
	}
}
