package simtest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"petiole/storage/simbolt"
	"petiole/storage/vfs"
	"petiole/storage/vfs/simfs"
)

// disk is a node's file system during one boot. The write-ahead and Raft logs are simulated in
// memory. The databases are real files, because bbolt needs those.
type disk struct {
	dir  string
	mem  *simfs.FS
	bolt *simbolt.Disk

	mu    sync.Mutex // ensures that a boot does not end in the middle of a change to the real directories
	next  *simfs.FS  // the file system of the next boot; nil until this boot ends
	power bool       // this boot ended with a power cut, not just with the end of the process
	dirs  []string   // the directories on the real file system when this boot ended
}

func (d *disk) of(name string) vfs.FS {
	top, _, _ := strings.Cut(d.rel(name), "/")
	if top == "LOCK" || top == "wal" || top == "cluster" && !strings.Contains(filepath.Base(name), ".db") {
		return d.mem
	}
	return vfs.OS
}

func (d *disk) rel(name string) string {
	return strings.TrimPrefix(filepath.ToSlash(strings.TrimPrefix(name, d.dir)), "/")
}

// change runs op on the file system, simulated or real, that holds the named file. If that is the
// real one, it also calls the function tell, which informs simbolt of the change.
func (d *disk) change(name string, op func(vfs.FS) error, tell func()) error {
	if d.of(name) != vfs.OS {
		return op(d.mem)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next != nil {
		return simfs.ErrPowerOff
	}
	err := op(vfs.OS)
	if err == nil {
		tell()
	}
	return err
}

func (d *disk) Rename(from, to string) error {
	return d.change(from, func(f vfs.FS) error { return f.Rename(from, to) }, func() { d.bolt.Moved(from, to) })
}

func (d *disk) SyncDir(dir string) error {
	return d.change(dir, func(f vfs.FS) error { return f.SyncDir(dir) }, func() { d.bolt.Synced(dir) })
}

func (d *disk) Remove(name string) error              { return d.of(name).Remove(name) }
func (d *disk) List(dir string) ([]string, error)     { return d.of(dir).List(dir) }
func (d *disk) Stat(name string) (fs.FileInfo, error) { return d.of(name).Stat(name) }
func (d *disk) Lock(name string) (io.Closer, error)   { return d.of(name).Lock(name) }
func (d *disk) MkdirAll(dir string) error {
	return errors.Join(d.mem.MkdirAll(dir), vfs.OS.MkdirAll(dir))
}

func (d *disk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.of(name).Open(name, create)
	if err == nil && filepath.Base(name) == "ballast" {
		f = sparseFile{f}
	}
	return f, err
}

// Free reports a small disk, which keeps the engine's disk reserve small.
func (d *disk) Free(string) (int64, error) {
	n, err := d.mem.Free(d.dir)
	return min(n, 64<<20), err
}

// sparseFile is a file of which only the length matters.
type sparseFile struct{ vfs.File }

func (f sparseFile) Preallocate(size int64) error { return f.Truncate(size) }

func (d *disk) fill() {
	d.mem.SetCapacity(d.mem.Used() + 1)
	d.bolt.SetFull(syscall.ENOSPC)
}

func (d *disk) makeRoom() {
	d.mem.SetCapacity(0)
	d.bolt.SetFull(nil)
}

// end ends the current boot of the machine. Writes after this call are not visible in the next
// boot.
func (d *disk) end(power bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next != nil {
		return
	}
	if d.power = power; power {
		d.next = d.mem.PowerCut()
	} else {
		d.next = d.mem.Kill()
	}
	d.bolt.Off()
	d.dirs, _ = d.walk()
}

// reboot returns the disk of the next boot. No file may be open.
func (d *disk) reboot() (*disk, error) {
	restore := d.bolt.Kill
	if d.power {
		restore = d.bolt.PowerCut
	}
	err := restore()
	dirs, _ := d.walk()
	for _, dir := range slices.Backward(dirs) {
		if !slices.Contains(d.dirs, dir) {
			os.Remove(dir) // removes only an empty directory, which the dead process must have created
		}
	}
	next := &disk{dir: d.dir, mem: d.next, bolt: d.bolt}
	next.makeRoom()
	return next, err
}

func (d *disk) walk() (dirs, files []string) {
	filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			dirs = append(dirs, path)
		} else if err == nil {
			files = append(files, path)
		}
		return nil
	})
	return dirs, files
}

// files lists the files that hold data and whose relative path has the prefix.
func (d *disk) files(prefix string) []string {
	_, files := d.walk()
	return slices.DeleteFunc(append(files, d.mem.Names("")...), func(name string) bool {
		return !strings.HasPrefix(d.rel(name), prefix) || d.rel(name) == "ballast" || d.rel(name) == "LOCK"
	})
}

// image is a copy of a disk: the contents of each file by path. A directory has nil contents.
type image map[string][]byte

// image copies the disk of a machine that is down.
func (d *disk) image() (im image, err error) {
	im = image{}
	dirs, files := d.walk()
	for _, dir := range dirs {
		im[dir] = nil
	}
	for _, name := range files {
		if im[name], err = os.ReadFile(name); err != nil {
			return nil, err
		}
	}
	for _, name := range d.mem.Names("") {
		im[name] = append([]byte{}, d.mem.Contents(name)...)
	}
	return im, nil
}

// restore returns a disk that has nothing but the image. The machine must be down.
func (d *disk) restore(im image, seed uint64) (*disk, error) {
	d.bolt.Close()
	errs := []error{os.RemoveAll(d.dir), os.Mkdir(d.dir, 0o700)}
	next := &disk{dir: d.dir, mem: simfs.New(seed), bolt: simbolt.New(d.dir, seed)}
	next.mem.TearSectors(0.1)
	for _, name := range slices.Sorted(maps.Keys(im)) {
		switch b := im[name]; {
		case b == nil:
			errs = append(errs, next.MkdirAll(name))
		case next.of(name) != vfs.OS:
			next.mem.SetContents(name, b)
		case strings.Contains(filepath.Base(name), ".db"):
			errs = append(errs, next.bolt.Restore(name, b))
		default:
			errs = append(errs, os.WriteFile(name, b, 0o600))
		}
	}
	return next, errors.Join(errs...)
}

// damage replaces a file's contents after a power cut with the result of the function harm. That
// function gets the contents, and their length without trailing zeros. If it returns nil, the file
// is lost.
func (d *disk) damage(name string, harm func(contents []byte, used int) []byte) error {
	apply := func(b []byte) []byte { return harm(b, len(bytes.TrimRight(b, "\x00"))) }
	if b := d.mem.Contents(name); b != nil {
		if b = apply(b); b == nil {
			d.mem.Lose(name)
		} else {
			d.mem.SetContents(name, b)
		}
		return nil
	}
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if b = apply(b); b == nil {
		err = os.Remove(name)
	} else {
		err = os.WriteFile(name, b, 0o600)
	}
	return errors.Join(err, d.bolt.Damaged(name))
}
