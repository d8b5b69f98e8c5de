package msgstore

import (
	"errors"
	"io"
	"testing"

	"petiole/storage"
)

func TestStrictReportsSwallowedDamage(t *testing.T) {
	for _, c := range []struct {
		name, text string
		use        func(*Store)
	}{
		{"time", "data-of-51.", func(s *Store) { s.SeqAtTime(70_000) }},
		{"removal", "data-of-51.", func(s *Store) { s.Remove(51) }},
		{"subject", "subject-of-1.x\x02", func(s *Store) { s.Subject("subject-of-1.x") }},
		{"pending", "subject-of-1.x\x02", func(s *Store) { s.NumPending(storage.Filter{Patterns: []string{"*.x"}}, 5) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := written(t, 100)
			damage(t, dir, c.text, len(c.text)-1)
			var told error
			s, err := Open(dir, Options{Strict: true, Damaged: func(err error) { told = err }, lazy: true})
			noError(t, errors.Join(err, told))
			defer s.Close()
			if c.use(s); !errors.Is(told, storage.ErrCorrupt) {
				t.Fatalf("told %v", told)
			}
			s.Freeze(2, nil)
			if err := s.Checkpoint(); !errors.Is(err, storage.ErrCorrupt) || s.Applied() != 1 {
				t.Errorf("a checkpoint returns %v and reaches LSN %d", err, s.Applied())
			}
			if _, err := s.Ship(t.Context(), io.Discard); !errors.Is(err, storage.ErrCorrupt) {
				t.Errorf("Ship returns %v", err)
			}
		})
	}
}

func TestStrictRebuildsNoIndex(t *testing.T) {
	dir := written(t, 100)
	damage(t, dir, "subject-of-1.x\x02", 16)
	if _, err := Open(dir, Options{Strict: true}); !errors.Is(err, storage.ErrCorrupt) {
		t.Fatalf("got %v", err)
	}
	noError(t, mustOpen(t, dir).Close())
}

// The filler behind a large message lies in the gap, and is no damage.
func TestStrictReadsOverLargeMessages(t *testing.T) {
	s := openSliced(t, t.TempDir())
	s.Append(storage.Message{Time: 1, Subject: "s", Data: make([]byte, tailBytes)})
	s.Skip(5)
	checkpoint(t, s, 1)
	dump(t, s)
	s.Remove(1)
	checkpoint(t, s, 2)
}
