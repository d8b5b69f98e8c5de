package vfs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestInMemory(t *testing.T) {
	if mounts, _ := os.ReadFile("/proc/self/mounts"); !strings.Contains(string(mounts), " /dev/shm tmpfs ") {
		t.Skip("/dev/shm is no tmpfs")
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/dev/shm", link); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{"/dev/shm": true, link + "/not/yet": true, "/proc": false} {
		if got := OSDisk.InMemory(dir); got != want {
			t.Errorf("%s: %v, want %v", dir, got, want)
		}
	}
}

func TestOverlayInMemory(t *testing.T) {
	const pages = 1000
	uppers := []unix.Statfs_t{{Type: unix.TMPFS_MAGIC, Blocks: 10, Files: 20}, {Type: unix.XFS_SUPER_MAGIC, Blocks: 250, Files: 500}}
	for name, c := range map[string]struct {
		blocks, files, reserved uint64
		want                    bool
	}{
		"tmpfs in reach":         {10, 20, 0, true},
		"XFS in reach":           {250, 500, 0, false},
		"tmpfs":                  {490, 490, 0, true},
		"tmpfs with a size":      {64, 490, 0, true},
		"tmpfs with high memory": {490, 90, 0, true},
		"ramfs":                  {0, 0, 0, true},
		"ext4":                   {2000, 500, 4, false},
		"XFS":                    {500, 1000, 0, false},
		"btrfs":                  {500, 0, 0, false},
	} {
		st := unix.Statfs_t{Blocks: c.blocks, Files: c.files, Bfree: c.blocks, Bavail: c.blocks - c.reserved}
		if got := overlayInMemory(st, uppers, pages); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
