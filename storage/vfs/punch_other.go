//go:build !linux

package vfs

import "os"

// Punch does nothing on this system.
func Punch(*os.File, int64, int64) (bool, error) { return false, nil }
