//go:build !linux

package boltfile

import "os"

// dropCache does nothing: this system has no such call, so the sync must be enough.
func dropCache(*os.File) error { return nil }
