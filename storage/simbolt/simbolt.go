// Package simbolt simulates power cuts for real files in tests: the databases that bbolt maps into
// memory, and the files next to them. The log needs no real files, and is tested on simfs.
//
// A Disk watches the files below one directory through boltfile.Tap. It keeps two images of each
// file: the durable contents, and the contents that the operating system shows. bbolt commits in
// four steps: pages, fdatasync, meta page, fdatasync. So a power cut during a commit leaves the
// earlier image plus any subset of the written pages. The new meta page survives only if all other
// pages do:
//
//	before ── pages ── fdatasync ── meta ── fdatasync ── after
//	       any subset            all of them,
//	                             with or without meta
//
// After a kill the two images differ: the next process sees everything that was written, but only
// the synced part is durable. Data whose sync failed is never written by a later sync, but the next
// process sees it until it drops the cache (boltfile.Refresh).
//
// A commit without syncs (bbolt's NoSync) has no such order. Any subset of the pages written since
// the last sync may survive, including meta pages. The same holds for the renames, removals and
// creations since a directory's last sync. Changes that bypass boltfile count as durable at once.
package simbolt

import (
	"bytes"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/bbolt"

	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/boltpages"
)

// Page is the unit of data that a power cut keeps or loses, in bytes.
const Page = 4096

// Fault is how an update fails.
type Fault int

// The faults that FailUpdate can inject.
const (
	// FailWrite fails the first write. The file is unchanged.
	FailWrite Fault = iota
	// FailSync fails the last fdatasync. Readers see the new contents, but they may never become
	// durable.
	FailSync
)

// Disk simulates the disk that holds the files below a directory.
type Disk struct {
	dir string

	mu      sync.Mutex
	rng     *rand.Rand
	off     bool
	names   map[string]*file // directory entries as the operating system shows them
	kept    map[string]*file // durable directory entries
	ops     map[string][]dirOp
	renamed map[string]*file    // renamed files, by their old name
	open    map[*bbolt.DB]*file // files of open databases; bbolt keeps the name that a file had when opened
	dirs    map[string]bool     // directories that have held files
	removed map[string]bool     // removed directories whose parent is not synced yet
	past    map[string]*image   // contents, at the moment of the power cut, of the files written without going through boltfile
	scratch [16 * Page]byte
	updates int // transactions since New
	cutAt   int // the power fails when the field updates reaches this value
	onCut   func()
	failAt  int
	failHow Fault
	failErr error
	full    error // if set, every update fails with this error
	noSync  bool
}

// dirOp is an atomic change of directory entries. A nil file removes the name.
type dirOp []entry

type entry struct {
	name string
	f    *file
}

// file is one file, independent of its names. Images are immutable.
type file struct {
	durable *image // the contents that certainly survive a power cut
	cur     *image // the contents that the operating system shows
	busy    bool   // an update is in progress
	dirty   bool   // written but not synced
	failed  bool   // a sync has failed, so no later sync writes the data that is in cur but not in durable
	cut     bool   // the power failed while a transaction on this file was running
	stale   bool   // the real file was changed after the simulated power cut, and must be restored
}

type image struct {
	size  int64
	meta  int      // number of leading pages that hold bbolt's two meta pages
	pages [][]byte // contents up to the last page in use
}

// zeroPage is the one buffer that all pages of zeros share. Such pages become holes when a file is
// written.
var zeroPage = make([]byte, Page)

// registry finds the Disk of a file.
var registry struct {
	sync.RWMutex
	disks []*Disk
}

// New watches the files below dir, which must exist and be empty, until Close.
// All choices come from the seed.
func New(dir string, seed uint64) *Disk {
	d := &Disk{
		dir: filepath.Clean(dir), rng: rand.New(rand.NewPCG(seed, 0x51b0)),
		names: map[string]*file{}, kept: map[string]*file{}, ops: map[string][]dirOp{},
		dirs: map[string]bool{}, removed: map[string]bool{}, renamed: map[string]*file{}, open: map[*bbolt.DB]*file{},
	}
	registry.Lock()
	defer registry.Unlock()
	if len(registry.disks) == 0 {
		boltfile.SetTap(tap{})
	}
	registry.disks = append(registry.disks, d)
	return d
}

// Close stops watching. The files remain.
func (d *Disk) Close() {
	registry.Lock()
	defer registry.Unlock()
	registry.disks = slices.DeleteFunc(registry.disks, func(o *Disk) bool { return o == d })
	if len(registry.disks) == 0 {
		boltfile.SetTap(nil)
	}
}

