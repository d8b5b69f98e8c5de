// Package simfs is a simulated disk for tests. It keeps files in memory, loses unsynced data in a
// power cut, fails on request, and flips bits. All choices come from a seed, so that a failure can
// be reproduced.
//
// A power cut is as bad as on a real disk. Any subset of the 512-byte sectors written since a
// file's last sync may survive, in any order, and so may any changes of its length. Of the
// directory operations since the last SyncDir, any subset or a prefix survives. After a failed sync
// the file's contents stay readable, but no later sync writes the unwritten data, as on Linux.
//
// A test can also fill the disk (SetCapacity), make operations fail or take time (Inject, SetHook),
// make power cuts tear sectors (TearSectors), and damage stored data (Flip, FlipAny, Scramble,
// Lose).
package simfs

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"sort"
	"strings"
	"sync"
	"syscall"
	"time"

	"petiole/storage/vfs"
)

// ErrPowerOff is what every operation reports after the power was cut.
var ErrPowerOff = errors.New("power is off")

// Sector is the unit of atomic writes, in bytes.
const Sector = 512

// Op is a kind of operation that changes the disk.
type Op int

// The operations that a Hook sees.
const (
	OpCreate Op = iota
	OpWrite
	OpTruncate
	OpPreallocate
	OpSync // Sync and Datasync
	OpRename
	OpRemove
	OpSyncDir
	OpRead // seen by faults only, not by a Hook
	OpAny  // in a Fault: all of the above except OpRead
)

// Hook is called before each operation, on the caller's goroutine and without locks held. It may
// run concurrently and may block. An error fails the operation, and a failed write or sync may have
// written part of its data.
type Hook func(op Op, name string) error

// FS is a simulated disk. It implements vfs.FS.
type FS struct {
	mu     sync.Mutex
	rng    *rand.Rand
	off    bool
	killed bool // its successor exists, and may share the contents of its files
	hook   Hook
	size   int64   // capacity; 0: no limit
	copy   bool    // overwriting needs free space; see CopyOnWrite
	tear   float64 // probability that a power cut partly writes an unsynced sector
	rules  []*Fault
	dirs   map[string]bool
	names  map[string]*inode // directory entries as the operating system shows them
	kept   map[string]*inode // durable directory entries
	ops    map[string][]dirOp
	locks  map[string]bool
	files  map[*file]bool // open files
}

// dirOp is an atomic change of directory entries. A nil inode removes the name.
type dirOp []entry

type entry struct {
	name string
	node *inode
}

// inode is a file. stable holds the durable contents, and pending the changes since the last sync,
// in order.
type inode struct {
	cur     []byte
	stable  []byte
	pending []change
}

// change is a write of data at off or, with nil data, a new length.
type change struct {
	off  int64
	data []byte
}

var _ vfs.FS = (*FS)(nil)

// New returns an empty disk with the root directory.
func New(seed uint64) *FS {
	return &FS{
		rng:  rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15)),
		dirs: map[string]bool{"/": true, ".": true}, names: map[string]*inode{}, kept: map[string]*inode{},
		ops: map[string][]dirOp{}, locks: map[string]bool{}, files: map[*file]bool{},
	}
}

// SetHook installs h; nil removes it.
func (d *FS) SetHook(h Hook) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hook = h
}

// FailNth returns a Hook that fails the nth (from 1) operation of a kind, and
// no other, with err.
func FailNth(op Op, n int, err error) Hook {
	var mu sync.Mutex
	return func(o Op, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		if o != op {
			return nil
		}
		n--
		if n == 0 {
			return err
		}
		return nil
	}
}

// CutAtNth makes the power fail at the nth operation from now, counting from 1. That operation and
// all later ones fail. PowerCut returns the surviving state.
func (d *FS) CutAtNth(n int) {
	d.SetHook(func(Op, string) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		n--
		if n <= 0 {
			d.off = true
			return ErrPowerOff
		}
		return nil
	})
}

