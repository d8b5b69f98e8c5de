package filestore

import (
	"testing"

	"petiole/storage"
	"petiole/storage/memstore"
	"petiole/storage/msgstore"
)

// Expiry removes all messages below the result of SeqAtTime. So if the file does not open, the
// result must not be too high.
func TestSeqAtTimeWithoutFile(t *testing.T) {
	f := New(Options{
		Dir: t.TempDir(), Create: true, // the directory stays empty, so the second open fails
		Open:     func(string, msgstore.Options) (Backing, error) { return memstore.New(), nil },
		WithRoom: func(fn func() error) error { return fn() },
		Now:      func() int64 { return 0 },
		Budget:   NewBudget(func() int { return 1 }, 1),
		Damaged:  func(*Store, uint64, error) {},
		Stored:   func(uint64) {},
	})
	for at := range int64(3) {
		if _, err := f.Append(storage.Message{Subject: "a", Time: at + 1}); err != nil {
			t.Fatal(err)
		}
	}
	if closed, err := f.Rest(); !closed || err != nil {
		t.Fatal(closed, err)
	}
	if got := f.SeqAtTime(2); got != 1 {
		t.Errorf("time 2 is at sequence %d, want the first", got)
	}
}