func find(path string) *Disk {
	registry.RLock()
	defer registry.RUnlock()
	for _, d := range registry.disks {
		if rest, ok := strings.CutPrefix(path, d.dir); ok && (rest == "" || rest[0] == filepath.Separator) {
			return d
		}
	}
	return nil
}

// Updates returns how many transactions have been committed or tried.
func (d *Disk) Updates() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.updates
}

// CutAtUpdate makes the power fail in the middle of the nth write transaction from now, counting
// from 1. onCut is called when that transaction begins, and must cut the power of the test's other
// simulated disks. If n is 0, the power cut is cancelled.
func (d *Disk) CutAtUpdate(n int, onCut func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cutAt, d.onCut = 0, onCut
	if n > 0 {
		d.cutAt = d.updates + n
	}
}

// FailUpdate makes the nth update from now, counting from 1, fail with err. n = 0 cancels the
// failure.
func (d *Disk) FailUpdate(n int, how Fault, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failAt, d.failHow, d.failErr = 0, how, err
	if n > 0 {
		d.failAt = d.updates + n
	}
}

// SetFull makes every update fail with err and change nothing, until it is called with nil.
func (d *Disk) SetFull(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = err
}

// SetNoSync makes commits behave as if bbolt did not sync. Use it to check that the crash tests
// notice missing syncs.
func (d *Disk) SetNoSync(v bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.noSync = v
}

// Off simulates the moment at which the power fails or the process is killed. All later changes are
// discarded. PowerCut or Kill then produces the files that a restart finds. Off may be called from
// within any operation.
func (d *Disk) Off() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return
	}
	d.off = true
	for name, f := range d.names {
		f.cut = f.busy
		if f.dirty { // the file has unsynced writes, so record its current contents
			if im, err := d.capture(name, f.cur, false); err == nil {
				f.cur = im
			}
		}
	}
	// Record the current contents of the files that were written without going through boltfile.
	// They count as durable.
	d.past = map[string]*image{}
	d.walk(func(path string) {
		if d.names[path] == nil {
			if im, err := d.capture(path, nil, false); err == nil { // an error means that the file was just removed
				d.past[path] = im
			}
		}
	})
}

func (d *Disk) walk(fn func(path string)) {
	_ = filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			fn(path)
		}
		return nil
	})
}

// PowerCut rewrites the directory to what a restart would find after a power cut. No file in it may
// be open. The Disk keeps watching.
func (d *Disk) PowerCut() error {
	d.Off()
	d.mu.Lock()
	defer d.mu.Unlock()
	odds := func() float64 { return []float64{0, 1, 0.5, 0.1, 0.9}[d.rng.IntN(5)] }
	dirs := make([]string, 0, len(d.ops))
	for dir := range d.ops {
		dirs = append(dirs, dir)
	}
	slices.Sort(dirs)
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
	clear(d.ops)
	for _, name := range sorted(d.kept) {
		f := d.kept[name]
		f.durable, f.failed = d.settle(f, odds()), false
		if f.cur != f.durable {
			f.cur, f.stale = f.durable, true
		}
	}
	clear(d.names)
	maps.Copy(d.names, d.kept)
	return d.rebuild()
}

// Kill rewrites the directory to what the next process would find after a kill: everything that was
// written, durable or not.
func (d *Disk) Kill() error {
	d.Off()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rebuild()
}

// settle decides which of the changes since the last sync survive.
func (d *Disk) settle(f *file, odds float64) *image {
	if f.cur == f.durable {
		return f.durable
	}
	return d.mix(f.durable, f.cur, func(int) bool { return d.rng.Float64() < odds })
}

// mix combines two versions of a file. Each page in which they differ comes from b if pick returns
// true, and otherwise from a. The result has b's size, because bbolt syncs a file's new size before
// it writes pages.
func (d *Disk) mix(a, b *image, pick func(page int) bool) *image {
	m := &image{size: b.size, meta: b.meta}
	for i := range max(len(a.pages), len(b.pages)) {
		pa, pb := a.page(i), b.page(i)
		if !same(pa, pb) && pick(i) {
			pa = pb
		}
		m.pages = append(m.pages, pa)
	}
	return m
}

func (im *image) page(i int) []byte {
	if im == nil || i >= len(im.pages) {
		return nil
	}
	return im.pages[i]
}