// PowerCut turns d off permanently, and returns the disk that a restart would find.
func (d *FS) PowerCut() *FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
	n := d.successor()
	for dir := range d.dirs {
		n.dirs[dir] = true
	}
	// Choose for each power cut how likely unsynced data is to survive. The extremes, that nothing
	// or everything survives, come up often too.
	odds := func() float64 { return []float64{0, 1, 0.5, 0.1, 0.9}[d.rng.IntN(5)] }
	dirs := make([]string, 0, len(d.ops))
	for dir := range d.ops {
		dirs = append(dirs, dir)
	}
	sort.Strings(dirs) // map order would make a seed irreproducible
	for _, dir := range dirs {
		ops := d.ops[dir]
		p, prefix := odds(), d.rng.IntN(2) == 0
		if prefix {
			ops = ops[:d.rng.IntN(len(ops)+1)]
		}
		for _, op := range ops {
			if prefix || d.rng.Float64() < p {
				apply(d.kept, op)
			}
		}
	}
	names := make([]string, 0, len(d.kept))
	for name := range d.kept {
		names = append(names, name)
	}
	sort.Strings(names)
	seen := map[*inode]*inode{}
	for _, name := range names {
		node := d.kept[name]
		if seen[node] == nil {
			node.settle(d.rng, odds(), d.tear)
			b := append([]byte(nil), node.stable...)
			seen[node] = &inode{cur: b, stable: append([]byte(nil), b...)}
		}
		n.names[name], n.kept[name] = seen[node], seen[node]
	}
	return n
}

// Kill turns d off permanently, and returns the disk that the next process would find after a kill:
// nothing is lost, and unsynced data is still unsynced.
func (d *FS) Kill() *FS { return d.kill(slices.Clone) }

// KillAndMove is [FS.Kill] without a copy of the files' contents. The caller must not inspect, damage or end d afterwards.
func (d *FS) KillAndMove() *FS { return d.kill(func(b []byte) []byte { return b }) }

func (d *FS) kill(pass func(contents []byte) []byte) *FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off, d.killed = true, true
	n := d.successor()
	// Copy the inodes, because goroutines of the killed process may still use the originals.
	copies := map[*inode]*inode{nil: nil}
	twin := func(i *inode) *inode {
		c, ok := copies[i]
		if !ok {
			c = &inode{
				cur: pass(i.cur), stable: pass(i.stable),
				pending: append([]change(nil), i.pending...),
			}
			copies[i] = c
		}
		return c
	}
	for name, i := range d.names {
		n.names[name] = twin(i)
	}
	for name, i := range d.kept {
		n.kept[name] = twin(i)
	}
	for dir, ops := range d.ops {
		for _, op := range ops {
			var c dirOp
			for _, e := range op {
				c = append(c, entry{e.name, twin(e.node)})
			}
			n.ops[dir] = append(n.ops[dir], c)
		}
	}
	for dir := range d.dirs {
		n.dirs[dir] = true
	}
	return n
}

// successor returns an empty disk with the same settings as d.
func (d *FS) successor() *FS {
	n := New(d.rng.Uint64())
	n.size, n.tear, n.copy = d.size, d.tear, d.copy
	return n
}

// Contents returns a copy of the visible contents of name, or nil if there is no such file.
func (d *FS) Contents(name string) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[path.Clean(name)]; n != nil {
		return append([]byte{}, n.cur...)
	}
	return nil
}

// SetContents durably replaces the contents of name, to simulate damage. It creates missing
// directories.
func (d *FS) SetContents(name string, b []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	name = path.Clean(name)
	n := &inode{cur: append([]byte{}, b...), stable: append([]byte{}, b...)}
	d.names[name], d.kept[name] = n, n
	for dir := path.Dir(name); !d.dirs[dir]; dir = path.Dir(dir) {
		d.dirs[dir] = true
	}
}

// Flip inverts one bit of name on the disk.
func (d *FS) Flip(name string, bit int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[path.Clean(name)]
	if n == nil {
		return
	}
	for _, b := range [][]byte{n.cur, n.stable} {
		if at := bit / 8; at < int64(len(b)) {
			b[at] ^= 1 << (bit % 8)
		}
	}
}

func apply(m map[string]*inode, op dirOp) {
	for _, e := range op {
		if e.node == nil {
			delete(m, e.name)
		} else {
			m[e.name] = e.node
		}
	}
}

