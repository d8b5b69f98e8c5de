//go:build !linux

package vfs

import "os"

// pages uses ordinary writes and syncs outside Linux.
type pages struct{}

func (*pages) write(f *os.File, p []byte, off int64) error {
	_, err := f.WriteAt(p, off)
	return err
}

func (*pages) sync(f *os.File) error { return datasync(f) }
func (*pages) changed()              {}
func (*pages) close()                {}
