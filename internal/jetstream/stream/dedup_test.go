package stream

import (
	"maps"
	"strconv"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/effort"
	"petiole/storage"
)

// windowOf returns the sequence of each ID in the duplicate window.
func windowOf(m *Machine) map[string]uint64 {
	seqs := map[string]uint64{}
	for id := range m.ids.byID {
		i, _ := m.ids.index(id)
		seqs[id] = m.ids.queue[i].stored()
	}
	return seqs
}

const twoDays = 48 * time.Hour

func bounded(c *api.StreamConfig) {
	c.MaxMsgs = 1
	c.SetMetadata(api.MetaExport, "SALES")
	c.SetBoundedWindow(twoDays)
}

func sale(at int64, n int) []byte { return pub(at, "pos", "", HeaderMsgID, strconv.Itoa(n)) }

// wantRepeat checks that Known and Apply agree on whether a sale is a repeat.
func wantRepeat(t *testing.T, m *Machine, at int64, n int, want bool) {
	t.Helper()
	seq, known := m.Known("a", header(HeaderMsgID, strconv.Itoa(n)), nil, at)
	if r := apply(t, m, sale(at, n)); known != want || r.Duplicate != want || want && (seq != uint64(n) || r.Seq != seq) {
		t.Errorf("sale %d: Known gives %d, %v, and Apply %d, %v", n, seq, known, r.Seq, r.Duplicate)
	}
}

func TestBoundedWindowIsTheSameAfterAReplay(t *testing.T) {
	const pause = sec / 10
	last := effort.Pick(140_000, 1_000_000)
	live, replayed := newMachine(t, bounded), newMachine(t, bounded)
	for n := 1; n <= last; n++ {
		apply(t, live, sale(int64(n)*pause, n))
		apply(t, replayed, sale(int64(n)*pause, n))
		if n%60_000 == 0 {
			store := replayed.store
			if !store.Freeze(storage.LSN(n), replayed.Changes()) || store.Checkpoint() != nil {
				t.Fatal("no checkpoint")
			}
			var err error
			if replayed, err = New(unlimited(), [16]byte{1}, store); err != nil {
				t.Fatal(err)
			}
		}
		if kept := max(len(live.ids.byID), len(replayed.ids.byID)); kept > maxBoundedIDs+1 { // the next lookup prunes one
			t.Fatalf("%d of %d IDs are kept", kept, n)
		}
	}
	if !maps.Equal(windowOf(live), windowOf(replayed)) {
		t.Error("the windows differ")
	}
	now := int64(last+1) * pause
	for _, m := range []*Machine{live, replayed} {
		if span := m.DuplicateSpan(now); span != time.Duration(maxBoundedIDs*pause) {
			t.Errorf("the span is %v", span)
		}
		wantRepeat(t, m, now, last-maxBoundedIDs+1, true)
		wantRepeat(t, m, now, last-maxBoundedIDs, false)
		wantRepeat(t, m, now+int64(twoDays), last, false)
	}
}

func TestBoundSparesBurstsAndOtherStreams(t *testing.T) {
	capture, other := newMachine(t, bounded), newMachine(t, func(c *api.StreamConfig) { c.MaxMsgs, c.Duplicates = 1, twoDays })
	for _, m := range []*Machine{capture, other} {
		for n := 1; n <= maxBoundedIDs+10; n++ {
			apply(t, m, sale(sec, n))
		}
		wantRepeat(t, m, 120*sec, 1, true)
		wantRepeat(t, m, 121*sec, 1, m == other)
	}
}

func TestRepeatedIncrementReusesNoID(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgCounter = true })
	increment := []string{HeaderIncr, "1", HeaderMsgID, "i"}
	apply(t, m, pub(1, "a", "", increment...))
	if r := apply(t, m, pub(2, "a", "", increment...)); !r.Duplicate || m.Reuses("a", header(increment...), nil) {
		t.Errorf("the repeat is no plain duplicate: %+v", r)
	}
}
