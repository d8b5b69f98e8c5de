package stream

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// reading is a store that counts the messages that Range reads.
type reading struct {
	storage.Store
	read int
}

func (s *reading) Range(seq uint64, fn func(storage.Message) bool) error {
	return s.Store.Range(seq, func(m storage.Message) bool { s.read++; return fn(m) })
}

// startCounting returns a new machine over m's store and the number of messages that New read. It
// also checks the machine's TTLs against the stored messages.
func startCounting(t *testing.T, m *Machine) (*Machine, int) {
	t.Helper()
	store := &reading{Store: m.store}
	again, err := New(*m.Config(), m.UID(), store)
	if err != nil {
		t.Fatal(err)
	}
	again.store = m.store
	want := &Machine{store: m.store, ages: again.ages}
	if err := want.readTTLs(0); err != nil {
		t.Fatal(err)
	}
	bySeq := func(h ttlHeap) []ttlEntry {
		return slices.SortedFunc(slices.Values(h), func(a, b ttlEntry) int { return cmp.Compare(a.seq, b.seq) })
	}
	if !slices.Equal(bySeq(again.ttls.heap), bySeq(want.ttls.heap)) || !maps.Equal(again.ttls.never, want.ttls.never) {
		t.Fatalf("the start knows %d times to live and %d of never, want %d and %d",
			len(again.ttls.heap), len(again.ttls.never), len(want.ttls.heap), len(want.ttls.never))
	}
	return again, store.read
}

func save(m *Machine) {
	m.store.Freeze(m.store.Applied()+1, m.Changes())
	m.Saved()
}

// Thanks to the TTL index, restoring a machine reads no messages, regardless of what was stored and
// removed. The index also shrinks with the stream.
func TestStartReadsNoMessages(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgTTL, c.MaxMsgsPer = true, 40 })
	for round := range int64(30) {
		for i := range rnd.Int64N(2000) {
			header := [][]string{nil, {HeaderTTL, "never"}, {HeaderTTL, "1h"}, {HeaderTTL, "7s"}}[rnd.IntN(4)]
			apply(t, m, pub((round*2000+i+1)*1000, []string{"hot", "rare"}[rnd.IntN(300)/299], "", header...))
		}
		if round%10 == 9 {
			apply(t, m, (&command.Purge{}).AppendTo(nil))
		}
		if save(m); rnd.IntN(2) == 0 {
			continue
		}
		var read int
		if m, read = startCounting(t, m); read > 0 || m.Scanned() {
			t.Fatalf("round %d: the start has read %d messages", round, read)
		}
		entries := 0
		for _, b := range m.index.blocks {
			entries += b.n
		}
		if entries > 4*ttlBlockLen {
			t.Fatalf("round %d: the index of %d messages has %d entries", round, m.store.State().Msgs, entries)
		}
	}
}

// When a machine is restored, it reads the messages that the TTL index does not cover and adds them
// to it. The next restore then reads no messages.
func TestStartCompletesTheIndex(t *testing.T) {
	const n = 2 * ttlBlockLen
	lose := func(key string) func(*Machine) {
		return func(m *Machine) { m.store.Freeze(9, []storage.KV{{Key: key}}) }
	}
	for name, c := range map[string]struct {
		harm func(*Machine)
		read int
	}{
		"an older program stored a message": {func(m *Machine) {
			if _, err := m.store.Append(storage.Message{Subject: "a", Time: 2, Header: []byte("NATS/1.0\r\nNats-TTL: 1s\r\n\r\n")}); err != nil {
				t.Fatal(err)
			}
		}, 1},
		"no head":      {lose(KeyTTLs), n},
		"a lost block": {lose(PrefixTTLs + "\x00\x00\x00\x00\x00\x00\x00\x01"), n},
		"a message came back": {func(m *Machine) {
			m.store.Freeze(9, []storage.KV{{Key: KeyTTLs, Value: m.index.encodeHead(storage.State{Last: n, Msgs: n - 1})}})
		}, n},
	} {
		m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgTTL = true })
		for range n {
			apply(t, m, pub(1, "a", "", HeaderTTL, "1h"))
		}
		save(m)
		c.harm(m)
		for _, want := range []int{c.read, 0} {
			var read int
			if m, read = startCounting(t, m); read != want || m.Scanned() != (want > 0) {
				t.Errorf("%s: a start has read %d messages, want %d", name, read, want)
			}
			save(m)
		}
	}
}
