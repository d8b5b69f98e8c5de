package consumer

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/storage"
)

// A seqList behaves like a plain slice, and a removal examines only the sequences in the range that
// it is given.
func TestSeqList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var want []uint64
		for i := range rapid.Uint64Range(0, 4*seqBlock).Draw(t, "n") {
			want = append(want, 2*i+1)
		}
		l := newSeqList(slices.Clone(want))
		for range 12 {
			first := rapid.Uint64Range(0, 8*seqBlock).Draw(t, "first")
			span := storage.Span{First: first, Last: first + rapid.Uint64Range(0, 3*seqBlock).Draw(t, "length")}
			every := rapid.Uint64Range(1, 3).Draw(t, "every")
			gone := func(seq uint64) bool {
				if seq < span.First || seq > span.Last {
					t.Fatalf("a removal of %v looks at %d", span, seq)
				}
				return seq%every == 0
			}
			if every == 1 {
				gone = nil
			}
			had := len(want)
			want = slices.DeleteFunc(want, func(seq uint64) bool { return seq >= span.First && seq <= span.Last && seq%every == 0 })
			if n := l.remove(span, gone); n != had-len(want) || l.len() != len(want) || !slices.Equal(slices.Collect(l.all()), want) {
				t.Fatalf("removed %d of %v and left %d, want %d and %d", n, span, l.len(), had-len(want), len(want))
			}
			if seq := span.Last + 1; l.has(seq) != slices.Contains(want, seq) {
				t.Fatalf("has(%d) = %t", seq, l.has(seq))
			}
		}
	})
}
