package app

import (
	"math"

	"golang.org/x/sys/windows"
)

// diskSize returns the size in bytes of the file system that holds dir, or 0 if it is unknown.
func diskSize(dir string) int64 {
	p, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0
	}
	var size uint64
	if err := windows.GetDiskFreeSpaceEx(p, nil, &size, nil); err != nil {
		return 0
	}
	return int64(min(size, math.MaxInt64))
}
