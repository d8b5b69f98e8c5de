package msgstore

import (
	"errors"
	"fmt"
	"testing"

	"petiole/storage"
)

// TryNext leaves a wildcard's search of the file to LoadNext, and then uses its result.
func TestTryNext(t *testing.T) {
	s := openFast(t, t.TempDir())
	for i := range 1000 {
		put(t, s, fmt.Sprintf("s.%d.%d", i%7, (i+1)%100), "x")
	}
	try := func(pattern string, from, want uint64, wantErr error) {
		t.Helper()
		if m, err := s.TryNext(storage.Filter{Patterns: []string{pattern}}, from); m.Seq != want || !errors.Is(err, wantErr) {
			t.Errorf("%s from %d: message %d, %v; want %d, %v", pattern, from, m.Seq, err, want, wantErr)
		}
	}
	try("s.*.50", 1, 50, nil) // in memory
	checkpoint(t, s, 1)
	try("s.1.0", 1, 100, nil)    // one subject
	try("s.*.0", 95, 100, nil)   // near
	try("s.*.0", 950, 1000, nil) // few are left
	try("s.*.0", 1, 0, storage.ErrSlow)
	if _, err := s.LoadNext(storage.Filter{Patterns: []string{"s.*.0"}}, 1); err != nil {
		t.Fatal(err)
	}
	try("s.*.0", 1, 100, nil)
	try("s.*.0", 101, 200, nil)
}
