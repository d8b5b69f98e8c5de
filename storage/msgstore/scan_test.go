package msgstore

import (
	"maps"
	"testing"

	"petiole/storage"
	"petiole/storage/internal/table"
)

// A scan finds stored, changed and new subjects across checkpoints, and loads none.
func TestScanSubjects(t *testing.T) {
	t.Parallel()
	const n = 1200 // several steps
	s, lsn := evicted(t, n)
	put(t, s, keyName(7), "again")
	put(t, s, keyName(n), "new")
	put(t, s, "other", "not selected")
	if _, err := s.Remove(1); err != nil {
		t.Fatal(err)
	}
	got, want := map[string]storage.SubjectState{}, map[string]storage.SubjectState{}
	for cursor, more := "", true; more; more = cursor != "" {
		had := table.InMemory(s.Table)
		var err error
		if cursor, err = s.ScanSubjects("$KV.>", cursor, func(name string, st storage.SubjectState) { got[name] = st }); err != nil {
			t.Fatal(err)
		}
		if now := table.InMemory(s.Table); now != had {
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
