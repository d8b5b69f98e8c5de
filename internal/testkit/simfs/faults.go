package simfs

import (
	"io/fs"
	"path"
	"strings"
	"time"
)

// Fault is a rule that makes operations fail, complete partly, or take time. The fields Op, Suffix,
// Off and Len select the operations; a zero value in one of them selects all.
type Fault struct {
	Op     Op     // OpAny: every operation except OpRead
	Suffix string // suffix of the file name
	Off    int64  // Off and Len select the reads and writes that touch the bytes Off to Off+Len-1
	Len    int64

	After int // number of selected operations that succeed first
	Times int // number of operations affected after those; 0 means one, and a negative value means all

	Delay time.Duration // duration of an affected operation
	// Err is the error of an affected operation; if nil, the operation succeeds. A failed write or
	// sync may have written part of its data.
	Err error
}

// Inject adds a fault, whose fields must not change afterwards. The fault stays until remove is
// called, or until a PowerCut or Kill.
func (d *FS) Inject(f Fault) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f.Times == 0 {
		f.Times = 1
	}
	r := &f
	d.rules = append(d.rules, r)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		for i := range d.rules {
			if d.rules[i] == r {
				d.rules = append(d.rules[:i:i], d.rules[i+1:]...)
				return
			}
		}
	}
}

// runFaults sleeps for the delays of all matching faults, and returns the first one's error.
func (d *FS) runFaults(op Op, name string, off, length int64) (err error) {
	var delay time.Duration
	d.mu.Lock()
	for _, r := range d.rules {
		switch {
		case r.Op == OpAny && op == OpRead, r.Op != OpAny && r.Op != op, !strings.HasSuffix(name, r.Suffix),
			r.Len > 0 && (off >= r.Off+r.Len || off+length <= r.Off):
			continue
		case r.After > 0:
			r.After--
			continue
		case r.Times == 0:
			continue
		case r.Times > 0:
			r.Times--
		}
		delay += r.Delay
		if err == nil {
			err = r.Err
		}
	}
	d.mu.Unlock()
	if delay > 0 {
		time.Sleep(delay)
	}
	return err
}

// SetCapacity limits the total length of all files; 0 removes the limit. An operation that would
// exceed it fails with ENOSPC, and a write first stores as much as fits. The limit may be below the
// current usage.
func (d *FS) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.size = bytes
}

// CopyOnWrite makes the disk behave like btrfs after a snapshot: an overwrite needs free space, but
// does not use it up.
func (d *FS) CopyOnWrite(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.copy = on
}

// Used returns the sum of the lengths of all files.
func (d *FS) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.used()
}

func (d *FS) used() int64 {
	n := int64(0)
	for _, i := range d.names {
		n += int64(len(i.cur))
	}
	return n
}

// free returns how many bytes files may grow by.
func (d *FS) free() int64 {
	if d.size == 0 {
		return 1 << 40
	}
	return max(d.size-d.used(), 0)
}

// Free implements vfs.FS.
func (d *FS) Free(dir string) (int64, error) {
	err := d.on("statfs", dir)
	defer d.mu.Unlock()
	if err == nil && !d.dirs[path.Clean(dir)] {
		err = &fs.PathError{Op: "statfs", Path: dir, Err: fs.ErrNotExist}
	}
	if err != nil {
		return 0, err
	}
	return d.free(), nil
}

// TearSectors sets the probability that a power cut writes a random part of a sector that would
// otherwise be lost. Not all disks write sectors atomically. The setting carries over to the disks
// that PowerCut and Kill return.
func (d *FS) TearSectors(odds float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tear = odds
}

// FlipAny inverts one random bit on the disk, in a random file whose name has the suffix, and
// returns the file and the bit. name is "" if all such files are empty.
func (d *FS) FlipAny(suffix string) (name string, bit int64) {
	names := d.Names(suffix)
	d.mu.Lock()
	total := int64(0)
	for _, n := range names {
		total += int64(len(d.names[n].cur))
	}
	if total == 0 {
		d.mu.Unlock()
		return "", 0
	}
	bit = d.rng.Int64N(total * 8)
	for _, name = range names {
		if n := int64(len(d.names[name].cur)) * 8; bit >= n {
			bit -= n
			continue
		}
		break
	}
	d.mu.Unlock()
	d.Flip(name, bit)
	return name, bit
}

// Scramble overwrites n bytes of name at off with random bytes on the disk, like a flash block that
// lost its charge.
func (d *FS) Scramble(name string, off, n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := d.names[path.Clean(name)]
	if i == nil {
		return
	}
	for at := off; at < off+n; at++ {
		x := byte(d.rng.Uint32())
		for _, b := range [][]byte{i.cur, i.stable} {
			if at < int64(len(b)) {
				b[at] = x
			}
		}
	}
}

// Lose durably removes the directory entry of name, as a file system check may.
func (d *FS) Lose(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	name = path.Clean(name)
	delete(d.names, name)
	delete(d.kept, name)
	for dir, ops := range d.ops {
		for i, op := range ops {
			var left dirOp
			for _, e := range op {
				if e.name != name {
					left = append(left, e)
				}
			}
			d.ops[dir][i] = left
		}
	}
}