// settle makes a random part of the pending changes durable, each sector with the given
// probability, and drops the rest.
func (n *inode) settle(rng *rand.Rand, odds, tear float64) {
	for _, c := range n.pending {
		if c.data == nil {
			if rng.Float64() < odds {
				n.stable = resize(n.stable, c.off)
			}
			continue
		}
		for at := int64(0); at < int64(len(c.data)); {
			end := min((c.off+at)/Sector*Sector+Sector-c.off, int64(len(c.data)))
			if rng.Float64() < odds {
				n.stable = write(n.stable, c.data[at:end], c.off+at)
			} else if tear > 0 && rng.Float64() < tear {
				n.stable = write(n.stable, c.data[at:at+rng.Int64N(end-at+1)], c.off+at)
			}
			at = end
		}
	}
	n.pending = nil
}

// sync makes the oldest pending changes durable. covered is their number.
func (n *inode) sync(covered int) {
	for _, c := range n.pending[:covered] {
		if c.data == nil {
			n.stable = resize(n.stable, c.off)
		} else {
			n.stable = write(n.stable, c.data, c.off)
		}
	}
	n.pending = slices.Clone(n.pending[covered:])
}

func resize(b []byte, size int64) []byte {
	if size <= int64(len(b)) {
		clear(b[size:])
		return b[:size]
	}
	if size <= int64(cap(b)) {
		old := len(b)
		b = b[:size]
		clear(b[old:])
		return b
	}
	n := make([]byte, size)
	copy(n, b)
	return n
}

func write(b, data []byte, off int64) []byte {
	if end := off + int64(len(data)); end > int64(len(b)) {
		b = resize(b, end)
	}
	copy(b[off:], data)
	return b
}

// before runs the hook and the faults, and returns an error if the operation must fail. It always
// returns with the lock held.
func (d *FS) before(op Op, verb, name string) error {
	return d.beforeAt(op, verb, name, 0, 0)
}

// beforeAt is like before, for an operation on length bytes at off.
func (d *FS) beforeAt(op Op, verb, name string, off, length int64) error {
	d.mu.Lock()
	h := d.hook
	d.mu.Unlock()
	var err error
	if h != nil && op != OpRead {
		err = h(op, name)
	}
	if ferr := d.runFaults(op, name, off, length); err == nil {
		err = ferr
	}
	d.mu.Lock()
	if d.off {
		err = ErrPowerOff
	}
	if err != nil {
		return &fs.PathError{Op: verb, Path: name, Err: err}
	}
	return nil
}

// on returns an error if the power is off. It always returns with the lock held.
func (d *FS) on(verb, name string) error {
	d.mu.Lock()
	if d.off {
		return &fs.PathError{Op: verb, Path: name, Err: ErrPowerOff}
	}
	return nil
}

func (d *FS) dirOp(dir string, op dirOp) {
	apply(d.names, op)
	d.ops[dir] = append(d.ops[dir], op)
}

// Open implements vfs.FS.
func (d *FS) Open(name string, create bool) (vfs.File, error) {
	name = path.Clean(name)
	d.mu.Lock()
	exists := d.names[name] != nil
	d.mu.Unlock()
	if create && !exists {
		if err := d.before(OpCreate, "open", name); err != nil {
			d.mu.Unlock()
			return nil, err
		}
	} else if err := d.on("open", name); err != nil {
		d.mu.Unlock()
		return nil, err
	}
	defer d.mu.Unlock()
	n := d.names[name]
	if n == nil {
		if !create || !d.dirs[path.Dir(name)] {
			return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
		}
		n = &inode{}
		d.dirOp(path.Dir(name), dirOp{{name, n}})
	}
	f := &file{d: d, n: n, name: name}
	d.files[f] = true
	return f, nil
}

// Remove implements vfs.FS.
func (d *FS) Remove(name string) error {
	name = path.Clean(name)
	err := d.before(OpRemove, "remove", name)
	defer d.mu.Unlock()
	if err != nil {
		return err
	}
	if d.names[name] == nil {
		return &fs.PathError{Op: "remove", Path: name, Err: fs.ErrNotExist}
	}
	d.dirOp(path.Dir(name), dirOp{{name, nil}})
	return nil
}

