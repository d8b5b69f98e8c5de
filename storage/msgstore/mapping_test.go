package msgstore

import (
	"errors"
	"testing"

	"petiole/storage"
)

// With scarce address space, a growing file is reopened with a larger memory map when needed.
// Growth far beyond the size limit fails like a full disk, and the store keeps working.
func TestMapHasLimit(t *testing.T) {
	const limit, batch, size = 32 << 20, 32, 64 << 10
	dir := t.TempDir()
	o := Options{noSync: true, MaxMap: limit}
	s, err := Open(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { s.Close() }()
	lsn := storage.LSN(0)
	put := func(n int) error {
		t.Helper()
		for range n {
			lsn++
			if _, err := s.Append(storage.Message{Subject: "s", Time: int64(lsn), Data: make([]byte, size)}); err != nil {
				t.Fatal(err)
			}
		}
		if !s.Freeze(lsn, nil) {
			t.Fatal("the set has not been frozen")
		}
		return s.Checkpoint()
	}
	fill := func() {
		t.Helper()
		for {
			if room, err := s.Room(); err != nil {
				t.Fatal(err)
			} else if room < 2*batch*size {
				return
			}
			if err := put(batch); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill()
	if st := s.State(); st.Bytes < limit/2 {
		t.Fatalf("with %d bytes in it a file of %d is full", st.Bytes, limit)
	}
	if _, err := s.Purge("", 0, 0); err != nil {
		t.Fatal(err)
	}
	if err := put(1); err != nil {
		t.Fatal(err)
	}
	fill()
	if err := put(2 * limit / size); !errors.Is(err, storage.ErrNoAddressSpace) || errors.Is(err, storage.ErrFailed) {
		t.Fatalf("the checkpoint of more than there is room for: %v", err)
	}
	first, n := s.State().First, storage.LSN(0)
	if err := s.Range(0, func(m storage.Message) bool { n++; return len(m.Data) == size }); err != nil || n != lsn-storage.LSN(first)+1 {
		t.Fatalf("%d messages are left from %d to %d, %v", n, first, lsn, err)
	}
	applied := s.Applied()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if s, err = Open(dir, o); err != nil {
		t.Fatal(err)
	}
	if s.Applied() != applied || s.State().Last != uint64(applied) {
		t.Errorf("opened again it is at record %d with %+v, want %d", s.Applied(), s.State(), applied)
	}
}

// A file from a machine with more address space can be opened even if it exceeds the map limit.
func TestMapOfLongFile(t *testing.T) {
	m := mapping{first: 8 << 20, limit: 64 << 20, most: maxInt32}
	for length, want := range map[int64]int{
		0: 8 << 20, 5 << 20: 8 << 20, 7 << 20: 16 << 20, 63 << 20: 64 << 20, 64 << 20: 64 << 20, 64<<20 + 1: maxInt32,
	} {
		if got := m.of(length); got != want {
			t.Errorf("of a file of %d bytes %d are mapped, want %d", length, got, want)
		}
	}
}
