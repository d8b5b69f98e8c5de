package vfs

import (
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"petiole/internal/base/ram"
)

func (osFS) InMemory(dir string) bool {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return false
	}
	var st unix.Statfs_t
	for unix.Statfs(dir, &st) == unix.ENOENT && dir != "/" {
		dir = filepath.Dir(dir)
	}
	if uint32(st.Type) != unix.OVERLAYFS_SUPER_MAGIC {
		return isMemory(st)
	}
	return overlayInMemory(st, upperLayers(), float64(ram.Total())/float64(os.Getpagesize()))
}

func isMemory(st unix.Statfs_t) bool {
	return uint32(st.Type) == unix.TMPFS_MAGIC || uint32(st.Type) == unix.RAMFS_MAGIC
}

// overlayInMemory reports whether an overlay writes to memory. An overlay shows the figures of its upper
// layer, but not that layer's type. pages is the size of the machine's memory.
func overlayInMemory(st unix.Statfs_t, uppers []unix.Statfs_t, pages float64) bool {
	for _, upper := range uppers {
		if upper.Blocks == st.Blocks && upper.Files == st.Files {
			return isMemory(upper)
		}
	}
	// The layer is out of reach if an initramfs or a container's host has mounted it, so its figures decide.
	// ramfs has no size. tmpfs reserves no blocks, and by default has a block and an inode for every second page.
	isDefault := func(n uint64) bool { return float64(n) > 0.4*pages && float64(n) < 0.55*pages }
	fewInodes := st.Files > 0 && st.Files <= st.Blocks // XFS and ZFS have more, and btrfs counts none
	sizedByMemory := isDefault(st.Files) || isDefault(st.Blocks) && fewInodes
	return st.Blocks == 0 || st.Bfree == st.Bavail && sizedByMemory
}

// upperLayers describes the overlays' upper layers that this process can reach.
func upperLayers() (list []unix.Statfs_t) {
	mounts, _ := os.ReadFile("/proc/self/mounts") // without it, none is in reach
	for option := range strings.SplitSeq(string(mounts), ",") {
		var st unix.Statfs_t
		dir, isUpper := strings.CutPrefix(option, "upperdir=")
		if isUpper && unix.Statfs(dir, &st) == nil && uint32(st.Type) != unix.OVERLAYFS_SUPER_MAGIC {
			list = append(list, st)
		}
	}
	return list
}
