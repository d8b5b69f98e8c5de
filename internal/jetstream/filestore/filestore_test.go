package filestore

import (
	"testing"

	"petiole/storage"
	"petiole/storage/memstore"
	"petiole/storage/msgstore"
)

// Expiry removes all messages below the sequence that SeqAtTime returns. So if the file cannot be
// opened, that sequence must not be too high, or unexpired messages would be removed.
func TestSeqAtTimeWithoutFile(t *testing.T) {
	f := New(Options{
		Dir: t.TempDir(), Create: true, // the fake store creates no file in the directory, so opening the store a second time fails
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
