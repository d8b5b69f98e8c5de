package boltfile

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/vfs"
)

func TestWithErrno(t *testing.T) {
	pathError := func(errno syscall.Errno) error {
		return fmt.Errorf("file resize error: %s", &os.PathError{Op: "truncate", Path: "/x/meta.db", Err: errno})
	}
	for _, c := range []struct {
		err  error
		want syscall.Errno // 0: the error is returned unchanged
	}{
		{pathError(syscall.ENOSPC), syscall.ENOSPC},
		{pathError(syscall.EDQUOT), syscall.EDQUOT},
		{pathError(syscall.EIO), syscall.EIO},
		{errors.New("file sync error: fsync /x/meta.db: input/output error"), syscall.EIO},
		{errors.New("file resize error: something else"), syscall.EIO},
		{errors.New("no space left on device"), 0}, // not an error from growing the file
		{&os.PathError{Op: "pwrite64", Path: "/x", Err: syscall.ENOSPC}, 0},
	} {
		err := withErrno(c.err)
		if c.want == 0 {
			if err != c.err {
				t.Errorf("%v has become %v", c.err, err)
			}
			continue
		}
		if !errors.Is(err, c.want) || !errors.Is(err, c.err) || err.Error() != c.err.Error() {
			t.Errorf("%v has become %#v, want it to wrap %v", c.err, err, c.want)
		}
		if vfs.IsNoSpace(err) != (c.want != syscall.EIO) {
			t.Errorf("%v: for want of space: %v", err, vfs.IsNoSpace(err))
		}
	}
	if err := withErrno(nil); err != nil {
		t.Error(err)
	}
}

// bbolt's real error for a file that cannot grow has one of the expected texts. Here the file
// cannot grow because its descriptor is read-only.
func TestUpdateThatCannotGrow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meta.db")
	db, err := Open(path, bbolt.Options{OpenFile: func(name string, flag int, perm os.FileMode) (*os.File, error) {
		if name == path {
			flag = os.O_RDONLY
		}
		return os.OpenFile(name, flag, perm)
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	err = Update(db, func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte("b"))
		if err != nil {
			return err
		}
		return b.Put([]byte("k"), make([]byte, 1<<20))
	})
	if !errors.Is(err, syscall.EIO) {
		t.Fatalf("got %v, want an error that says %v", err, syscall.EIO)
	}
}

// commitFails is a Tap whose commits fail after the change has run.
type commitFails struct {
	Tap
	err error
}

func (c commitFails) Update(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	return db.Update(func(tx *bbolt.Tx) error { return cmp.Or(fn(tx), c.err) })
}

// A commit may be retried after a write found the disk full, but never after a failed sync.
func TestFailedSync(t *testing.T) {
	db, err := Open(filepath.Join(t.TempDir(), "db"), bbolt.Options{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { SetTap(nil); db.Close() })
	for _, c := range []struct {
		name           string
		change, commit error
		failed         bool
	}{
		{"fdatasync", nil, syscall.ENOSPC, true},
		{"fdatasync over quota", nil, syscall.EDQUOT, true},
		{"fsync", nil, &os.PathError{Op: "sync", Path: "db", Err: syscall.ENOSPC}, true},
		{"fsync after growing", nil, fmt.Errorf("file sync error: %s", syscall.ENOSPC), true},
		{"growing", nil, fmt.Errorf("file resize error: %s", syscall.ENOSPC), false},
		{"write", nil, &os.PathError{Op: "write", Path: "db", Err: syscall.ENOSPC}, false},
		{"the change", syscall.ENOSPC, nil, false},
	} {
		SetTap(commitFails{err: c.commit})
		err := Update(db, func(*bbolt.Tx) error { return c.change })
		if errors.Is(err, storage.ErrFailed) != c.failed || !vfs.IsNoSpace(err) {
			t.Errorf("%s: got %v, want no room and failed = %v", c.name, err, c.failed)
		}
	}
}
