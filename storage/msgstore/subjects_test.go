package msgstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

func keyName(i int) string { return fmt.Sprintf("$KV.bucket.key-%05d", i) }

// manyKeys creates a closed store with more subjects than Open loads.
func manyKeys(tb testing.TB, n int) (dir string) {
	tb.Helper()
	s := openFast(tb, filepath.Join(fastDir(tb), "store"))
	for i := range n {
		if _, err := s.Append(storage.Message{Subject: keyName(i), Time: int64(i + 1), Data: fmt.Appendf(nil, "value %d", i)}); err != nil {
			tb.Fatal(err)
		}
	}
	if !s.Freeze(1, nil) {
		tb.Fatal("not frozen")
	}
	if err := s.Checkpoint(); err != nil {
		tb.Fatal(err)
	}
	if err := s.Close(); err != nil {
		tb.Fatal(err)
	}
	return s.dir()
}

// Subjects are loaded on demand: opening a store with many loads none.
func TestSubjectsOnDemand(t *testing.T) {
	t.Parallel()
	const n = 3 * eagerSubjects
	s := openFast(t, manyKeys(t, n))
	if got := memtable.InMemory(s.Table); got != 0 || s.State().Subjects != n {
		t.Fatalf("%d subjects in memory, %d in all", got, s.State().Subjects)
	}
	for i := 0; i < n; i += 1000 {
		if m, err := s.LoadLast(keyName(i), 0); err != nil || string(m.Data) != fmt.Sprint("value ", i) {
			t.Errorf("last of key %d: %s, %v", i, m.Data, err)
		}
		m, err := s.LoadNext(storage.Filter{Patterns: []string{keyName(i), "none"}}, 0)
		if err != nil || m.Seq != uint64(i+1) {
			t.Errorf("next of key %d: %d, %v", i, m.Seq, err)
		}
		if st, ok := s.Subject(keyName(i)); !ok || st.Msgs != 1 || st.First != uint64(i+1) {
			t.Errorf("key %d: %+v", i, st)
		}
	}
	for _, name := range []string{"", "a", "$KV.bucket.key-00000x", "~"} {
		if _, ok := s.Subject(name); ok {
			t.Errorf("there is %q", name)
		}
	}
	// Finding a pattern's last message among the newest ones loads no subjects.
	for pattern, want := range map[string]uint64{"$KV.*.*": n, "*.bucket." + keyName(n - 100)[len("$KV.bucket."):]: n - 99} {
		if m, err := s.LoadLast(pattern, 0); err != nil || m.Seq != want {
			t.Errorf("last of %s: %d, %v, want %d", pattern, m.Seq, err, want)
		}
	}
	used := memtable.InMemory(s.Table)
	if used != 0 {
		t.Errorf("%d subjects in memory", used)
	}
	// A write loads the subjects that it changes.
	for i := range 10 {
		if _, err := s.Append(storage.Message{Subject: keyName(i), Time: n + 1, Data: []byte("again")}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Remove(uint64(i + 1)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Remove(5000); err != nil { // removes a subject's only message
		t.Fatal(err)
	}
	if st := s.State(); st.Subjects != n-1 || memtable.InMemory(s.Table) > used+11 {
		t.Errorf("%+v, %d in memory", st, memtable.InMemory(s.Table))
	}
	checkpoint(t, s, 2)
	if st, ok := s.Subject(keyName(4999)); ok {
		t.Errorf("there is %+v of a key that is gone", st)
	}
	// A pattern search loads no subjects.
	seen := 0
	s.Subjects("$KV.bucket.>", func(string, storage.SubjectState) bool { seen++; return true })
	if seen != n-1 || memtable.InMemory(s.Table) > 11 {
		t.Errorf("%d subjects seen, %d in memory", seen, memtable.InMemory(s.Table))
	}
	if n, err := s.Purge("$KV.bucket.key-0001*", 0, 0); err != nil || n != 0 {
		t.Errorf("purged %d, %v", n, err)
	}
	checkedOnDisk(t, s)
}

// A lookup of a subject whose summary is damaged or missing finds nothing, and the store refuses
// writes that might depend on the summary. Repairing the open store restores the summary.
func TestSubjectsDamaged(t *testing.T) {
	t.Parallel()
	const n, victim = 2 * eagerSubjects, 4321
	dir := manyKeys(t, n)
	for _, c := range []struct {
		name   string
		damage func(t *testing.T, path string)
		looks  bool // the action reads the damaged summary, and so detects the damage
	}{
		{"a flipped bit in a key", flipInSummary(0x02), true},
		{"a flipped bit in a key, out of order", flipInSummary(0x08), true},
		{"missing", func(t *testing.T, path string) {
			db, err := bbolt.Open(path, 0, nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketSubj).Delete([]byte(keyName(victim))) }); err != nil {
				t.Fatal(err)
			}
			if err := db.Close(); err != nil {
				t.Fatal(err)
			}
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			copied := filepath.Join(fastDir(t), "copy")
			if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
				t.Fatal(err)
			}
			c.damage(t, filepath.Join(copied, FileName))
			s, err := Open(copied, Options{Log: quiet(), noSync: true, lazy: c.looks})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if c.looks {
				if m, err := s.LoadLast(keyName(victim), 0); !errors.Is(err, storage.ErrCorrupt) {
					t.Errorf("found %d, %v", m.Seq, err)
				}
			}
			s.audits.Wait()
			if _, err := s.Append(storage.Message{Subject: "x", Data: []byte("x")}); !errors.Is(err, storage.ErrCorrupt) {
				t.Errorf("append: %v", err)
			}
			if !s.Freeze(2, nil) {
				t.Error("not frozen")
			}
			if err := s.Checkpoint(); !errors.Is(err, storage.ErrCorrupt) || errors.Is(err, storage.ErrFailed) {
				t.Errorf("checkpoint: %v", err)
			}
			r, err := s.Repair(t.Context(), nil)
			if err != nil || len(r.Lost) > 0 || r.Kept != n {
				t.Fatalf("%+v, %v", r, err)
			}
			if m, err := s.LoadLast(keyName(victim), 0); err != nil || m.Seq != victim+1 {
				t.Errorf("found %d, %v", m.Seq, err)
			}
			if _, err := s.Append(storage.Message{Subject: keyName(victim), Data: []byte("x")}); err != nil {
				t.Error(err)
			}
			if err := s.Checkpoint(); err != nil {
				t.Error(err)
			}
			checkpoint(t, s, 3)
			if st, ok := s.Subject(keyName(victim)); !ok || st.Msgs != 2 || st.First != victim+1 || s.State().Subjects != n {
				t.Errorf("%+v, %+v", st, s.State())
			}
			checkedOnDisk(t, s)
		})
	}
}

