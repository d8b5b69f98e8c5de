//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Disk is a file system in a file, mounted over a loop device. It needs root and
// the file system's mkfs.
type Disk struct {
	File, MountPoint string
	kind             string
	mounted, frozen  bool
}

// NewDisk makes an ext4 file system of size bytes in dir and mounts it.
func NewDisk(dir string, size int64) (*Disk, error) { return NewDiskOf("ext4", dir, size) }

// NewDiskOf is NewDisk for a given file system: ext4 or btrfs.
func NewDiskOf(kind, dir string, size int64) (*Disk, error) {
	mkfs := map[string][]string{
		// Reserve no blocks for root, because the rig fills the disk as root. Turn off lazy
		// initialisation, because its background writes would be counted as the edge's.
		"ext4":  {"-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0"},
		"btrfs": {"-q", "-f", "--mixed", "-m", "single", "-d", "single"},
	}[kind]
	if mkfs == nil {
		return nil, fmt.Errorf("file system %q: must be ext4 or btrfs", kind)
	}
	d := &Disk{kind: kind, File: filepath.Join(dir, "disk.img"), MountPoint: filepath.Join(dir, "disk")}
	f, err := os.Create(d.File)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Truncate(size), f.Close(), os.MkdirAll(d.MountPoint, 0o755)); err != nil {
		return nil, err
	}
	if err := Tool("mkfs."+kind, append(mkfs, d.File)...); err != nil {
		return nil, err
	}
	return d, d.Mount()
}

// Mount mounts the image through a loop device, which is released when the image is unmounted.
func (d *Disk) Mount() error {
	if err := Tool("mount", "-o", "loop", "-t", d.kind, d.File, d.MountPoint); err != nil {
		return err
	}
	d.mounted = true
	return nil
}

// Remount mounts the mounted image again with other options, such as "ro".
func (d *Disk) Remount(options string) error {
	return Tool("mount", "-o", "remount,"+options, d.MountPoint)
}

// Close thaws and unmounts the image, if it is frozen or mounted.
func (d *Disk) Close() error {
	if !d.mounted {
		return nil
	}
	err := d.Thaw()
	for range 60 { // retry, because the last process may still be closing its files
		if e := unix.Unmount(d.MountPoint, 0); e == nil {
			d.mounted = false
			return err
		} else if !errors.Is(e, unix.EBUSY) {
			return errors.Join(err, fmt.Errorf("unmount %s: %w", d.MountPoint, e))
		}
		time.Sleep(50 * time.Millisecond)
	}
	return errors.Join(err, fmt.Errorf("unmount %s: still in use", d.MountPoint))
}

// The ioctl numbers that freeze and thaw a file system, from linux/fs.h: _IOWR('X', 119, int) and
// _IOWR('X', 120, int).
const (
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
)

// Freeze makes every write to the file system hang until Thaw, like an unresponsive disk.
func (d *Disk) Freeze() error {
	if err := d.ioctl("FIFREEZE", ioctlFreeze); err != nil {
		return err
	}
	d.frozen = true
	return nil
}

// Thaw ends Freeze. It does nothing if the file system is not frozen.
func (d *Disk) Thaw() error {
	if !d.frozen {
		return nil
	}
	d.frozen = false
	return d.ioctl("FITHAW", ioctlThaw)
}

// Shutdown cuts off the ext4 or XFS file system of dir, as a power cut would: nothing reaches the
// device any more, not even the journal.
func Shutdown(dir *os.File) error {
	// EXT4_IOC_SHUTDOWN and XFS_IOC_GOINGDOWN are both _IOR('X', 125, __u32).
	const request, noLogFlush = 0x8004587d, 2
	if err := unix.IoctlSetPointerInt(int(dir.Fd()), request, noLogFlush); err != nil {
		return fmt.Errorf("shut the file system on %s down: %w", dir.Name(), err)
	}
	return nil
}

func (d *Disk) ioctl(name string, number uintptr) error {
	f, err := os.Open(d.MountPoint)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), number, 0); errno != 0 {
		return fmt.Errorf("%s of %s: %w", name, d.MountPoint, errno)
	}
	return nil
}

// Free returns how many bytes can still be written to the file system.
func (d *Disk) Free() (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(d.MountPoint, &st); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", d.MountPoint, err)
	}
	return int64(st.Bavail) * int64(st.Bsize), nil //nolint:unconvert // of 32 bits elsewhere
}

// Device is the block device under the mounted file system as "major:minor".
func (d *Disk) Device() (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(d.MountPoint, &st); err != nil {
		return "", fmt.Errorf("device of %s: %w", d.MountPoint, err)
	}
	return fmt.Sprintf("%d:%d", unix.Major(uint64(st.Dev)), unix.Minor(uint64(st.Dev))), nil //nolint:unconvert // of 32 bits elsewhere
}

// Written returns the bytes that the block device has been given to write.
func (d *Disk) Written() (int64, error) {
	device, err := d.Device()
	if err != nil {
		return 0, err
	}
	b, err := os.ReadFile("/sys/dev/block/" + device + "/stat")
	if err != nil {
		return 0, err
	}
	var f [7]int64 // the fields of the device's stat file; see Documentation/block/stat.rst in Linux
	if _, err := fmt.Sscan(string(b), &f[0], &f[1], &f[2], &f[3], &f[4], &f[5], &f[6]); err != nil {
		return 0, fmt.Errorf("%q of device %s: %w", b, device, err)
	}
	return f[6] * 512, nil
}

// Tool runs a system program. If the program fails, the error includes its output.
func Tool(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

// namespaceEnv is the environment variable that marks the child process that runs in the new mount
// namespace.
const namespaceEnv = "PETIOLE_RIG_NAMESPACE"

// InNamespace runs this program again, with the same arguments, in a new mount namespace, so that
// nothing stays mounted after it ends. In the child it returns true at once. In the parent it
// returns when the child has ended. If network is true, the child also gets its own network
// namespace with a working loopback interface.
func InNamespace(ctx context.Context, network bool) (inside bool, err error) {
	if os.Getenv(namespaceEnv) != "" {
		if network {
			err = Tool("ip", "link", "set", "lo", "up")
		}
		return err == nil, err
	}
	if os.Geteuid() != 0 {
		return false, errors.New("needs root to mount an image: run it with sudo")
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // send SIGTERM rather than SIGKILL, so that the child can clean up
	cmd.Env = append(os.Environ(), namespaceEnv+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGTERM}
	if network {
		cmd.SysProcAttr.Unshareflags |= syscall.CLONE_NEWNET
	}
	if err := cmd.Run(); err != nil {
		return false, fmt.Errorf("the run failed: %w", err)
	}
	return false, nil
}
