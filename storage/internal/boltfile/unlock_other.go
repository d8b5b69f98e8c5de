//go:build !unix

package boltfile

import "os"

// unlock does nothing: on this system, closing the file releases bbolt's lock.
func unlock(*os.File) {}
