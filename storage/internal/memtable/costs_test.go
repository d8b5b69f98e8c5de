package memtable

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petiole/storage"
)

func put(t *testing.T, tb *Table, subject string) uint64 {
	t.Helper()
	seq, err := tb.Append(storage.Message{Subject: subject, Time: 1})
	if err != nil {
		t.Fatal(err)
	}
	return seq
}

// A table without a disk store uses memory in proportion to its messages, however many deleted
// sequences lie between them.
func TestSparseMemory(t *testing.T) {
	for _, distance := range []int{256, 50_000} {
		const total = 400_000
		tb, hot := New(nil, ""), uint64(0)
		for i := range total {
			if i%distance == 0 {
				put(t, tb, fmt.Sprint("k.", i))
			}
			old := hot
			if hot = put(t, tb, "hot"); old != 0 {
				if _, err := tb.Remove(old); err != nil {
					t.Fatal(err)
				}
			}
		}
		slots, msgs := 0, int(tb.State().Msgs)
		for _, r := range tb.active.chunks {
			if r.c != nil {
				slots += len(r.c.slots)
			}
		}
		if slots > 4*msgs+2*chunkLen || len(tb.active.chunks) > 2*msgs+66 || len(tb.gaps.pages)+len(tb.gaps.spans) > 2*msgs {
			t.Errorf("%d messages hold %d slots, %d chunks, %d pages and %d spans", msgs, slots, len(tb.active.chunks), len(tb.gaps.pages), len(tb.gaps.spans))
		}
	}
}

// A search for a pattern with a literal prefix examines only a few of the subjects in memory, once
// the table has sorted them by name.
func TestPrefixLooksAtFew(t *testing.T) {
	const n = 3*maxRun + 1000
	tb := New(nil, "")
	for i := range n {
		put(t, tb, fmt.Sprintf("o.%d.created", i*7919%n))
	}
	for i := range 5 {
		if m, err := tb.LoadLast(fmt.Sprintf("o.%d.*", i), 0); err != nil || m.Subject != fmt.Sprintf("o.%d.created", i) {
			t.Fatalf("last of aggregate %d: %q, %v", i, m.Subject, err)
		}
	}
	var e matched
	if tb.matches.byPrefix(&e, "o.77.*", tb.list); n-e.upto >= minRun || len(e.subs) != 1 || len(tb.matches.sorted.runs) > 4 {
		t.Errorf("found %d subjects in %d runs, and left %d to look at", len(e.subs), len(tb.matches.sorted.runs), n-e.upto)
	}
}

// A reader whose filter selects many subjects checks the next few messages instead of searching all
// subjects. It still finds a matching message that lies far beyond those few.
func TestBroadFilterReadsNearby(t *testing.T) {
	tb := New(nil, "")
	var want []uint64
	for i := range 5 * shortSpan {
		if i < 2*shortSpan && i%50 == 49 || i == 5*shortSpan-7 {
			want = append(want, put(t, tb, fmt.Sprintf("k.%d.5", i)))
		} else {
			put(t, tb, fmt.Sprintf("k.%d.0", i))
		}
	}
	f := storage.Filter{Patterns: []string{"k.*.5"}}
	if _, through, err := tb.collect(f, 1); err != nil || through > shortSpan {
		t.Errorf("looked as far as %d, %v", through, err)
	}
	from := uint64(1)
	for _, seq := range want {
		if m, err := tb.LoadNext(f, from); err != nil || m.Seq != seq {
			t.Fatalf("the next from %d is %d, %v; want %d", from, m.Seq, err, seq)
		}
		from = seq + 1
	}
}

// The match cache can hold the upcoming sequences of hundreds of filters at once. It stays within
// its size limit however many filters there are.
func TestFiltersStayCached(t *testing.T) {
	var c matchCache
	seqs := make([]uint64, collectMax)
	for i := range seqs {
		seqs[i] = uint64(i + 1)
	}
	for i := range 10_000 {
		c.setAhead(fmt.Sprint(i), 1, collectMax, seqs)
		if i < 300 && len(c.filters.entries) != i+1 || c.filters.bytes > matchBytes {
			t.Fatalf("of %d filters %d are cached, in %d bytes", i+1, len(c.filters.entries), c.filters.bytes)
		}
		if got, _, through, _ := c.ahead(fmt.Sprint(i), 1); got[len(got)-1] != through {
			t.Fatalf("sequences up to %d pass for all up to %d", got[len(got)-1], through)
		}
	}
}

// NextCandidate always advances, and skips no name that the pattern selects.
func TestNextCandidate(t *testing.T) {
	tokens := func(of ...string) *rapid.Generator[string] {
		return rapid.Map(rapid.SliceOfN(rapid.SampledFrom(of), 1, 4), func(s []string) string { return strings.Join(s, ".") })
	}
	name := tokens("a", "a-", "a/", "ab", "b", "*", "")
	rapid.Check(t, func(t *rapid.T) {
		pattern := tokens("a", "a-", "b", "*", "*", ">").Draw(t, "pattern")
		names := rapid.SliceOfN(name, 40, 80).Draw(t, "names")
		for _, at := range names {
			if storage.MatchSubject(pattern, at) {
				if !strings.HasPrefix(at, Prefix(pattern)) {
					t.Fatalf("%q lacks the prefix %q", at, Prefix(pattern))
				}
				continue
			}
			bound, more := NextCandidate(nil, pattern, at)
			if more && string(bound) <= at {
				t.Fatalf("goes back from %q to %q", at, bound)
			}
			for _, later := range names {
				if later > at && (!more || later < string(bound)) && storage.MatchSubject(pattern, later) {
					t.Fatalf("skips %q from %q", later, at)
				}
			}
		}
	})
}

// The cache of subjects that readers look up by name takes a bounded amount of memory.
func TestLookupCacheIsBounded(t *testing.T) {
	var c lookupCache
	for i := range 5 * lookupCacheMax {
		c.put(&subj{name: fmt.Sprint(i)})
	}
	if n := len(c.young) + len(c.old); n > 2*lookupCacheMax || c.get(fmt.Sprint(4*lookupCacheMax)) == nil {
		t.Errorf("%d names are cached, or not the newest", n)
	}
}