// Rename implements vfs.FS. It is atomic, and durable after SyncDir of the new name's directory.
func (d *FS) Rename(oldname, newname string) error {
	oldname, newname = path.Clean(oldname), path.Clean(newname)
	err := d.before(OpRename, "rename "+oldname+" to", newname)
	defer d.mu.Unlock()
	if err != nil {
		return err
	}
	n := d.names[oldname]
	if n == nil || !d.dirs[path.Dir(newname)] {
		return &fs.PathError{Op: "rename " + oldname + " to", Path: newname, Err: fs.ErrNotExist}
	}
	d.dirOp(path.Dir(newname), dirOp{{oldname, nil}, {newname, n}})
	return nil
}

// MkdirAll implements vfs.FS. Directories are durable at once.
func (d *FS) MkdirAll(dir string) error {
	err := d.on("mkdir", dir)
	defer d.mu.Unlock()
	if err != nil {
		return err
	}
	for dir = path.Clean(dir); !d.dirs[dir]; dir = path.Dir(dir) {
		d.dirs[dir] = true
	}
	return nil
}

// List implements vfs.FS.
func (d *FS) List(dir string) ([]string, error) {
	dir = path.Clean(dir)
	err := d.on("open", dir)
	defer d.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if !d.dirs[dir] {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: fs.ErrNotExist}
	}
	names := []string{}
	for name := range d.names {
		if path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	for name := range d.dirs {
		if name != dir && path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	sort.Strings(names)
	return names, nil
}

// Stat implements vfs.FS.
func (d *FS) Stat(name string) (fs.FileInfo, error) {
	name = path.Clean(name)
	err := d.on("stat", name)
	defer d.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if n := d.names[name]; n != nil {
		return info{path.Base(name), int64(len(n.cur)), false}, nil
	}
	if d.dirs[name] {
		return info{path.Base(name), 0, true}, nil
	}
	return nil, &fs.PathError{Op: "stat", Path: name, Err: fs.ErrNotExist}
}

// SyncDir implements vfs.FS.
func (d *FS) SyncDir(dir string) error {
	dir = path.Clean(dir)
	err := d.before(OpSyncDir, "sync", dir)
	defer d.mu.Unlock()
	if err != nil {
		return err
	}
	for _, op := range d.ops[dir] {
		apply(d.kept, op)
	}
	delete(d.ops, dir)
	return nil
}

// Lock implements vfs.FS.
func (d *FS) Lock(name string) (io.Closer, error) {
	name = path.Clean(name)
	err := d.on("lock", name)
	defer d.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if d.locks[name] {
		return nil, &fs.PathError{Op: "lock", Path: name, Err: vfs.ErrLocked}
	}
	if d.names[name] == nil {
		d.dirOp(path.Dir(name), dirOp{{name, &inode{}}})
	}
	d.locks[name] = true
	return closer(func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.locks, name)
		return nil
	}), nil
}

type closer func() error

func (c closer) Close() error { return c() }

type info struct {
	name string
	size int64
	dir  bool
}

func (i info) Name() string       { return i.name }
func (i info) Size() int64        { return i.size }
func (i info) IsDir() bool        { return i.dir }
func (i info) ModTime() time.Time { return time.Time{} }
func (i info) Sys() any           { return nil }

func (i info) Mode() fs.FileMode {
	if i.dir {
		return fs.ModeDir | 0o700
	}
	return 0o600
}

type file struct {
	d      *FS
	n      *inode
	name   string
	closed bool
}

