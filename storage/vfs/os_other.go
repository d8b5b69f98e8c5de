//go:build !linux

package vfs

import "os"

// datasync does a full fsync, because this system has no fdatasync. On darwin os.File.Sync uses
// F_FULLFSYNC, the only call there that reaches the disk.
func datasync(f *os.File) error { return f.Sync() }

// preallocate writes zeros. A full disk must be detected now, not when a batch is written.
func preallocate(f *os.File, size int64) error { return zeroFill(f, size) }

// reservedSpace returns 0: no file system here is known to need a reserve.
func reservedSpace(string) int64 { return 0 }

// inPlace assumes in-place writes, because this system has no way to ask.
func inPlace(*os.File) bool { return true }
