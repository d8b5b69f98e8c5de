//go:build unix

package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// Inherit gives a newly created file or directory the owner of its parent directory. It does
// nothing unless the process runs as root. This keeps an administrator's commands from locking a
// service out of its own store.
func Inherit(f *os.File) error { return InheritFrom(f, filepath.Dir(f.Name())) }

// InheritFrom is like Inherit, but takes the owner from the file or directory from.
func InheritFrom(f *os.File, from string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	fi, err := os.Stat(from)
	if err != nil {
		return err
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok || st.Uid == 0 {
		return nil
	}
	return f.Chown(int(st.Uid), int(st.Gid))
}

// mkdir makes a directory, which gets the owner of its parent (see Inherit).
func mkdir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	f, err := openFile(dir, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(Inherit(f), f.Close())
}
