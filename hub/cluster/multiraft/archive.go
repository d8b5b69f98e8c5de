package multiraft

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
	"petiole/storage/vfs"
)

// A run is a sequence of one group's committed entries. It has the same form in a file of the archive
// and on a connection. Numbers are varints.
//
//	version, group, index and term of the entry before the first
//	for each entry: its term, the length of its commands, the commands
//	CRC-32C of all that, in four bytes
const runVersion = 1

func encodeRun(id ID, run *store) []byte {
	b := make([]byte, 0, run.weight(0, run.last()))
	b = appendUints(b, runVersion, uint64(id), run.before.index, run.before.term)
	for _, s := range run.slots {
		var data []byte
		if hasCommands(s.entry) {
			data = s.entry.Data
		}
		b = appendBytes(appendUints(b, s.entry.GetTerm()), data)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeRun verifies a run. Its entries alias b.
func decodeRun(id ID, b []byte) (run store, _ error) {
	end := len(b) - crc32.Size
	if end < 0 || crc32.Checksum(b[:end], castagnoli) != binary.LittleEndian.Uint32(b[end:]) {
		return run, errors.New("the entries fail their checksum")
	}
	d := varint.NewReader(b[:end])
	if d.Uint() != runVersion || ID(d.Uint()) != id {
		return run, errMalformed
	}
	for run.before = (entryID{d.Uint(), d.Uint()}); d.Len() > 0; {
		run.put(slot{entry: newEntry(entryID{run.last() + 1, d.Uint()}, pb.EntryNormal, d.Bytes())})
	}
	return run, readErr(&d)
}

// archive keeps runs in files, for members that lack them. A file never changes, and its name describes
// it, so a start reads none. Losing a file only costs a snapshot. Callers of add and remove hold
// Host.trimming.
type archive struct {
	fs   vfs.FS
	dir  string
	size atomic.Int64 // of all files

	mu    sync.Mutex
	files map[owner][]runFile // in the order of their entries
}

// owner is the replica that has archived a run.
type owner struct {
	group   ID
	replica ReplicaID
}

// runFile describes the file with the entries before < index <= last.
type runFile struct {
	owner
	before, last uint64
	size         int64
}

const runName = "%d-%d-%d-%d-%d.run"

func (a *archive) path(f runFile) string {
	return filepath.Join(a.dir, fmt.Sprintf(runName, f.group, f.replica, f.before, f.last, f.size))
}

// load lists the files, and removes those that a crash left unfinished.
func (a *archive) load() error {
	a.files = map[owner][]runFile{}
	names, err := a.fs.List(a.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		var f runFile
		path := filepath.Join(a.dir, name)
		_, _ = fmt.Sscanf(name, runName, &f.group, &f.replica, &f.before, &f.last, &f.size) // the comparison below finds other names
		if path == a.path(f) && f.size > 0 && f.size <= MaxFrame {
			a.files[f.owner] = append(a.files[f.owner], f)
			a.size.Add(f.size)
		} else if filepath.Ext(name) == vfs.DraftSuffix {
			err = errors.Join(err, a.fs.Remove(path), a.fs.SyncDir(a.dir))
		}
	}
	for _, files := range a.files {
		slices.SortFunc(files, func(a, b runFile) int { return cmp.Compare(a.last, b.last) })
	}
	return err
}

// all returns each owner's files. The caller must not change the slices.
func (a *archive) all() map[owner][]runFile {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.files)
}

// after returns an owner's files that have entries above index. The caller must not change them.
func (a *archive) after(o owner, index uint64) []runFile {
	a.mu.Lock()
	defer a.mu.Unlock()
	byLast := func(f runFile, next uint64) int { return cmp.Compare(f.last, next) }
	i, _ := slices.BinarySearchFunc(a.files[o], index+1, byLast)
	return a.files[o][i:]
}

func (a *archive) set(o owner, files []runFile) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.files[o] = files
	if len(files) == 0 {
		delete(a.files, o)
	}
}

func sizeOf(files []runFile) (n int64) {
	for _, f := range files {
		n += f.size
	}
	return n
}

// add durably stores a run after the owner's other files. It lists the file even after an error, because
// the file may then exist, and the caller must remove it.
func (a *archive) add(o owner, run *store) error {
	if err := a.fs.MkdirAll(a.dir); err != nil {
		return err
	}
	b := encodeRun(o.group, run)
	f := runFile{o, run.before.index, run.last(), int64(len(b))}
	err := vfs.Replace(a.fs, a.path(f), vfs.Content(b))
	a.set(o, append(a.after(o, 0), f))
	a.size.Add(f.size)
	return err
}

// read returns a file's verified run.
func (a *archive) read(f runFile) ([]byte, error) {
	file, err := a.fs.Open(a.path(f), false)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b := make([]byte, f.size)
	if _, err = file.ReadAt(b, 0); err == nil {
		_, err = decodeRun(f.group, b)
	}
	return b, err
}

// remove durably removes an owner's first n files.
func (a *archive) remove(o owner, n int) error {
	files := a.after(o, 0)
	for _, f := range files[:n] {
		if err := a.fs.Remove(a.path(f)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := a.fs.SyncDir(a.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	a.set(o, files[n:])
	a.size.Add(-sizeOf(files[:n]))
	return nil
}
