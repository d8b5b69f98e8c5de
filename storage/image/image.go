// Package image reads the store directory of the running process as it was at one instant. The
// image is a state that a power cut could have left, so a start recovers it in the usual way.
//
// Taking an image copies almost nothing, and the process never waits for the image's reader:
//
//	log segments  stay open, and are removed instead of reused when the log is trimmed
//	databases     are read in place; a commit first saves the pages that it may overwrite
//	other files   are copied at once; large ones only grow or are replaced, and stay open
//
// The image is given up if it holds too much disk space. It needs open files to survive their
// removal, so it does not work on Windows.
package image

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/storage/vfs"
	"petiole/storage/wal"
)

const (
	// smallFile is the size up to which a file is copied when the image is taken.
	smallFile = 1 << 20
	// maxUnlinked limits the removed databases that the image keeps open.
	maxUnlinked = 256
	// maxTries limits the attempts to find the small files and the logs at the same instant.
	maxTries = 20
	// checkEvery is the time between two checks of the free disk space.
	checkEvery = 250 * time.Millisecond
)

// ErrGivenUp means that the image would have held too much disk space, or too many files.
var ErrGivenUp = errors.New("the store changed too much while the backup was read")

var errClosed = errors.New("the image is closed")

// Options configures Take.
type Options struct {
	// Dir is the store directory, spelled as the code that writes its files spells it.
	Dir string
	// Logs are the open logs by their directories. All names are relative to Dir, with slashes.
	Logs map[string]*wal.Log
	// Streams is the directory whose files change only between vfs.BeginChange and vfs.EndChange,
	// or grow.
	Streams string
	// Database reports whether a file is a bbolt database. A directory has at most one.
	Database func(name string) bool
	// Skip reports whether a file or directory is left out.
	Skip func(name string, dir bool) bool
	// Free returns the free bytes on a directory's file system (default: vfs.OS.Free).
	Free func(dir string) (int64, error)
}

// File is one file of an image.
type File struct {
	Name string // relative to the store directory, with slashes
	Size int64
	Mode fs.FileMode

	path    string
	content content
	held    atomic.Bool // set while an open descriptor would keep the file's space after its removal
	info    fs.FileInfo
}

// content reads a file of the image. Reads go in ascending order, and stay below the file's size.
type content interface {
	io.ReaderAt
	io.Closer
}

// Image is a store directory at one instant.
type Image struct {
	Files []*File // the logs come first, so that their space is released early

	o         Options
	databases map[string]*database // by directory
	saved     *scratch
	unlinked  atomic.Int32
	failure   atomic.Pointer[error]
	ended     chan struct{} // closed when failure is set
	guard     sync.WaitGroup
}

// Take returns an image of the store. Checkpoints wait meanwhile, but the logs go on. The caller
// must close the image.
func Take(o Options) (*Image, error) {
	if runtime.GOOS == "windows" {
		return nil, errors.New("that is not possible on Windows while the program runs: stop it first")
	}
	if o.Free == nil {
		o.Free = vfs.OS.Free
	}
	if err := awaitLogs(o.Logs); err != nil {
		return nil, err
	}
	m := &Image{o: o, databases: map[string]*database{}, saved: &scratch{dir: o.Dir, free: o.Free}, ended: make(chan struct{})}
	unwatch, err := vfs.Watch(o.Dir, m, m.take)
	if err != nil {
		m.release()
		return nil, err
	}
	m.guard.Go(func() { m.guardSpace(unwatch) })
	return m, nil
}

// awaitLogs waits for the logs' running writes. So a stalled disk fails an image before that delays any
// commit.
func awaitLogs(logs map[string]*wal.Log) error {
	for _, l := range logs {
		segments, err := l.Image()
		if err != nil {
			return err
		}
		for _, s := range segments {
			_ = s.Close() // the file was only read
		}
	}
	return nil
}

// take runs while no database changes. The logs and the small files beside them go on changing, and
// depend on each other. So take repeats its work until those files were the same before and after
// it took the logs' images.
func (m *Image) take() error {
	streams, err := m.list(m.o.Streams)
	if err != nil {
		return err
	}
	if err := m.add(streams); err != nil {
		return err
	}
	settled := len(m.Files)
	for range maxTries {
		before, err := m.list("")
		if err != nil {
			return err
		}
		if err := m.add(before); err != nil {
			return err
		}
		logsAt := len(m.Files)
		if err := m.addLogs(); err != nil {
			return err
		}
		after, err := m.list("")
		if err != nil {
			return err
		}
		if slices.EqualFunc(before, after, unchanged) {
			m.Files = slices.Concat(m.Files[logsAt:], m.Files[settled:logsAt], m.Files[:settled])
			return nil
		}
		for _, f := range m.Files[settled:] {
			f.close()
		}
		m.Files = m.Files[:settled]
	}
	return errors.New("the store's small files keep changing: try again")
}

// unchanged reports whether two listings found the same file. A file at the top that is written in
// place may be older than the logs: it is the record of the hubs' acknowledgements, or not the
// store's own.
func unchanged(a, b *File) bool {
	return a.Name == b.Name && os.SameFile(a.info, b.info) && (path.Dir(a.Name) == "." || a.info.ModTime().Equal(b.info.ModTime()))
}

