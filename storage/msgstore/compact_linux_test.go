package msgstore

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// If syncing the directory fails after a compaction has renamed its new file, a power cut may undo
// the rename. So the old file must not have been truncated.
func TestCompactKeepsOldFileUntilRenameIsDurable(t *testing.T) {
	s := openFast(t, t.TempDir())
	fillMessages(t, s, 48, 64<<10, "old")
	checkpoint(t, s, 1)
	old, err := os.OpenFile(s.disk.path, unix.O_PATH, 0) // an O_PATH descriptor does not count as having the file open
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	size := func() int64 {
		fi, err := old.Stat()
		if err != nil {
			t.Fatal(err)
		}
		return fi.Size()
	}
	want := size()
	setTap(t, &tap{before: func(op boltfile.Op, _ string) error {
		var st unix.Stat_t
		if op == boltfile.OpSyncDir && unix.Fstat(int(old.Fd()), &st) == nil && st.Nlink == 0 {
			return unix.EIO
		}
		return nil
	}})
	if _, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1}); !errors.Is(err, storage.ErrFailed) {
		t.Fatalf("got %v, want a failed sync", err)
	}
	if got := size(); got != want {
		t.Errorf("the old file has %d bytes, want %d", got, want)
	}
}