func (f *file) alive(verb string, err error) error {
	if err == nil && f.closed {
		err = &fs.PathError{Op: verb, Path: f.name, Err: fs.ErrClosed}
	}
	return err
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	err := f.alive("read", f.d.beforeAt(OpRead, "read", f.name, off, int64(len(p))))
	defer f.d.mu.Unlock()
	if err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, &fs.PathError{Op: "read", Path: f.name, Err: syscall.EINVAL}
	}
	if off >= int64(len(f.n.cur)) {
		return 0, io.EOF
	}
	n := copy(p, f.n.cur[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	err := f.alive("write", f.d.beforeAt(OpWrite, "write", f.name, off, int64(len(p))))
	defer f.d.mu.Unlock()
	if err != nil {
		// A failed write may still have written part of its data, so write a random part.
		n := f.d.rng.IntN(len(p) + 1)
		if !f.closed && n > 0 {
			f.write(p[:n], off)
		}
		return n, err
	}
	n := len(p)
	if grow := off + int64(n) - int64(len(f.n.cur)); grow > 0 {
		if free := f.d.free(); grow > free {
			n = max(n-int(grow-free), 0)
			err = &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
		}
	} else if f.d.copy && int64(n) > f.d.free() {
		return 0, &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	}
	if n > 0 {
		f.write(p[:n], off)
	}
	return n, err
}

func (f *file) WritePage(p []byte, off int64) error {
	err := f.alive("write", f.d.beforeAt(OpWrite, "write", f.name, off, int64(len(p))))
	defer f.d.mu.Unlock()
	switch {
	case off/4096 != (off+int64(len(p))-1)/4096 || off+int64(len(p)) > int64(len(f.n.cur)):
		return &fs.PathError{Op: "write a page of", Path: f.name, Err: syscall.EINVAL}
	case err == nil && f.d.copy && int64(len(p)) > f.d.free():
		return &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	case err == nil || !f.closed && f.d.rng.IntN(2) == 0:
		f.write(p, off)
	}
	return err
}

func (f *file) write(p []byte, off int64) {
	if f.d.killed { // not even a part of a later write may reach the next process
		return
	}
	f.n.cur = write(f.n.cur, p, off)
	f.n.pending = append(f.n.pending, change{off, append([]byte{}, p...)})
}

func (f *file) Close() error {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.closed {
		return &fs.PathError{Op: "close", Path: f.name, Err: fs.ErrClosed}
	}
	f.closed = true
	delete(f.d.files, f)
	return nil
}

func (f *file) Size() (int64, error) {
	err := f.alive("stat", f.d.on("stat", f.name))
	defer f.d.mu.Unlock()
	return int64(len(f.n.cur)), err
}

func (f *file) Truncate(size int64) error {
	err := f.alive("truncate", f.d.before(OpTruncate, "truncate", f.name))
	defer f.d.mu.Unlock()
	if err == nil && size-int64(len(f.n.cur)) > f.d.free() {
		err = &fs.PathError{Op: "truncate", Path: f.name, Err: syscall.ENOSPC}
	}
	if err == nil {
		f.setSize(size)
	}
	return err
}

func (f *file) setSize(size int64) {
	f.n.cur = resize(f.n.cur, size)
	f.n.pending = append(f.n.pending, change{off: size})
}

func (f *file) Preallocate(size int64) error {
	err := f.alive("fallocate", f.d.before(OpPreallocate, "fallocate", f.name))
	defer f.d.mu.Unlock()
	if err == nil && size-int64(len(f.n.cur)) > f.d.free() {
		err = &fs.PathError{Op: "fallocate", Path: f.name, Err: syscall.ENOSPC}
	}
	if err == nil && size > int64(len(f.n.cur)) {
		f.setSize(size)
	}
	return err
}

func (f *file) InPlace() bool {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	return !f.d.copy
}

func (f *file) Sync() error     { return f.sync("fsync") }
func (f *file) Datasync() error { return f.sync("fdatasync") }

// sync makes the writes durable that preceded the call.
func (f *file) sync(verb string) error {
	f.d.mu.Lock()
	covered := len(f.n.pending)
	f.d.mu.Unlock()
	err := f.alive(verb, f.d.before(OpSync, verb, f.name))
	defer f.d.mu.Unlock()
	switch {
	case err == nil:
		f.n.sync(min(covered, len(f.n.pending)))
	case !f.closed && !f.d.off:
		f.n.settle(f.d.rng, 0.5, 0)
	}
	return err
}

// OpenFiles returns the sorted names of the open files that were opened under a name with the given
// suffix.
func (d *FS) OpenFiles(suffix string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var names []string
	for f := range d.files {
		if strings.HasSuffix(f.name, suffix) {
			names = append(names, f.name)
		}
	}
	sort.Strings(names)
	return names
}

// Names returns the names of all files with the given suffix, sorted.
func (d *FS) Names(suffix string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var names []string
	for name := range d.names {
		if strings.HasSuffix(name, suffix) {
			names = append(names, name)
		}
	}
	sort.Strings(names)
	return names
}
