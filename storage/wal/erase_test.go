package wal_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"

	"petiole/internal/testkit/simfs"
	"petiole/storage"
	"petiole/storage/wal"
)

// holders returns how many files of the log contain text.
func holders(t *testing.T, disk *simfs.FS, text []byte) (n int) {
	t.Helper()
	names, err := disk.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if bytes.Contains(disk.Contents(filepath.Join(dir, name)), text) {
			n++
		}
	}
	return n
}

func atOnce(int) error { return nil }

// A record in the active segment can be erased while the log runs. Afterwards no file of the log
// holds it.
func TestErase(t *testing.T) {
	disk := simfs.New(1)
	l := open(t, disk, func(o *wal.Options) { o.Reserve = 2 })
	text := []byte("what nobody is to read")
	holders := func() int { return holders(t, disk, text) }
	for range 3 { // later rounds reuse a file that has already been overwritten
		lsn, err := l.Append(1, nil, text)
		if err := errors.Join(err, l.Commit()); err != nil {
			t.Fatal(err)
		}
		if holders() != 1 {
			t.Fatalf("%d files hold a record", holders())
		}
		if err := errors.Join(l.Seal(lsn), l.Trim(lsn+1), l.ClearSpares(atOnce)); err != nil {
			t.Fatal(err)
		}
		if l.Oldest() != lsn+1 || holders() != 0 {
			t.Fatalf("the log begins at %d, and %d files hold record %d", l.Oldest(), holders(), lsn)
		}
		segments := l.Stats().Segments
		if err := l.Seal(lsn); err != nil || l.Stats().Segments != segments {
			t.Fatalf("a log without such records begins another segment (%v)", err)
		}
	}
	if n := l.Stats().Spares; n > 4 {
		t.Errorf("%d spare files", n)
	}
}

// A reused segment file may still hold an old record beyond the end of its new contents, or between
// shorter records. Holds reports that, even after a restart. Repeating Seal, Trim and ClearSpares
// then erases the record.
func TestEraseFilesInUse(t *testing.T) {
	text := []byte("what nobody is to read")
	for _, restart := range []bool{false, true} {
		disk := simfs.New(1)
		l := open(t, disk, nil)
		fill := func(segments int) {
			t.Helper()
			for had := l.Stats().Segments; l.Stats().Segments < had+segments; {
				put(t, l, string(make([]byte, 1000)))
			}
		}
		for range 5 {
			put(t, l, string(make([]byte, 1000)))
		}
		lsn, err := l.Append(1, nil, text)
		if err := errors.Join(err, l.Commit()); err != nil {
			t.Fatal(err)
		}
		fill(1)
		if err := l.Trim(l.Applied()); err != nil {
			t.Fatal(err)
		}
		if fill(1); holders(t, disk, text) != 1 || l.Oldest() <= lsn {
			t.Fatalf("the log begins at %d, record %d is gone from its files", l.Oldest(), lsn)
		}
		if restart {
			if err := errors.Join(l.Trim(l.Appended()+1), l.Close()); err != nil { // trim everything and close, so that the next start finds only an empty segment
				t.Fatal(err)
			}
			l = open(t, disk, nil)
		}
		for n := 0; l.Holds(lsn); n++ {
			if err := errors.Join(l.ClearSpares(atOnce), l.Seal(lsn), l.Trim(l.Applied()+1)); err != nil || n > 5 {
				t.Fatalf("restart %t: it has not been overwritten (%v)", restart, err)
			}
		}
		if n := holders(t, disk, text); n != 0 {
			t.Errorf("restart %t: %d files hold it", restart, n)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = open(t, disk, nil)
		if got := contents(t, l); len(got) > 12 {
			t.Errorf("%d records", len(got))
		}
	}
}

// Rewriting a page that several commits share does not bring back an erased record.
func TestEraseSharedPage(t *testing.T) {
	disk := simfs.New(1)
	l := open(t, disk, relaxed)
	text := []byte("what nobody is to read")
	lsn, err := l.Append(1, nil, bytes.Repeat(text, 10))
	if err := errors.Join(err, l.Sync(), l.Seal(lsn), l.Trim(lsn+1), l.ClearSpares(atOnce)); err != nil {
		t.Fatal(err)
	}
	put(t, l, "short")
	if n := holders(t, disk, text); n != 0 {
		t.Errorf("%d files hold it", n)
	}
}

// Seal writes the pending records before it ends their segment.
func TestSealAppended(t *testing.T) {
	l := open(t, simfs.New(1), nil)
	_, err := l.Append(1, nil, []byte("one"))
	if err := errors.Join(err, l.Seal(l.Appended()+10)); err != nil {
		t.Fatal(err)
	}
	if l.Applied() != l.Appended() || l.Stats().Segments != 2 {
		t.Errorf("%d of %d records are written, in %d segments", l.Applied(), l.Appended(), l.Stats().Segments)
	}
}

// Sealing segments at any time loses and reorders no records.
func TestSealUnderLoad(t *testing.T) {
	disk := simfs.New(1)
	h := newHistory()
	opt := func(o *wal.Options) { o.OnCommit = h.onCommit(t) }
	l := open(t, disk, opt)
	var appends, seals sync.WaitGroup
	var order sync.Mutex
	done, sealing := make(chan struct{}), make(chan struct{})
	for g := range storage.GroupID(4) {
		appends.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(g)))
			for i := range 300 {
				if i == 150 {
					<-sealing
				}
				order.Lock()
				data := h.data(rng, rng.IntN(3000))
				lsn, err := l.Append(g+1, nil, data)
				if err == nil {
					h.add(t, lsn, g+1, data)
				}
				order.Unlock()
				if err = errors.Join(err, l.Commit()); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	seals.Go(func() {
		close(sealing)
		for {
			upTo := l.Appended()
			if err := l.Seal(upTo); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	appends.Wait()
	close(done)
	seals.Wait()
	if t.Failed() {
		return
	}
	if l.Stats().Segments < 3 {
		t.Errorf("%d segments", l.Stats().Segments)
	}
	disk = disk.PowerCut()
	l.Close()
	h.check(t, open(t, disk, opt), h.last)
}