// list returns the files below dir, without the logs and without Options.Streams. It follows
// symbolic links, as the program does.
func (m *Image) list(dir string) (files []*File, err error) {
	entries, err := os.ReadDir(filepath.Join(m.o.Dir, filepath.FromSlash(dir)))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if e.Name() == vfs.LostFound || name == m.o.Streams || m.o.Logs[name] != nil {
			continue
		}
		p := filepath.Join(m.o.Dir, filepath.FromSlash(name))
		switch fi, err := os.Stat(p); {
		case errors.Is(err, fs.ErrNotExist) && e.Type()&fs.ModeSymlink == 0:
		case err != nil:
			return nil, err
		case m.o.Skip(name, fi.IsDir()):
		case fi.IsDir():
			below, err := m.list(name)
			if err != nil {
				return nil, err
			}
			files = append(files, below...)
		case fi.Mode().IsRegular():
			files = append(files, &File{Name: name, Size: fi.Size(), Mode: fi.Mode().Perm(), path: p, info: fi})
		}
	}
	return files, nil
}

// add adds listed files to the image. It leaves out those that have been removed since.
func (m *Image) add(files []*File) error {
	for _, f := range files {
		var err error
		switch {
		case m.o.Database(f.Name):
			d := &database{image: m, of: f}
			f.content, m.databases[filepath.Dir(f.path)] = d, d
		case f.Size > smallFile:
			f.content, err = os.Open(f.path)
			f.held.Store(true)
		default:
			err = m.copySmall(f)
		}
		if err == nil {
			m.Files = append(m.Files, f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (m *Image) copySmall(f *File) error {
	b, err := os.ReadFile(f.path)
	if err != nil {
		return err
	}
	at, err := m.saved.put(b)
	f.Size = int64(len(b))
	f.content = copied{io.NewSectionReader(m.saved, at, f.Size)}
	return err
}

// copied is the content of a file in the image's scratch space.
type copied struct{ io.ReaderAt }

func (copied) Close() error { return nil }

func (m *Image) addLogs() error {
	for dir, l := range m.o.Logs {
		segments, err := l.Image()
		if err != nil {
			return err
		}
		for _, s := range segments {
			f := &File{Name: path.Join(dir, filepath.Base(s.Path)), Size: s.Size, Mode: 0o600, path: s.Path, content: s}
			f.held.Store(true)
			m.Files = append(m.Files, f)
		}
	}
	return nil
}

// Before implements vfs.Watcher. A failure ends the image, and never the change.
func (m *Image) Before(c vfs.Change, name string) {
	d := m.databases[filepath.Dir(name)]
	if d == nil || m.Err() != nil {
		return
	}
	var err error
	switch {
	case c == vfs.Commit:
		err = d.beforeCommit()
	case c == vfs.Unlink && filepath.Clean(name) == d.of.path:
		err = d.beforeUnlink()
	}
	if err != nil {
		m.end(err)
	}
}

// Copy writes one of the image's files to w, and releases what the image holds for that file.
func (m *Image) Copy(w io.Writer, f *File) error {
	defer f.close()
	// The buffer is a multiple of every page size, so that a database is read in whole pages.
	buf := make([]byte, min(f.Size, 1<<20))
	for at := int64(0); at < f.Size; {
		b := buf[:min(int64(len(buf)), f.Size-at)]
		n, err := f.content.ReadAt(b, at)
		// Check after the read: once the image has ended, its files change without notice.
		if err := m.Err(); err != nil {
			return err
		}
		if n < len(b) {
			return fmt.Errorf("read %s: %w", f.path, err)
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
		at += int64(n)
	}
	return nil
}

func (f *File) close() {
	_ = f.content.Close() // the file was only read
	f.held.Store(false)
}

// Err returns why the image has ended, or nil.
func (m *Image) Err() error {
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}

func (m *Image) end(err error) {
	if m.failure.CompareAndSwap(nil, &err) {
		close(m.ended)
	}
}

// guardSpace ends the image if the disk needs the space that the image holds. It releases
// everything as soon as the image has ended, even if the reader is stuck.
func (m *Image) guardSpace(unwatch func()) {
	defer m.release()
	defer unwatch()
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()
	for {
		select {
		case <-m.ended:
			return
		case <-tick.C:
		}
		if free, err := m.o.Free(m.o.Dir); err == nil && free < keepFree && m.holdsSpace() {
			m.end(errLittleSpace)
		}
	}
}

// holdsSpace reports whether closing the image would free disk space.
func (m *Image) holdsSpace() bool {
	return m.saved.onDisk() || m.unlinked.Load() > 0 || slices.ContainsFunc(m.Files, func(f *File) bool {
		if !f.held.Load() {
			return false
		}
		_, err := os.Stat(f.path)
		return err != nil
	})
}

func (m *Image) release() {
	for _, f := range m.Files {
		f.close()
	}
	m.saved.close()
}

// Close releases the image.
func (m *Image) Close() {
	m.end(errClosed)
	m.guard.Wait()
}
