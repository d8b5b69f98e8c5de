package msgstore

import (
	"runtime"
	"testing"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// A reader that stops early causes little read-ahead past its last message.
func TestRangeReadsLittleAhead(t *testing.T) {
	const size, wanted, rounds = 200, 128, 20
	s := openFast(t, t.TempDir())
	fillMessages(t, s, 2000, size, "a")
	checkpoint(t, s, 1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range rounds {
		if err := s.Range(1, func(m storage.Message) bool { return m.Seq < wanted }); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / rounds; got > 4*wanted*size {
		t.Errorf("reading %d bytes allocates %d", wanted*size, got)
	}
}

// Scan reuses the messages' memory from one read to the next, and Range does not.
func TestScanReusesMemory(t *testing.T) {
	const size, n = 200, 20_000
	s := openFast(t, t.TempDir())
	fillMessages(t, s, n, size, "a")
	checkpoint(t, s, 1)
	var kept []storage.Message
	noError(t, s.Range(1, func(m storage.Message) bool { kept = append(kept, m); return true }))
	places, seen := map[*byte]bool{}, 0
	noError(t, s.Scan(1, func(m storage.Message) bool {
		places[&m.Data[0]] = true
		seen++
		return sameMessage(m, kept[m.Seq-1])
	}))
	if seen != n || len(places) > n/2 {
		t.Errorf("Scan returned %d of %d messages, at %d addresses", seen, n, len(places))
	}
}

// Subjects that change while a checkpoint is pending count towards TableBytes, and are not evicted
// from memory. They stop counting when their messages are removed.
func TestSubjectsDuringCheckpoint(t *testing.T) {
	t.Parallel()
	const n = 2500 // enough subjects that the checkpoint handles several full batches and a partial one
	s := openFast(t, t.TempDir())
	memtable.SetSubjectLimit(s.Table, 10)
	for i := range n {
		put(t, s, keyName(i), "old")
	}
	steady := s.TableBytes()
	s.Freeze(1, nil)
	for i := range n {
		put(t, s, keyName(n+i), "new")
	}
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if burst := s.TableBytes(); burst < 2*steady {
		t.Errorf("the same load counts %d bytes during a checkpoint and %d without", burst, steady)
	}
	if got := memtable.InMemory(s.Table); got != n {
		t.Errorf("%d subjects are in memory, want %d", got, n)
	}
	for i := range n {
		wantLast(t, s, keyName(i), "old", 1)
		wantLast(t, s, keyName(n+i), "new", 1)
		if _, err := s.Remove(uint64(n + i + 1)); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.TableBytes(); got != 0 {
		t.Errorf("an empty table counts %d bytes", got)
	}
}
