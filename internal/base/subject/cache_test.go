package subject

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRepliesShareALookup(t *testing.T) {
	var x Index[int]
	_ = x.Insert("_INBOX.a.*", "", 1)
	c := NewCache(&x, 4, nil)
	c.Lookup([]byte("_INBOX.a.1"))
	x.root = level[int]{} // empty the index, so that a real second lookup would find nothing
	if e := c.Lookup([]byte("_INBOX.a.2")); !slices.Equal(e.Plain, []int{1}) {
		t.Errorf("got %v, want the first reply's result", e.Plain)
	}
}

func TestSharedLookupsAgreeWithTheIndex(t *testing.T) {
	filters := []string{"a.*", "a.>", "a.1", "*.2", "a.1.*", "a.*.2", "b.*", "*", "1", ">"}
	stems, lasts := []string{"", "a.", "b.", "a.1."}, []string{"1", "2", "3", "*", ""}
	rnd := rand.New(rand.NewPCG(1, 2))
	var x Index[int]
	c := NewCache(&x, 4, func(s []byte) uint8 {
		if ValidLiteral(s) {
			return 1
		}
		return 0
	})
	stem := ""
	for step := range 10_000 {
		switch rnd.IntN(8) {
		case 0:
			if i := rnd.IntN(len(filters)); !x.Remove(filters[i], "", i) {
				_ = x.Insert(filters[i], "", i)
			}
		case 1:
			stem = stems[rnd.IntN(len(stems))]
		}
		subject := fmt.Append(nil, stem, lasts[rnd.IntN(len(lasts))])
		var want Result[int]
		if ValidLiteral(subject) {
			x.MatchBytes(subject, &want)
		}
		clear(c.seen) // forget which subjects were looked up before, so that none gets its own cache entry
		if got := c.Lookup(subject); !slices.Equal(got.Plain, want.Plain) {
			t.Fatalf("step %d, %q: got %v, want %v", step, subject, got.Plain, want.Plain)
		}
	}
}
