package files

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"

	"petiole/storage/vfs"
)

const bufferSize = 16 << 10

// The bits of the directory's mode that files and subdirectories inherit. Only the hub writes files.
const (
	fileBits      fs.FileMode = 0o644
	directoryBits             = fs.ModePerm | fs.ModeSetgid | fs.ModeSticky
)

// write creates a file, fills it and syncs it.
func (d *Directory) write(name string, fill func(io.Writer) error) (err error) {
	f, err := d.disk.Open(name, true)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, f.Close()) }()
	d.inheritMode(name, fileBits)
	w := bufio.NewWriterSize(io.NewOffsetWriter(f, 0), bufferSize)
	if err := fill(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return f.Sync()
}

// mkdir also fixes the mode of a subdirectory whose creator was killed.
func (d *Directory) mkdir(name string) error {
	if name == d.public("") {
		return nil
	}
	if err := d.disk.MkdirAll(name); err != nil {
		return err
	}
	d.inheritMode(name, directoryBits)
	return nil
}

// inheritMode opens a file to the directory's readers, because vfs creates it for its owner alone.
// Simulated disks have no modes, and some real ones refuse them.
func (d *Directory) inheritMode(name string, bits fs.FileMode) {
	if d.disk != vfs.OS {
		return
	}
	if info, err := os.Lstat(name); err == nil && info.Mode().Type() != fs.ModeSymlink {
		_ = os.Chmod(name, (d.mode|0o700)&bits)
	}
}

// list takes a missing directory for an empty one.
func (d *Directory) list(dir string) ([]string, error) {
	names, err := d.disk.List(dir)
	return names, ignoreGone(err)
}

// gone reports whether name certainly does not exist.
func (d *Directory) gone(name string) bool {
	_, err := d.disk.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
