package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Disk is the file system of a whole store. Databases and the files of WriteFile are real files on
// every Disk, so package os can read them.
type Disk interface {
	FS
	// Size returns the size in bytes of the file system that holds dir, or 0 if it is unknown.
	Size(dir string) int64
	// WriteFile is the function [WriteFile].
	WriteFile(name string, content []byte) error
}

// OSDisk is [OS] as a Disk.
var OSDisk Disk = osFS{}

func (osFS) WriteFile(name string, content []byte) error { return WriteFile(name, content) }

func (osFS) Size(dir string) int64 {
	_, size, err := space(dir)
	if err != nil {
		return 0
	}
	return size
}

// WriteFile atomically and durably creates a file with the content and mode 0600.
func WriteFile(name string, content []byte) error { return writeFile(name, content, os.Rename) }

// WriteNewFile is WriteFile, but fails with [fs.ErrExist] if the file exists.
func WriteNewFile(name string, content []byte) error { return writeFile(name, content, linkNew) }

// writeFile is WriteFile with a function that gives the temporary file its final name.
func writeFile(name string, content []byte, place func(from, name string) error) (err error) {
	dir := filepath.Dir(name)
	f, err := os.CreateTemp(dir, "."+filepath.Base(name)+"-*") // mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			f.Close()
			os.Remove(f.Name())
		}
	}()
	if err = Inherit(f); err != nil {
		return err
	}
	if _, err = f.Write(content); err != nil {
		return err
	}
	if err = f.Sync(); err != nil {
		return err
	}
	if err = f.Close(); err != nil {
		return err
	}
	if err = place(f.Name(), name); err != nil {
		return err
	}
	return OS.SyncDir(dir)
}

// linkNew renames a file, or fails with [fs.ErrExist] if the new name exists. On file systems
// without hard links the last writer wins.
func linkNew(from, name string) error {
	err := os.Link(from, name)
	if err == nil || errors.Is(err, fs.ErrExist) {
		return errors.Join(err, os.Remove(from))
	}
	return os.Rename(from, name)
}