func same(a, b []byte) bool {
	if len(a) > 0 && len(b) > 0 && &a[0] == &b[0] {
		return true
	}
	return bytes.Equal(a, b)
}

func sorted(m map[string]*file) []string {
	names := make([]string, 0, len(m))
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// rebuild rewrites the directory to match d.names and the files that bypassed boltfile.
func (d *Disk) rebuild() error {
	want := map[string]bool{}
	for _, name := range sorted(d.names) {
		want[name] = true
		f := d.names[name]
		if _, err := os.Stat(name); err != nil || f.stale {
			if err := f.cur.write(name); err != nil {
				return err
			}
		}
	}
	for name, im := range d.past {
		want[name] = true
		if err := im.write(name); err != nil {
			return err
		}
	}
	d.walk(func(path string) {
		if !want[path] {
			_ = os.Remove(path) // if this fails, the test will notice
		}
	})
	for _, f := range d.names {
		f.busy, f.cut, f.stale, f.dirty = false, false, false, false
		// Leave f.failed set after a kill: the data of a failed sync stays visible to the next
		// process, and no later sync writes it.
	}
	clear(d.renamed)
	clear(d.open)
	for dir := range d.removed {
		if d.rng.IntN(2) == 0 {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}
		}
	}
	clear(d.removed)
	d.past, d.off, d.cutAt, d.failAt, d.full = nil, false, 0, 0, nil
	return nil
}

func (im *image) write(name string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	if err := os.Remove(name); err != nil && !os.IsNotExist(err) {
		return err
	}
	out, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	for i, p := range im.pages {
		if same(p, zeroPage) {
			continue
		}
		if _, err := out.WriteAt(p, int64(i)*Page); err != nil {
			return err
		}
	}
	return out.Truncate(im.size)
}

// File describes a watched file.
type File struct {
	Name string
	Size int64 // bytes up to the last page in use
}

// Files lists the watched files, sorted by name.
func (d *Disk) Files() []File {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []File
	for _, name := range sorted(d.names) {
		im := d.names[name].cur
		list = append(list, File{name, min(int64(len(im.pages))*Page, im.size)})
	}
	return list
}

// Copy writes a watched file, as of its last commit or sync, to a path outside the Disk.
func (d *Disk) Copy(name, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.names[name]
	if f == nil {
		return &fs.PathError{Op: "copy", Path: name, Err: fs.ErrNotExist}
	}
	return f.cur.write(to)
}

// Flip inverts one bit of a file on the disk. The file must not be open.
func (d *Disk) Flip(name string, bit int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.names[name]
	page, at := int(bit/8/Page), bit/8%Page
	if f == nil || page >= len(f.cur.pages) || at >= int64(len(f.cur.pages[page])) {
		return &fs.PathError{Op: "flip", Path: name, Err: fs.ErrNotExist}
	}
	flip := func(im *image) *image {
		if page >= len(im.pages) {
			return im
		}
		n := &image{im.size, im.meta, slices.Clone(im.pages)}
		n.pages[page] = bytes.Clone(im.pages[page])
		n.pages[page][at] ^= 1 << (bit % 8)
		return n
	}
	if f.durable == f.cur {
		f.cur = flip(f.cur)
		f.durable = f.cur
	} else {
		f.cur, f.durable = flip(f.cur), flip(f.durable)
	}
	return f.cur.write(name)
}

func apply(m map[string]*file, op dirOp) {
	for _, e := range op {
		if e.f == nil {
			delete(m, e.name)
		} else {
			m[e.name] = e.f
		}
	}
}

func (d *Disk) dirOp(dir string, op dirOp) {
	d.dirs[dir] = true
	delete(d.removed, dir)
	apply(d.names, op)
	d.ops[dir] = append(d.ops[dir], op)
}

// capture reads the contents of the file at path. To save memory, pages that equal those of prev
// share prev's buffers.
func (d *Disk) capture(path string, prev *image, bolt bool) (*image, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	fi, err := in.Stat()
	if err != nil {
		return nil, err
	}
	n := fi.Size()
	meta := 0
	if bolt {
		used, pageSize := used(in)
		if used > 0 {
			n, meta = min(n, used), int(2*pageSize/Page)
		}
	}
	im := &image{size: fi.Size(), meta: meta, pages: make([][]byte, 0, (n+Page-1)/Page)}
	for at := int64(0); at < n; at += int64(len(d.scratch)) {
		b := d.scratch[:min(int64(len(d.scratch)), n-at)]
		if _, err := in.ReadAt(b, at); err != nil {
			return nil, err
		}
		for p := range slices.Chunk(b, Page) {
			im.pages = append(im.pages, share(p, prev.page(len(im.pages))))
		}
	}
	return im, nil
}

