// Package simdisk is the disk of a simulated machine. It joins [simfs] for the logs with [simbolt] for
// the databases, so that one kill, power cut or full disk hits both.
package simdisk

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

	"petiole/internal/testkit/simfs"
	"petiole/storage/simbolt"
	"petiole/storage/vfs"
)

// maxFree is the most free space that a disk reports, in bytes.
const maxFree = 64 << 20

// Disk is a node's file system during one boot. The logs and the releases are simulated in
// memory. The databases are real files, because bbolt needs those, and so are the small files.
type Disk struct {
	// Volatile is what InMemory reports. It has no other effect.
	Volatile bool

	Dir       string
	Logs      *simfs.FS
	Databases *simbolt.Disk

	mu    sync.Mutex // ensures that a boot does not end in the middle of a change to the real directories
	next  *simfs.FS  // the file system of the next boot; nil until this boot ends
	power bool       // this boot ended with a power cut, not just with the end of the process
	dirs  []string   // the directories on the real file system when this boot ended
}

// New returns an empty disk for the store directory dir, which must exist and be empty. The seeds
// decide what a power cut keeps. Call Close at the end.
func New(dir string, logSeed, databaseSeed uint64) *Disk {
	d := &Disk{Dir: dir, Logs: simfs.New(logSeed), Databases: simbolt.New(dir, databaseSeed)}
	d.Logs.TearSectors(0.1)
	return d
}

// Close stops watching the databases.
func (d *Disk) Close() { d.Databases.Close() }

func (d *Disk) of(name string) vfs.FS {
	top, _, _ := strings.Cut(d.Rel(name), "/")
	if top == "LOCK" || top == "wal" || top == "releases" || top == "cluster" && !strings.Contains(filepath.Base(name), ".db") {
		return d.Logs
	}
	return vfs.OS
}

// Rel returns name relative to the store directory.
func (d *Disk) Rel(name string) string {
	return strings.TrimPrefix(filepath.ToSlash(strings.TrimPrefix(name, d.Dir)), "/")
}

