package wal

import (
	"log/slog"
	"slices"
	"testing"

	"petiole/storage/vfs"
)

// listingFS records the directory's names at each of its syncs.
type listingFS struct {
	vfs.FS
	synced [][]string
}

func (f *listingFS) SyncDir(dir string) error {
	names, err := f.List(dir)
	f.synced = append(f.synced, names)
	return err
}

func TestFirstSegmentIsNeverASpare(t *testing.T) {
	fs := &listingFS{FS: vfs.OS}
	l := newLog(Options{FS: fs, Dir: t.TempDir(), SegmentSize: minSegmentSize, Log: slog.New(slog.DiscardHandler)})
	if err := l.recover(); err != nil {
		t.Fatal(err)
	}
	if err := l.segs[0].closeFile(); err != nil {
		t.Fatal(err)
	}
	if want := [][]string{nil, {segmentName(1, liveSuffix)}}; !slices.EqualFunc(fs.synced, want, slices.Equal) {
		t.Errorf("the directory was synced with %q, want %q", fs.synced, want)
	}
}