// share returns a buffer with the contents of the page p. It avoids a copy if p equals old or is
// all zeros.
func share(p, old []byte) []byte {
	switch {
	case bytes.Equal(p, old):
		return old
	case bytes.Equal(p, zeroPage):
		return zeroPage
	}
	return bytes.Clone(p)
}

// used returns the used length of a bbolt file according to its newer meta page, and the page size.
// It returns 0 if neither meta page is intact.
func used(in *os.File) (end, pageSize int64) {
	var best uint64
	var b [boltpages.MetaPageSize]byte
	for at, i := int64(0), 0; i < 2; i++ {
		if _, err := in.ReadAt(b[:], at); err != nil {
			return 0, 0
		}
		if m, intact := boltpages.DecodeMeta(b[:]); intact {
			pageSize = m.PageSize
			if m.Txid >= best {
				best, end = m.Txid, int64(m.HighWater)*pageSize
			}
		}
		at = pageSize
		if at == 0 {
			at = Page
		}
	}
	return end, pageSize
}

// Moved records that a directory was renamed without going through boltfile. The rename is durable
// at once.
func (d *Disk) Moved(oldname, newname string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	move := func(name string) string {
		if rest, ok := strings.CutPrefix(name, oldname+string(filepath.Separator)); ok {
			return filepath.Join(newname, rest)
		}
		if name == oldname {
			return newname
		}
		return name
	}
	if d.off {
		for name, f := range d.names {
			f.stale = f.stale || move(name) != name
		}
		return
	}
	for _, m := range []map[string]*file{d.names, d.kept} {
		for _, name := range sorted(m) {
			if to := move(name); to != name {
				m[to] = m[name]
				delete(m, name)
			}
		}
	}
	for dir, ops := range d.ops {
		for _, op := range ops {
			for i := range op {
				op[i].name = move(op[i].name)
			}
		}
		if to := move(dir); to != dir {
			d.ops[to] = ops
			delete(d.ops, dir)
		}
	}
}

// tap is the boltfile.Tap that forwards each operation to its Disk.
type tap struct{}

func (tap) Update(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	if d := find(db.Path()); d != nil {
		return d.update(db, fn)
	}
	return db.Update(fn)
}

