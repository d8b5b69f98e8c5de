package msgstore

import (
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// evicted creates a store with one message for each of keyName(0) to keyName(n-1), most of whose
// subjects are only on disk. It returns the LSN of the last checkpoint.
func evicted(t *testing.T, n int) (*Store, storage.LSN) {
	t.Helper()
	s := openFast(t, t.TempDir())
	memtable.SetSubjectLimit(s.Table, 4)
	for i := range n {
		put(t, s, keyName(i), strconv.Itoa(i))
		if i == n/2 {
			checkpoint(t, s, 1)
		}
	}
	checkpoint(t, s, 2)
	if n := memtable.InMemory(s.Table); n > 4 {
		t.Fatalf("%d subjects are in memory", n)
	}
	return s, 2
}

func put(t *testing.T, s *Store, subject, data string) {
	t.Helper()
	if _, err := s.Append(storage.Message{Subject: subject, Time: 1, Data: []byte(data)}); err != nil {
		t.Fatal(err)
	}
}

func wantLast(t *testing.T, s *Store, subject, data string, msgs uint64) {
	t.Helper()
	if m, err := s.LoadLast(subject, 0); err != nil || string(m.Data) != data || m.Subject != subject {
		t.Errorf("last message of %s: %q of %s, %v; want %q", subject, m.Data, m.Subject, err, data)
	}
	if st, _ := s.Subject(subject); st.Msgs != msgs {
		t.Errorf("%s has %d messages, want %d", subject, st.Msgs, msgs)
	}
}

// TestRepairNumbersSubjects repairs the damaged summary of an evicted subject while a new subject
// is added. The two must get different IDs, or purging one would remove the messages of both.
func TestRepairNumbersSubjects(t *testing.T) {
	t.Parallel()
	s, lsn := evicted(t, 40)
	hurt := keyName(3)
	if err := s.disk.update(func(tx *bbolt.Tx) error {
		b := tx.Bucket(bucketSubj)
		v := append([]byte(nil), b.Get([]byte(hurt))...)
		v[len(v)-1] ^= 1
		return b.Put([]byte(hurt), v)
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Repair(t.Context(), func(step func() error) error {
		put(t, s, "new", "first")
		return step()
	}); err != nil {
		t.Fatal(err)
	}
	put(t, s, hurt, "again")
	put(t, s, "new", "second")
	checkpoint(t, s, lsn+1)
	if _, err := s.Purge("new", 0, 0); err != nil {
		t.Fatal(err)
	}
	wantLast(t, s, hurt, "again", 2)
	checkpoint(t, s, lsn+2)
	checkedOnDisk(t, s)
}

// TestRepairKnowsSubjects repairs a file with an unfinished checkpoint. That checkpoint's subjects
// must still be found after they are evicted.
func TestRepairKnowsSubjects(t *testing.T) {
	t.Parallel()
	s, lsn := evicted(t, 40)
	put(t, s, "late", "one")
	if !s.Freeze(lsn+1, nil) {
		t.Fatal("not frozen")
	}
	f, _ := memtable.FrozenOf(s.Table)
	if err := s.writeRepairing(f); err != nil { // write only the file, as if the checkpoint had then failed to write the high-water mark
		t.Fatal(err)
	}
	s.written = f
	if _, err := s.Repair(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		for j := range 10 {
			put(t, s, keyName(100+10*i+j), "")
		}
		checkpoint(t, s, lsn+2+storage.LSN(i))
	}
	wantLast(t, s, "late", "one", 1)
	put(t, s, "late", "two")
	wantLast(t, s, "late", "two", 2)
	checkpoint(t, s, lsn+9)
	checkedOnDisk(t, s)
}

// TestSubjectsOfSlowReader evicts subjects from memory while a call of Subjects is listing them.
// All must still be reported.
func TestSubjectsOfSlowReader(t *testing.T) {
	t.Parallel()
	const n = 200
	s, lsn := evicted(t, n)
	seen := map[string]uint64{}
	s.Subjects("$KV.>", func(name string, st storage.SubjectState) bool {
		seen[name] = st.Msgs
		if len(seen) == 1 {
			for range 70 {
				lsn++
				put(t, s, "other", "")
				checkpoint(t, s, lsn)
			}
			put(t, s, keyName(n-1), "again")
		}
		return true
	})
	if len(seen) != n {
		t.Errorf("%d subjects have been reported of %d", len(seen), n)
	}
	if got := seen[keyName(n-1)]; got > 2 {
		t.Errorf("%d messages of the last", got)
	}
}

// TestReadersBesideEviction reads subjects whose messages are constantly replaced, while each
// checkpoint evicts the subjects from memory. Every read must find a message, and never an older
// one than before.
func TestReadersBesideEviction(t *testing.T) {
	t.Parallel()
	const keys, writes = 64, 4000
	s, lsn := evicted(t, keys)
	var values [keys]atomic.Int64 // for each subject, the oldest value that a read may still return
	for i := range values {
		values[i].Store(int64(i))
	}
	var done atomic.Bool
	var others sync.WaitGroup
	for reader := range 2 {
		others.Go(func() {
			for i := reader; !done.Load() && !t.Failed(); i = (i*5 + 7) % keys {
				key, least := keyName(i), values[i].Load()
				m, err := s.LoadLast(key, 0)
				if n, _ := strconv.Atoi(string(m.Data)); err != nil || m.Subject != key || int64(n) < least {
					t.Errorf("last of %s: %q of %s, %v; want %d at least", key, m.Data, m.Subject, err, least)
				}
				only := storage.Filter{Patterns: []string{key}}
				if m, err := s.LoadNext(only, 1); err != nil || m.Subject != key {
					t.Errorf("next of %s: %q of %s, %v", key, m.Data, m.Subject, err)
				}
				if n := s.NumPending(only, 0); n < 1 || n > 2 {
					t.Errorf("%d messages of %s", n, key)
				}
				found := 0
				s.Subjects(key, func(string, storage.SubjectState) bool { found++; return true })
				if found != 1 {
					t.Errorf("%s has been reported %d times", key, found)
				}
			}
		})
	}
	others.Go(func() {
		for !done.Load() {
			if err := s.Checkpoint(); err != nil {
				t.Error(err)
			}
			runtime.Gosched()
		}
	})
	for n := keys; n < keys+writes && !t.Failed(); n++ {
		i := n * 13 % keys
		before, ok := s.Subject(keyName(i))
		if !ok || before.Msgs != 1 {
			t.Errorf("%s: %+v, %v", keyName(i), before, ok)
			break
		}
		put(t, s, keyName(i), strconv.Itoa(n))
		values[i].Store(int64(n))
		if _, err := s.Remove(before.First); err != nil {
			t.Error(err)
		}
		if n%20 == 0 {
			lsn++
			s.Freeze(lsn, nil) // Freeze may refuse while the previous checkpoint is running, which does not matter here
		}
	}
	done.Store(true)
	others.Wait()
	if st := s.State(); st.Msgs != keys || st.Subjects != keys {
		t.Errorf("state: %+v", st)
	}
}
