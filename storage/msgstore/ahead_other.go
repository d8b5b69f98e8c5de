//go:build !linux

package msgstore

import "os"

// readAhead does nothing on this system.
func readAhead(*os.File, int64, int64) {}