func (d *Disk) update(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	d.mu.Lock()
	d.updates++
	off := d.off
	if !off && d.cutAt != 0 && d.updates >= d.cutAt {
		d.cutAt = 0
		onCut := d.onCut
		d.of(db).busy = true
		d.mu.Unlock()
		if onCut != nil {
			onCut()
		}
		d.Off()
		d.mu.Lock()
	}
	var fail error
	how := FailWrite
	switch {
	case off:
	case d.full != nil:
		fail = d.full
	case d.failAt != 0 && d.updates >= d.failAt:
		d.failAt = 0
		fail, how = d.failErr, d.failHow
	}
	f := d.of(db)
	if off {
		f.stale = true
	} else {
		f.busy = true
	}
	d.mu.Unlock()

	var err error
	if fail != nil && how == FailWrite {
		err = try(db, fn)
		if err == nil {
			err = &fs.PathError{Op: "write", Path: db.Path(), Err: fail}
		}
	} else {
		err = db.Update(fn)
	}
	if off {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	f.busy = false
	noSync := db.NoSync || d.noSync
	path := d.nameOf(f)
	if path == "" {
		return err // the file was replaced or removed during the update
	}
	after, cerr := d.capture(path, f.cur, true)
	if cerr != nil {
		return cerr
	}
	switch {
	case f.cut:
		// The power failed or the process was killed during this commit, so only a random part of
		// it takes effect.
		f.cut, f.stale = false, true
		f.cur, f.durable = d.within(f.durable, f.cur, after, noSync)
		return err
	case fail != nil && how == FailSync:
		// Simulate a failure of the commit's second sync: the data pages are durable, and the meta
		// pages are not.
		f.durable = d.mix(f.cur, after, func(page int) bool { return page >= after.meta })
		f.cur, f.failed = after, true
		if err == nil {
			err = &fs.PathError{Op: "fdatasync", Path: db.Path(), Err: fail}
		}
		return err
	}
	f.cur = after
	if err == nil && !noSync {
		f.durable = after
	}
	return err
}

// within simulates a commit that is interrupted at a random step. before and after are the file's
// contents before and after the complete commit. It returns the contents that the operating system
// shows (cur) and those that are durable (sure).
func (d *Disk) within(durable, before, after *image, noSync bool) (cur, sure *image) {
	meta := func(page int) bool { return page < after.meta }
	odds := d.rng.Float64()
	if noSync {
		return d.mix(before, after, func(int) bool { return d.rng.Float64() < odds }), durable
	}
	synced := d.mix(before, after, func(i int) bool { return !meta(i) })
	switch d.rng.IntN(4) {
	case 0: // some pages are written
		return d.mix(before, after, func(i int) bool { return !meta(i) && d.rng.Float64() < odds }), durable
	case 1: // all data pages are written and synced
		return synced, synced
	case 2: // the meta page is written too, but not synced
		return after, synced
	}
	return before, durable // nothing is written yet
}

// try runs fn in a transaction and rolls it back.
func try(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	tx, err := db.Begin(true)
	if err != nil {
		return err
	}
	err = fn(tx)
	if rerr := tx.Rollback(); err == nil {
		err = rerr
	}
	return err
}

// of returns the simulated file that holds the database db.
func (d *Disk) of(db *bbolt.DB) *file {
	f := d.open[db]
	if f == nil {
		f = d.names[db.Path()]
		if f == nil {
			if _, err := os.Stat(db.Path()); err != nil {
				f = d.renamed[db.Path()] // renamed since it was opened
			}
		}
		if f == nil {
			f = d.file(db.Path())
		}
		d.open[db] = f
	}
	return f
}

// nameOf returns the name of a file; "" if it has none any more.
func (d *Disk) nameOf(f *file) string {
	for name, o := range d.names {
		if o == f {
			return name
		}
	}
	return ""
}

// file returns the file at path. An unknown file is recorded as newly created.
func (d *Disk) file(path string) *file {
	f := d.names[path]
	if f == nil {
		empty := &image{}
		f = &file{durable: empty, cur: empty}
		if !d.off {
			d.dirOp(filepath.Dir(path), dirOp{{path, f}})
		}
	}
	return f
}

func (tap) Before(op boltfile.Op, name string) error {
	if d := find(name); d != nil && op == boltfile.OpSync {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !d.off {
			d.file(name).dirty = true
		}
	}
	return nil
}

func (tap) Done(op boltfile.Op, name, newname string) {
	d := find(name)
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		// The power is off, so this change to the real directory must be undone. Mark the files
		// under the old and the new name, so that Disk.rebuild restores them.
		for _, name := range []string{name, newname} {
			if f := d.names[name]; f != nil {
				f.stale = true
			}
		}
		return
	}
	dir := filepath.Dir(name)
	switch op {
	case boltfile.OpCreate:
		d.file(name).dirty = true
	case boltfile.OpRename:
		f := d.names[name]
		if f == nil {
			// The file was written without going through boltfile.
			im, err := d.capture(newname, nil, false)
			if err != nil {
				return
			}
			f = &file{durable: im, cur: im}
		}
		d.dirOp(dir, dirOp{{name, nil}, {newname, f}})
		d.renamed[name] = f
	case boltfile.OpRemove:
		if d.names[name] != nil {
			d.dirOp(dir, dirOp{{name, nil}})
		} else if d.dirs[name] {
			d.removed[name] = true
		}
	case boltfile.OpSyncDir:
		for _, op := range d.ops[name] {
			apply(d.kept, op)
		}
		delete(d.ops, name)
		for gone := range d.removed {
			if filepath.Dir(gone) == name {
				delete(d.removed, gone)
				// Once the directory's removal is durable, so are the removals of the files that
				// were in it.
				for _, op := range d.ops[gone] {
					apply(d.kept, op)
				}
				delete(d.ops, gone)
			}
		}
	case boltfile.OpRefresh:
		f := d.names[name]
		if f == nil {
			return
		}
		if !f.failed { // Refresh makes earlier writes durable, unless their sync has failed before
			f.durable = f.cur
			return
		}
		f.cur, f.failed = f.durable, false
		if err := f.cur.write(name); err != nil {
			panic(err) // not expected in a test's directory
		}
	case boltfile.OpSync:
		f := d.file(name)
		if im, err := d.capture(name, f.cur, false); err == nil {
			f.cur, f.durable, f.dirty = im, im, false
		}
	}
}
