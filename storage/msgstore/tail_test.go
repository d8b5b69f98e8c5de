package msgstore

import (
	"bytes"
	"errors"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// TestLargeMessageWrittenOnce checkpoints large messages one by one. A checkpoint must not keep
// rewriting the large messages that earlier checkpoints wrote.
func TestLargeMessageWrittenOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var wrote int64
	open := func() *Store {
		s, err := Open(dir, Options{noSync: true, Wrote: func(n int64) { wrote += n }})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	const size, n = 1 << 20, 20
	data := func(seq uint64) []byte { return bytes.Repeat([]byte{byte(seq)}, size) }
	for seq := uint64(1); seq <= n; seq++ {
		if _, err := s.Append(storage.Message{Subject: "large", Time: int64(seq), Data: data(seq)}); err != nil {
			t.Fatal(err)
		}
		checkpoint(t, s, storage.LSN(seq))
	}
	if most := int64(n * size * 17 / 10); wrote > most {
		t.Errorf("%d bytes have been written for %d, want at most %d", wrote, n*size, most)
	}
	check := func(first, last uint64) {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := Verify(dir, func(err error) { t.Errorf("found: %v", err) }); err != nil {
			t.Fatal(err)
		}
		s = open()
		next := first
		if err := s.Range(0, func(m storage.Message) bool {
			if m.Seq != next || !bytes.Equal(m.Data, data(m.Seq)) {
				t.Fatalf("message %d, want %d", m.Seq, next)
			}
			next++
			return true
		}); err != nil || next != last+1 {
			t.Fatalf("read up to %d, want %d: %v", next-1, last, err)
		}
	}
	check(1, n)
	// After a purge, the space of all large messages must be reclaimed, including that of the last
	// one.
	if _, err := s.Purge("", 0, 0); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, s, n+1)
	if _, err := s.Append(storage.Message{Subject: "large", Time: n + 1, Data: data(n + 1)}); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, s, n+2)
	for _, seq := range []uint64{n + 1} {
		if _, err := s.Remove(seq); err != nil {
			t.Fatal(err)
		}
	}
	checkpoint(t, s, n+3)
	if left := chunkBytes(t, s); left >= size {
		t.Errorf("%d bytes of messages are left, want none", left)
	}
	check(n+2, n+1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestTailProvesNothing checks that no search of the file mistakes one of the empty chunks after a
// large message for a message.
func TestTailProvesNothing(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, t.TempDir())
	if err := s.disk.update(func(tx *bbolt.Tx) error {
		return new(tail).put(tx.Bucket(bucketMsgs), s.disk.msgs, 1)
	}); err != nil {
		t.Fatal(err)
	}
	keys := 0
	if err := s.disk.view(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketMsgs).ForEach(func(k, v []byte) error {
			keys++
			c, err := parseChunk(s.disk.msgs, k, v)
			if err != nil {
				return err // even an empty chunk must parse, or Verify would report it as damage
			}
			if _, err := c.message(s.disk.msgs, 0); err == nil {
				return errors.New("it proves to be a message")
			}
			rescueChunk(s.disk.msgs, k, v, func(storage.Message, []byte) { t.Error("it is rescued") })
			return nil
		})
	}); err != nil || keys != 3 {
		t.Errorf("%d keys: %v", keys, err)
	}
}
