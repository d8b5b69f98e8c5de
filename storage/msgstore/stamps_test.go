package msgstore

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/internal/testkit/storetest"
	"petiole/storage"
)

// tick is the smallest kind of exported message. A chunk of them would count far over 64 KiB as text.
func tick(seq uint64) storage.Message {
	return storetest.Stamp(storage.Message{Seq: seq, Time: int64(seq) * 1000, Subject: "s", Data: fmt.Append(nil, seq%9)})
}

// ticks returns a store with n of them in its file.
func ticks(t *testing.T, n uint64, o Options) *Store {
	t.Helper()
	o.Log, o.noSync = quiet(), true
	s, err := Open(t.TempDir(), o)
	noError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	for seq := uint64(1); seq <= n; seq++ {
		_, err := s.Append(tick(seq))
		noError(t, err)
	}
	checkpoint(t, s, 1)
	return s
}

// A file has the version of its forms from their first use, and keeps it through a compaction and a repair.
func TestFormsOfAFile(t *testing.T) {
	const n = 20_000
	for want, o := range map[forms]Options{
		0: {}, compressedForm: {Compress: always}, stampedForm: {KeepStamps: always}, compressedForm | stampedForm: {Compress: always, KeepStamps: always},
	} {
		s := ticks(t, n, o)
		check := func(when string) {
			t.Helper()
			noError(t, s.disk.view(func(tx *bbolt.Tx) error {
				if got := formsOf(tx); got != want {
					t.Errorf("%s the forms are %b, want %b", when, got, want)
				}
				return nil
			}))
			var found, size uint64
			noError(t, s.Range(1, func(m storage.Message) bool {
				found, size = found+1, size+m.Size()
				return !m.Stamped && sameMessage(m, storetest.Text(tick(m.Seq)))
			}))
			if st := s.State(); found != n || size != st.Bytes {
				t.Errorf("%s with the forms %b, %d messages have %d of %d bytes", when, want, found, size, st.Bytes)
			}
			if w, err := s.Waste(); err != nil || w.Stored > w.Used+w.Used/4 {
				t.Errorf("%s with the forms %b, the estimate is %+v, %v", when, want, w, err)
			}
		}
		check("at first")
		_, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1})
		noError(t, err)
		check("after a compaction")
		_, err = s.Repair(t.Context(), nil)
		noError(t, err)
		check("after a repair")
	}
}

// Whichever byte of a chunk's messages is damaged, a read names a damaged message, and a removal gets its size right.
func TestDamagedStamps(t *testing.T) {
	const n = 1000
	for name, o := range map[string]Options{"plain": {KeepStamps: always}, "compressed": {KeepStamps: always, Compress: always}} {
		for back := 1; back <= recordSize(new(tick(100))); back++ {
			s := ticks(t, n, o)
			c, value := chunkOf(t, s, 1)
			value[len(value)-back] ^= 0x10
			noError(t, s.disk.update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketMsgs).Put(seqKey(c.base), value) }))
			for seq := uint64(1); seq <= c.last()+1; seq++ {
				_, err := s.Load(seq)
				hit := seq == c.last() || c.compressed() && seq < c.last()
				if damage, _ := errors.AsType[*storage.CorruptError](err); (err != nil) != hit || hit && damage.Seq != seq {
					t.Fatalf("%s, byte %d from the end: message %d: %v", name, back, seq, err)
				}
				want := tick(seq)
				if size, err := s.Remove(seq); err != nil || size != want.Size() {
					t.Fatalf("%s, byte %d from the end: message %d has %d of %d bytes: %v", name, back, seq, size, want.Size(), err)
				}
			}
		}
	}
}