// flipInSummary returns a function that flips a bit in the bbolt key of the summary of the subject
// that the test damages.
func flipInSummary(bit byte) func(t *testing.T, path string) {
	return func(t *testing.T, path string) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name := []byte(keyName(4321))
		n := 0
		for at := 0; ; at++ {
			i := bytes.Index(b[at:], name)
			if i < 0 {
				break
			}
			at += i
			// Skip occurrences in messages, where the payload follows the name.
			if !bytes.HasPrefix(b[at+len(name):], []byte("value ")) {
				b[at+len(name)-2] ^= bit
				n++
			}
		}
		if n == 0 {
			t.Fatal("there is no summary")
		}
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// BenchmarkOpenKeys opens a store of 150,000 keys and reads one.
func BenchmarkOpenKeys(b *testing.B) {
	const n = 150_000
	dir := manyKeys(b, n)
	b.ReportAllocs()
	for b.Loop() {
		begin := time.Now()
		s, err := Open(dir, Options{Log: quiet()})
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(time.Since(begin).Microseconds()), "us-to-open")
		if _, err := s.LoadLast(keyName(n/2), 0); err != nil {
			b.Fatal(err)
		}
		if err := s.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// A subject stays in memory after the checkpoint that writes it. The next checkpoint evicts it,
// unless it has changed again.
func TestSubjectsLeaveMemory(t *testing.T) {
	t.Parallel()
	s := openFast(t, t.TempDir())
	const each = 100
	memtable.SetSubjectLimit(s.Table, 2*each)
	next, lsn := 0, storage.LSN(0)
	fill := func() {
		for range each {
			for _, i := range []int{0, next} { // write subject number 0 in every round, so that it is always in use
				if _, err := s.Append(storage.Message{Subject: keyName(i), Time: 1, Data: []byte(strconv.Itoa(i))}); err != nil {
					t.Fatal(err)
				}
			}
			next++
		}
		lsn++
		checkpoint(t, s, lsn)
	}
	for range 20 {
		fill()
		if n := memtable.InMemory(s.Table); n > 2*each+1 {
			t.Fatalf("%d subjects in memory of %d", n, next)
		}
	}
	if st, ok := s.Subject(keyName(0)); !ok || st.Msgs != uint64(next+1) || s.State().Subjects != next {
		t.Errorf("key 0: %+v, %v; %d subjects of %d", st, ok, s.State().Subjects, next)
	}
	for i := 1; i < next; i += 150 { // read a sample of the subjects, including some that were evicted from memory
		if m, err := s.LoadLast(keyName(i), 0); err != nil || string(m.Data) != strconv.Itoa(i) {
			t.Errorf("last of key %d: %q, %v", i, m.Data, err)
		}
	}
	// NumPending counts the messages of a pattern that matches everything without loading subjects
	// into memory.
	all := storage.Filter{Patterns: []string{"$KV.bucket.>"}}
	if n := s.NumPending(all, 0); n != s.State().Msgs || memtable.InMemory(s.Table) > 3*each {
		t.Errorf("%d messages of %d, with %d subjects in memory", n, s.State().Msgs, memtable.InMemory(s.Table))
	}
	seen := 0
	s.Subjects("*.*."+keyName(7)[len("$KV.bucket."):], func(string, storage.SubjectState) bool { seen++; return true })
	fill()
	if n := memtable.InMemory(s.Table); seen != 1 || n > 2*each+1 {
		t.Errorf("%d subjects of a pattern, %d of %d in memory after it", seen, n, next)
	}
	if _, err := s.Append(storage.Message{Subject: "other", Time: 1}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if n := s.NumPending(all, 0); n != s.State().Msgs-1 {
			t.Errorf("%d messages of %d, one of which is another's", n, s.State().Msgs)
		}
		lsn++
		checkpoint(t, s, lsn)
	}
	checkedOnDisk(t, s)
}
