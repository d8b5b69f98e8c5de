package storagetool

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"petiole/node/ops/launcher"
	"petiole/storage/vfs"
)

// backupFiles returns the names of the files that a store is made of, sorted, and their total size.
func (s *Store) backupFiles() (files []string, size int64, err error) {
	err = s.walk(func(name string, fi fs.FileInfo) error {
		switch {
		case dirLeftOut(name) && fi.IsDir():
			return fs.SkipDir
		case !fi.Mode().IsRegular():
			// Skip sockets: the program recreates them when it starts.
		case leftOut(name):
		default:
			files, size = append(files, name), size+fi.Size()
		}
		return nil
	})
	slices.Sort(files)
	return files, size, err
}

// dirLeftOut reports whether the store's directory of that name is left out of backups: it holds
// quarantined files, programs, warnings, or entries for other nodes. Those keep changing, which
// would fail the image of a running store.
func dirLeftOut(name string) bool {
	return name == "parked" || name == "streams/parked" || name == launcher.Dir || name == "log-outbox" || name == "edge-logs" || name == archiveDir
}

// leftOut reports whether the store's file of that name is left out of backups.
func leftOut(name string) bool {
	if strings.HasPrefix(name, launcher.Dir+"/") { // so a forged backup cannot bring a program
		return true
	}
	base := path.Base(name)
	switch path.Ext(base) {
	case ".spare", ".new":
		return true
	}
	return base == "LOCK" || base == "ballast" || strings.Contains(base, ".damaged-") || slices.Contains([]string{".compact", ".repair", ".fresh", ".salvaged"}, path.Ext(base))
}

func (s *Store) copyFiles(w backupWriter, m *Manifest, files []string) error {
	for _, name := range files {
		f, err := os.Open(filepath.Join(s.dir, filepath.FromSlash(name)))
		if err != nil {
			return err
		}
		entry, err := addFile(w, name, f, m.Damaged)
		if err = errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("copy %s: %w", name, err)
		}
		m.Files = append(m.Files, entry)
	}
	return nil
}

// addFile adds a file to the backup. If damaged is set, it tolerates read errors.
func addFile(w backupWriter, name string, f *os.File, damaged bool) (BackupFile, error) {
	fi, err := f.Stat()
	if err != nil {
		return BackupFile{}, err
	}
	// The store is locked, so the file cannot grow beyond the size that was just read.
	var r io.Reader = io.LimitReader(f, fi.Size())
	if damaged {
		r = &patchedReader{r: f, size: fi.Size()}
	}
	return addEntry(w, name, fi.Size(), fi.Mode().Perm(), fi.ModTime(), r)
}

// patchedReader reads a file, and returns zeros for unreadable blocks.
type patchedReader struct {
	r         io.ReaderAt
	size, off int64
}

func (p *patchedReader) Read(b []byte) (int, error) {
	b = b[:min(int64(len(b)), p.size-p.off)]
	if p.off == p.size {
		return 0, io.EOF
	}
	n, err := p.r.ReadAt(b, p.off)
	if n == 0 && vfs.IsMediaError(err) {
		// A bad sector makes a whole block of this many bytes unreadable.
		const block = 4096
		b = b[:min(int64(len(b)), block-p.off%block)]
		clear(b)
		n = len(b)
	}
	p.off += int64(n)
	if n > 0 {
		err = nil // return the bytes read so far; if the error persists, the next Read meets it again
	}
	return n, err
}
