//go:build !linux

package vfs

import "os"

// datasync does a full fsync, because this system has no fdatasync. On darwin os.File.Sync uses
// F_FULLFSYNC, the only call there that reaches the disk.
func datasync(f *os.File) error { return f.Sync() }

// preallocate reserves disk space for f by writing zeros. It must really take the space, so that a
// full disk is detected here and not when the log writes records.
func preallocate(f *os.File, size int64) error { return zeroFill(f, size) }

// reservedSpace returns 0: no file system on this platform is known to need free space for its own
// metadata.
func reservedSpace(string) int64 { return 0 }

// inPlace assumes in-place writes, because this system has no way to ask.
func inPlace(*os.File) bool { return true }
