package msgstore

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"petiole/storage"
)

const testReserve = 256 << 10

// largeRemovals each remove nine tenths of what fillMessages has stored.
var largeRemovals = map[string]func(*testing.T, *Store){
	"front": func(t *testing.T, s *Store) {
		_, err := s.Purge("", 0, s.State().Msgs/10)
		noError(t, err)
	},
	"subjects": func(t *testing.T, s *Store) {
		for i := range 9 {
			_, err := s.Purge(fmt.Sprint("s.", i), 0, 0)
			noError(t, err)
		}
	},
}

// afterLargeRemovals runs test on stores of n messages, whose removal awaits its checkpoint.
func afterLargeRemovals(t *testing.T, n int, test func(*testing.T, *Store)) {
	for name, remove := range largeRemovals {
		t.Run(name, func(t *testing.T) {
			s := openFast(t, t.TempDir())
			s.disk.reserve, s.disk.maxSparse = testReserve, 50
			fillMessages(t, s, n, 450, "a")
			checkpoint(t, s, 1)
			remove(t, s)
			test(t, s)
		})
	}
}

func skipUnlessLazy(t *testing.T, s *Store) {
	if !s.disk.reclaimsLazily(math.MaxInt64) {
		t.Skip("a 32-bit program frees all deleted chunks at once")
	}
}

func wasteOf(t *testing.T, s *Store) Waste {
	t.Helper()
	w, err := s.Waste()
	noError(t, err)
	return w
}

// The list of free pages stays short, and yet new messages take the place of the removed ones.
func TestLargeRemovalIsFreedAsNeeded(t *testing.T) {
	afterLargeRemovals(t, 10_000, func(t *testing.T, s *Store) {
		skipUnlessLazy(t, s)
		checkpoint(t, s, 2)
		before := used(t, s)
		for i := range 25 {
			if w := wasteOf(t, s); w.FreePages < testReserve/2 || w.FreePages > 3*testReserve {
				t.Fatalf("%d bytes are free after %d checkpoints", w.FreePages, i)
			}
			fillMessages(t, s, 300, 450, "a")
			checkpoint(t, s, storage.LSN(3+i))
		}
		if after := used(t, s); after > before+testReserve {
			t.Errorf("the file has grown from %d to %d bytes", before, after)
		}
		checkedOnDisk(t, s)
	})
}

// A full disk gets the room for a compaction from pages that no checkpoint has freed.
func TestReleaseFreesWhatWasLeft(t *testing.T) {
	afterLargeRemovals(t, 10_000, func(t *testing.T, s *Store) {
		skipUnlessLazy(t, s)
		checkpoint(t, s, 2)
		before := wasteOf(t, s)
		noError(t, s.Release(func() bool { return false }))
		if after := wasteOf(t, s); before.Unfreed < before.Used/2 || after.FreePages < before.Least() {
			t.Errorf("before: %+v\nafter: %+v", before, after)
		}
		checkedOnDisk(t, s)
	})
}

// A power cut after any transaction loses neither a message nor the knowledge of what can be freed.
func TestCrashWhileReclaiming(t *testing.T) {
	afterLargeRemovals(t, 3000, func(t *testing.T, s *Store) {
		want := map[uint64]string{}
		noError(t, s.Range(0, func(m storage.Message) bool { want[m.Seq] = "a"; return true }))
		var cuts []string
		p := &tap{after: func() { cuts = append(cuts, snapshot(t, s.dir())) }}
		setTap(t, p)
		checkpoint(t, s, 2)
		noError(t, s.Reclaim(math.MaxInt64))
		if p.after = nil; len(cuts) < 3 {
			t.Fatalf("only %d cuts", len(cuts))
		}
		for i, dir := range cuts {
			s := openFast(t, dir)
			noError(t, s.Reclaim(math.MaxInt64))
			holds(t, s, want)
			if got, live := chunkBytes(t, s), int64(s.State().Bytes); got > live*5/4 {
				t.Errorf("cut %d: %d bytes of messages take %d", i, live, got)
			}
			checkedOnDisk(t, s)
		}
	})
}

// Chunks that are not freed yet must not pass for messages that compress badly. No compaction would follow.
func TestUnfreedChunksAreWasteWhenCompressed(t *testing.T) {
	for name, remove := range largeRemovals {
		s := openFast(t, t.TempDir())
		skipUnlessLazy(t, s)
		s.disk.reserve, s.compress = 1, always
		noise := rand.NewChaCha8([32]byte{})
		for i := range 5000 {
			data := make([]byte, 1000)
			noise.Read(data[:100])
			put(t, s, fmt.Sprint("s.", i%10), string(data))
		}
		checkpoint(t, s, 1)
		before := wasteOf(t, s).Stored
		remove(t, s)
		checkpoint(t, s, 2)
		if after := wasteOf(t, s).Stored; after < before/20 || after > before/8 {
			t.Errorf("%s: a tenth of %d stored bytes is estimated as %d", name, before, after)
		}
	}
}
