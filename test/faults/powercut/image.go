//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"petiole/test/faults/rig"
)

// image is an ext4 or XFS file system in a file.
type image struct {
	fs, file, mountPoint string
	root                 *os.File // the mount point, kept open so that the method shutdown need not look up its path
}

// newImage makes a file system of sizeMiB in dir. XFS needs 300 MiB.
func newImage(dir, fs string, sizeMiB int64) (*image, error) {
	img := &image{fs: fs, file: filepath.Join(dir, "disk.img"), mountPoint: filepath.Join(dir, "disk")}
	f, err := os.Create(img.file)
	if err != nil {
		return nil, err
	}
	err = f.Truncate(sizeMiB << 20)
	if e := f.Close(); err == nil {
		err = e
	}
	if err == nil {
		err = os.MkdirAll(img.mountPoint, 0o755)
	}
	if err != nil {
		return nil, err
	}
	force := "-F"
	if fs == "xfs" {
		force = "-f"
	}
	return img, rig.Tool("mkfs."+fs, "-q", force, img.file)
}

// mount mounts the image through a loop device, which is released when the image is unmounted.
func (i *image) mount() (err error) {
	if err := rig.Tool("mount", "-o", "loop", "-t", i.fs, i.file, i.mountPoint); err != nil {
		return err
	}
	i.root, err = os.Open(i.mountPoint)
	return err
}

// unmount does nothing if the image is not mounted.
func (i *image) unmount() error {
	if i.root == nil {
		return nil
	}
	i.root.Close()
	var err error
	for range 40 { // retry, because the last process may still be closing its files
		if err = unix.Unmount(i.mountPoint, 0); err == nil {
			i.root = nil
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("unmount %s: %w", i.mountPoint, err)
}

// shutdown stops all writes of the file system to its image, as a power cut would.
func (i *image) shutdown() error { return rig.Shutdown(i.root) }
