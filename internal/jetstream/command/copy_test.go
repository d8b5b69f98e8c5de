package command

import (
	"testing"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// 0.4 has stored five counts, in records and in keyed state.
func TestMissesWithoutRepeats(t *testing.T) {
	counts, want := []byte{1, 2, 3, 4, 5}, Misses{Missed: 1, Unseen: 2, Examined: 3, Recent: 4, MissedAt: 5}
	var c Copy
	for _, n := range counts {
		c.Drop = append(c.Drop, storage.Span{First: missesMark, Last: uint64(n)})
	}
	if err := c.Decode(c.AppendTo(nil)); err != nil || c.Misses != want || c.Drop != nil {
		t.Errorf("the record is %+v: %v", c, err)
	}
	r := varint.NewReader(counts)
	if got := ReadMisses(&r); got != want || r.Failed() {
		t.Errorf("the state is %+v", got)
	}
}
