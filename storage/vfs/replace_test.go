package vfs_test

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"petiole/internal/testkit/simfs"
	"petiole/storage/vfs"
)

const replaced = "/dir/file"

func replace(disk vfs.FS, content string) error {
	return vfs.Replace(disk, replaced, vfs.Content([]byte(content)))
}

func diskWithOldFile(t *testing.T, seed uint64) *simfs.FS {
	t.Helper()
	disk := simfs.New(seed)
	if err := errors.Join(disk.MkdirAll("/dir"), replace(disk, "old")); err != nil {
		t.Fatal(err)
	}
	return disk
}

// After a power cut at any step the file is whole, and it is new if Replace has succeeded. The draft
// that the cut leaves does not spoil a shorter file.
func TestReplaceSurvivesPowerCuts(t *testing.T) {
	long := strings.Repeat("new", simfs.Sector)
	for seed := range uint64(40) {
		for cut, done := 1, false; !done; cut++ {
			disk := diskWithOldFile(t, seed)
			disk.CutAtNth(cut)
			err := replace(disk, long)
			disk, done = disk.PowerCut(), !errors.Is(err, simfs.ErrPowerOff)
			if got := string(disk.Contents(replaced)); got != long && (done || got != "old") {
				t.Fatalf("seed %d, cut %d: Replace returned %v, and left %.20q", seed, cut, err, got)
			}
			err = replace(disk, "short")
			if got := string(disk.Contents(replaced)); err != nil || got != "short" {
				t.Fatalf("seed %d, cut %d: the next Replace returned %v, and left %.20q", seed, cut, err, got)
			}
		}
	}
}

func TestFailedReplaceLeavesOnlyTheOldFile(t *testing.T) {
	for _, op := range []simfs.Op{simfs.OpCreate, simfs.OpTruncate, simfs.OpWrite, simfs.OpSync, simfs.OpRename} {
		disk := diskWithOldFile(t, 1)
		disk.SetHook(simfs.FailNth(op, 1, syscall.ENOSPC))
		err := replace(disk, "new")
		if got, drafts := string(disk.Contents(replaced)), disk.Names(vfs.DraftSuffix); !vfs.IsNoSpace(err) || got != "old" || len(drafts) > 0 {
			t.Errorf("operation %v: Replace returned %v, and left %q and %q", op, err, got, drafts)
		}
	}
}
