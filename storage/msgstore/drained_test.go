package msgstore

import (
	"fmt"
	"testing"
)

// A checkpoint deletes all entries of the subject index before it adds a new subject, as in a work
// queue that has caught up. It must not hang, although bbolt's Cursor.Last never returns from a
// bucket emptied that way.
func TestCheckpointAfterAllSubjectsDrained(t *testing.T) {
	t.Parallel()
	const n = 400 // enough subjects for the index to take several pages
	for _, sliced := range []bool{false, true} {
		t.Run(fmt.Sprint("sliced=", sliced), func(t *testing.T) {
			s := openFast(t, t.TempDir())
			for i := range n {
				put(t, s, keyName(i), "old")
			}
			checkpoint(t, s, 1)
			put(t, s, "brief", "old")
			for seq := range uint64(n + 1) {
				if _, err := s.Remove(seq + 1); err != nil {
					t.Fatal(err)
				}
			}
			if sliced {
				s.disk.slice = 8 << 10
				checkpoint(t, s, 2)
			}
			put(t, s, "next", "new")
			checkpoint(t, s, 3)
			wantLast(t, s, "next", "new", 1)
		})
	}
}
