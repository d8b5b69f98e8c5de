package msgstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// A pattern reads only the range of stored subjects that can match it.
func TestSelectSkips(t *testing.T) {
	t.Parallel()
	s := openFast(t, t.TempDir())
	for i := range 8000 {
		put(t, s, fmt.Sprintf("d%d.k%d.x", i/1000, i%1000), "")
	}
	checkpoint(t, s, 1)
	for pattern, want := range map[string]int{"d3.k7.*": 1, "*.k7.>": 8, "d3.k7000.*": 0, "*.k500.x": 8, "e.>": 0} {
		if subs, next, err := s.disk.Select(pattern, "", 400, nil); err != nil || len(subs) != want || next != "" {
			t.Errorf("%s: 400 steps find %d subjects and stop at %q, %v; want all %d", pattern, len(subs), next, err, want)
		}
	}
}

// A pattern search reports a damaged subject name in the range of names that it reads, even if the
// damaged name no longer matches the pattern.
func TestSelectReportsDamage(t *testing.T) {
	t.Parallel()
	dir := manyKeys(t, 4400)
	flipInSummary(0x02)(t, filepath.Join(dir, FileName))
	s, err := Open(dir, Options{Log: quiet(), noSync: true, lazy: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	pattern := "$KV.*." + keyName(4321)[len("$KV.bucket."):]
	if seq, err := s.NthLast(pattern, 1); !errors.Is(err, storage.ErrCorrupt) || memtable.Broken(s.Table) == nil {
		t.Errorf("found %d, %v", seq, err)
	}
}