// change runs op on the file system, simulated or real, that holds the named file. If that is the
// real one, it also calls the function tell, which informs simbolt of the change.
func (d *Disk) change(name string, op func(vfs.FS) error, tell func()) error {
	if d.of(name) != vfs.OS {
		return op(d.Logs)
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

// Rename implements [vfs.FS].
func (d *Disk) Rename(from, to string) error {
	return d.change(from, func(f vfs.FS) error { return f.Rename(from, to) }, func() { d.Databases.Moved(from, to) })
}

// SyncDir implements [vfs.FS].
func (d *Disk) SyncDir(dir string) error {
	return d.change(dir, func(f vfs.FS) error { return f.SyncDir(dir) }, func() { d.Databases.Synced(dir) })
}

// Remove implements [vfs.FS].
func (d *Disk) Remove(name string) error {
	return d.change(name, func(f vfs.FS) error { return f.Remove(name) }, func() {})
}

// List implements [vfs.FS].
func (d *Disk) List(dir string) ([]string, error) { return d.of(dir).List(dir) }

// Stat implements [vfs.FS].
func (d *Disk) Stat(name string) (fs.FileInfo, error) { return d.of(name).Stat(name) }

// Lock implements [vfs.FS].
func (d *Disk) Lock(name string) (io.Closer, error) { return d.of(name).Lock(name) }

// MkdirAll implements [vfs.FS].
func (d *Disk) MkdirAll(dir string) error {
	return errors.Join(d.Logs.MkdirAll(dir), vfs.OS.MkdirAll(dir))
}

// Open implements [vfs.FS].
func (d *Disk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.of(name).Open(name, create)
	if err == nil && filepath.Base(name) == "ballast" {
		f = sparseFile{f}
	}
	return f, err
}

// Free reports a small disk, which keeps the engine's disk reserve small.
func (d *Disk) Free(string) (int64, error) {
	n, err := d.Logs.Free(d.Dir)
	return min(n, maxFree), err
}

// Size implements [vfs.Disk].
func (d *Disk) Size(string) int64 { return d.Logs.Used() + maxFree }

// InMemory implements [vfs.Disk].
func (d *Disk) InMemory(string) bool { return d.Volatile }

// WriteFile implements [vfs.Disk]. It fails after the end of the boot, and on a full disk.
func (d *Disk) WriteFile(name string, content []byte) error {
	if free, err := d.Free(d.Dir); err == nil && free < int64(len(content)) {
		return &fs.PathError{Op: "write", Path: name, Err: syscall.ENOSPC}
	}
	return d.change(name, func(vfs.FS) error { return vfs.WriteFile(name, content) }, func() {})
}

// sparseFile is a file of which only the length matters.
type sparseFile struct{ vfs.File }

func (f sparseFile) Preallocate(size int64) error { return f.Truncate(size) }

// Fill leaves no free space, until MakeRoom or Reboot.
func (d *Disk) Fill() {
	d.Logs.SetCapacity(d.Logs.Used() + 1)
	d.Databases.SetFull(syscall.ENOSPC)
}

// MakeRoom undoes Fill.
func (d *Disk) MakeRoom() {
	d.Logs.SetCapacity(0)
	d.Databases.SetFull(nil)
}

// End ends the current boot of the machine. Writes after this call are not visible in the next
// boot.
func (d *Disk) End(power bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next != nil {
		return
	}
	if d.power = power; power {
		d.next = d.Logs.PowerCut()
	} else {
		d.next = d.Logs.KillAndMove()
	}
	d.Databases.Off()
	d.dirs, _ = d.walk()
}

// Reboot returns the disk of the next boot. No file may be open.
func (d *Disk) Reboot() (*Disk, error) {
	restore := d.Databases.Kill
	if d.power {
		restore = d.Databases.PowerCut
	}
	err := restore()
	dirs, _ := d.walk()
	for _, dir := range slices.Backward(dirs) {
		if !slices.Contains(d.dirs, dir) {
			os.Remove(dir) // removes only an empty directory, which the dead process must have created
		}
	}
	next := &Disk{Dir: d.Dir, Logs: d.next, Databases: d.Databases}
	next.MakeRoom()
	return next, err
}

func (d *Disk) walk() (dirs, files []string) {
	_ = filepath.WalkDir(d.Dir, func(path string, e fs.DirEntry, err error) error { // cannot fail: the function returns no error
		if err == nil && e.IsDir() {
			dirs = append(dirs, path)
		} else if err == nil {
			files = append(files, path)
		}
		return nil
	})
	return dirs, files
}

// Files lists the files that hold data and whose relative path has the prefix.
func (d *Disk) Files(prefix string) []string {
	_, files := d.walk()
	return slices.DeleteFunc(append(files, d.Logs.Names("")...), func(name string) bool {
		return !strings.HasPrefix(d.Rel(name), prefix) || d.Rel(name) == "ballast" || d.Rel(name) == "LOCK"
	})
}

// Image is a copy of a disk: the contents of each file by path. A directory has nil contents.
type Image map[string][]byte

// Image copies the disk of a machine that is down.
func (d *Disk) Image() (im Image, err error) {
	im = Image{}
	dirs, files := d.walk()
	for _, dir := range dirs {
		im[dir] = nil
	}
	for _, name := range files {
		if im[name], err = os.ReadFile(name); err != nil {
			return nil, err
		}
	}
	for _, name := range d.Logs.Names("") {
		im[name] = append([]byte{}, d.Logs.Contents(name)...)
	}
	return im, nil
}

// Restore returns a disk that has nothing but the image. The machine must be down.
func (d *Disk) Restore(im Image, seed uint64) (*Disk, error) {
	d.Close()
	errs := []error{os.RemoveAll(d.Dir), os.Mkdir(d.Dir, 0o700)}
	next := New(d.Dir, seed, seed)
	for _, name := range slices.Sorted(maps.Keys(im)) {
		switch b := im[name]; {
		case b == nil:
			errs = append(errs, next.MkdirAll(name))
		case next.of(name) != vfs.OS:
			next.Logs.SetContents(name, b)
		case strings.Contains(filepath.Base(name), ".db"):
			errs = append(errs, next.Databases.Restore(name, b))
		default:
			errs = append(errs, os.WriteFile(name, b, 0o600))
		}
	}
	return next, errors.Join(errs...)
}

// Damage replaces a file's contents after a power cut with the result of the function harm. That
// function gets the contents, and their length without trailing zeros. If it returns nil, the file
// is lost.
func (d *Disk) Damage(name string, harm func(contents []byte, used int) []byte) error {
	apply := func(b []byte) []byte { return harm(b, len(bytes.TrimRight(b, "\x00"))) }
	if b := d.Logs.Contents(name); b != nil {
		if b = apply(b); b == nil {
			d.Logs.Lose(name)
		} else {
			d.Logs.SetContents(name, b)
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
	return errors.Join(err, d.Databases.Damaged(name))
}
