package msgstore

import (
	"errors"
	"maps"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// ScanSubjects finds stored, changed and new subjects although checkpoints run between its calls.
// It loads none of them into memory.
func TestScanSubjects(t *testing.T) {
	t.Parallel()
	const n = 1200 // enough subjects that the scan takes several calls
	s, lsn := evicted(t, n)
	put(t, s, keyName(7), "again")
	put(t, s, keyName(n), "new")
	put(t, s, "other", "not selected")
	if _, err := s.Remove(1); err != nil {
		t.Fatal(err)
	}
	got, want := map[string]storage.SubjectState{}, map[string]storage.SubjectState{}
	for cursor, more := "", true; more; more = cursor != "" {
		had := memtable.InMemory(s.Table)
		var err error
		if cursor, err = s.ScanSubjects("$KV.>", cursor, func(name string, st storage.SubjectState) { got[name] = st }); err != nil {
			t.Fatal(err)
		}
		if now := memtable.InMemory(s.Table); now != had {
			t.Errorf("a step loads %d subjects", now-had)
		}
		lsn++
		checkpoint(t, s, lsn)
	}
	s.Subjects("$KV.>", func(name string, st storage.SubjectState) bool { want[name] = st; return true })
	if len(want) != n || !maps.Equal(got, want) {
		t.Errorf("the scan's %d subjects differ from the store's %d, want %d", len(got), len(want), n)
	}
}

// ScanSubjects reports damage if the file has lost a subject's summary. Otherwise a purge would
// miss that subject's messages.
func TestScanReportsMissingSummary(t *testing.T) {
	t.Parallel()
	s, _ := evicted(t, 20)
	if err := s.disk.update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketSubj).Delete([]byte(keyName(7))) }); err != nil {
		t.Fatal(err)
	}
	found := 0
	count := func(string, storage.SubjectState) { found++ }
	if _, err := s.ScanSubjects("", "", count); !errors.Is(err, storage.ErrCorrupt) {
		t.Fatalf("the scan finds %d of 20 subjects and returns %v", found, err)
	}
	if _, err := s.Repair(t.Context(), func(step func() error) error { return step() }); err != nil {
		t.Fatal(err)
	}
	if _, err := s.ScanSubjects("", "", count); err != nil || found != 20 {
		t.Errorf("after the repair it finds %d of 20 subjects and returns %v", found, err)
	}
}
