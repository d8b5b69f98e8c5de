package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// datasync calls fdatasync(2), and retries only on EINTR. No other error may be retried: after a
// failed sync the kernel may have dropped the dirty pages, and a second call would report success.
func datasync(f *os.File) error {
	return control(f, func(fd int) error { return unix.Fdatasync(fd) })
}

// preallocate reserves disk space for f with fallocate(2) in mode 0, or by writing zeros where that
// is unsupported. It must really take the space, so that a full disk is detected here and not when
// the log writes records.
func preallocate(f *os.File, size int64) error {
	writeInPlace(f)
	err := control(f, func(fd int) error { return unix.Fallocate(fd, 0, 0, size) })
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return zeroFill(f, size)
	}
	return err
}

// Magic numbers of copy-on-write file systems, from linux/magic.h and ZFS.
const (
	magicBcachefs = 0xca451a4e
	magicZFS      = 0x2fc12fc1
)

// attrInPlace is the attribute "No_COW" of linux/fs.h (chattr +C).
const attrInPlace = 0x00800000

// inPlace reports whether overwrites happen in place. It checks the file system type and, on btrfs,
// the file's attribute.
func inPlace(f *os.File) bool {
	var st unix.Statfs_t
	if control(f, func(fd int) error { return unix.Fstatfs(fd, &st) }) != nil {
		return true
	}
	switch uint32(st.Type) {
	case unix.BTRFS_SUPER_MAGIC:
		flags, err := attributes(f)
		return err == nil && flags&attrInPlace != 0
	case magicBcachefs, magicZFS:
		return false
	}
	return true
}

// reservedSpace returns the free bytes that a file system needs for its own metadata. With less,
// btrfs refuses to create or rename files of any size.
func reservedSpace(dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil || uint32(st.Type) != unix.BTRFS_SUPER_MAGIC {
		return 0
	}
	return 16 << 20
}

// writeInPlace disables copy-on-write for an empty file on btrfs. If that fails, the file is still
// usable.
func writeInPlace(f *os.File) {
	if fi, err := f.Stat(); err != nil || fi.Size() > 0 || inPlace(f) {
		return
	}
	if flags, err := attributes(f); err == nil {
		_ = control(f, func(fd int) error { return unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, flags|attrInPlace) })
	}
}

func attributes(f *os.File) (flags int, err error) {
	err = control(f, func(fd int) error {
		n, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
		flags = int(n)
		return err
	})
	return flags, err
}

// control runs fn on f's descriptor, which stays open meanwhile.
func control(f *os.File, fn func(fd int) error) error {
	rc, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var ferr error
	err = rc.Control(func(fd uintptr) {
		for {
			ferr = fn(int(fd))
			if ferr != unix.EINTR {
				return
			}
		}
	})
	if err != nil {
		return os.ErrClosed // Control fails only on a closed file, with an error that os does not export
	}
	return ferr
}
