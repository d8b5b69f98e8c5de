//go:build !unix

package boltfile

import "os"

// unlock does nothing: here, closing the file releases bbolt's lock.
func unlock(*os.File) {}
