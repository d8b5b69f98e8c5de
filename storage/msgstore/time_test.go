package msgstore

import (
	"fmt"
	"testing"
)

// Expiry removes all messages below the sequence that SeqAtTime returns, so damage must never raise
// that sequence.
func TestSeqAtTimeOverDamage(t *testing.T) {
	t.Parallel()
	const n = 16 // the time of each message is its sequence
	for _, bad := range []struct{ first, last uint64 }{{9, 9}, {8, 10}, {1, 1}, {n, n}, {5, n}} {
		dir := t.TempDir()
		s := openFast(t, dir)
		fillMessages(t, s, n, 10, "message")
		checkpoint(t, s, 1)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for seq := bad.first; seq <= bad.last; seq++ {
			damage(t, dir, fmt.Sprintf("message %d ", seq), 0)
		}
		s = openFast(t, dir)
		for at := uint64(1); at <= n; at++ {
			want := at
			if bad.first <= at && at <= bad.last+1 {
				want = bad.first // the damaged messages' times are unknown, so the result must not pass them
			}
			if got := s.SeqAtTime(int64(at)); got != want {
				t.Errorf("damage in %v: time %d is at sequence %d, want %d", bad, at, got, want)
			}
		}
	}
}
