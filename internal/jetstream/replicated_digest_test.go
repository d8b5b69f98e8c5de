package jetstream

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/replica"
	"petiole/internal/testkit/bubble"
	"petiole/storage/replication"
)

// The stream keeps 3 MiB, which is more than BeginDigest hashes before it returns. So this test
// covers hashing the rest while new Raft entries are applied.
func TestDigestAt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const limit = 12
		g := newTrio(t, api.StreamConfig{MaxMsgs: limit})
		r, index := must(g.peers[0].e.CreateReplica(g.spec)), uint64(0)
		large := append(publishRecord("s.a"), make([]byte, 256<<10)...)
		publish := func(n int) {
			index++
			g.peers[0].check(r.Apply([]replication.Entry{{Index: index, Commands: slices.Repeat([][]byte{large}, n)}}))
		}
		brief, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := r.DigestAt(brief, 2); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an entry that does not come: %v", err)
		}
		sums := make(chan [32]byte, 1)
		go func() {
			at, sum, err := r.DigestAt(t.Context(), 2)
			if at != 2 || err != nil {
				t.Errorf("the digest is of entry %d: %v", at, err)
			}
			sums <- sum
		}()
		synctest.Wait()
		publish(limit)
		publish(1)
		_, want, _ := r.Digest()
		quick, slow := replica.BeginDigest(r.Stream().replica), replica.BeginDigest(r.Stream().replica)
		publish(limit / 2)
		if _, got, err := quick(); err != nil || got != want || <-sums != want {
			t.Errorf("the digest differs after the oldest messages went: %v", err)
		}
		publish(limit / 3)
		if _, _, err := slow(); !errors.Is(err, replica.ErrOvertaken) {
			t.Errorf("after unread messages went: %v", err)
		}
		if _, _, err := r.DigestAt(t.Context(), 2); !errors.Is(err, errDigestLate) {
			t.Errorf("a past entry: %v", err)
		}
	})
}
