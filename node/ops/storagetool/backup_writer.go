package storagetool

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/klauspost/compress/zstd"

	"petiole/storage/vfs"
)

// writeBackup writes a backup with the files that the callback adds to the writer and to m. size is
// their total, or 0 if that is unknown.
func writeBackup(ctx context.Context, to string, o BackupOptions, m *Manifest, size int64, files func(backupWriter) error) (err error) {
	tmp := to + partialMark + random()
	var w backupWriter
	switch {
	case o.Output != nil:
		w, err = newTarStream(o.Output)
	case o.Directory:
		w, err = newDirWriter(tmp)
	default:
		w, err = newTarWriter(tmp)
	}
	if err != nil {
		return err
	}
	head := backupHead{Petiole: headText, Format: backupFormat}
	head.CRC32C = head.sum()
	if err = addDocument(w, headName, head, m.Created); err == nil {
		err = files(meteredWriter{w, o.Progress.meter(ctx, "copying", size)})
	}
	if err == nil {
		err = m.checkLimits()
	}
	if err == nil {
		err = addDocument(w, manifestName, m, m.Created)
	}
	if err == nil {
		err = w.close()
	} else {
		w.abort()
	}
	if o.Output != nil {
		return err
	}
	if err == nil {
		err = os.Rename(tmp, to)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	return vfs.OS.SyncDir(filepath.Dir(to))
}

// addEntry adds the store's file of that name to the backup, and returns its entry for the manifest.
func addEntry(w backupWriter, name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) (BackupFile, error) {
	h := sha256.New()
	err := w.add(storePrefix+name, size, mode, at, io.TeeReader(r, h))
	return BackupFile{Name: name, Size: size, Mode: uint32(mode), SHA256: hex.EncodeToString(h.Sum(nil))}, err
}

func addDocument(w backupWriter, name string, v any, at time.Time) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	b = append(b, '\n')
	return w.add(name, int64(len(b)), 0o600, at, bytes.NewReader(b))
}

func random() string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// backupWriter writes one form of backup. close makes the added files durable. abort leaves the
// backup visibly incomplete.
type backupWriter interface {
	add(name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) error
	close() error
	abort()
}

type meteredWriter struct {
	backupWriter
	meter meter
}

func (w meteredWriter) add(name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) error {
	return w.backupWriter.add(name, size, mode, at, w.meter(r))
}

type tarWriter struct {
	f  *os.File // nil if the backup goes to BackupOptions.Output
	b  *bufio.Writer
	z  *zstd.Encoder
	tw *tar.Writer
}

func newTarWriter(name string) (*tarWriter, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	w, err := newTarStream(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	w.f = f
	return w, nil
}

func newTarStream(out io.Writer) (*tarWriter, error) {
	b := bufio.NewWriterSize(out, 1<<20)
	z, err := zstd.NewWriter(b, zstd.WithEncoderCRC(true), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return nil, err
	}
	return &tarWriter{b: b, z: z, tw: tar.NewWriter(z)}, nil
}

func (w *tarWriter) add(name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) error {
	err := w.tw.WriteHeader(&tar.Header{
		Name: name, Size: size, Mode: int64(mode), ModTime: at, Typeflag: tar.TypeReg, Format: tar.FormatPAX,
	})
	if err != nil {
		return err
	}
	_, err = io.Copy(w.tw, r)
	return err
}

func (w *tarWriter) close() error {
	err := cmp.Or(w.tw.Close(), w.z.Close(), w.b.Flush())
	if w.f == nil {
		return err
	}
	return errors.Join(err, w.f.Sync(), w.f.Close())
}

func (w *tarWriter) abort() {
	w.z.Reset(io.Discard) // waits for the encoder's goroutines, and does not end the frame
	if w.f != nil {
		_ = w.f.Close() // the file is removed
	}
}

type dirWriter struct {
	root    string
	dir     string // the directory of the last file, which is not synced yet; or ""
	inherit bool   // new files get the directory's owner
}

func newDirWriter(root string) (*dirWriter, error) {
	if err := os.Mkdir(root, 0o700); err != nil {
		return nil, err
	}
	return &dirWriter{root: root}, nil
}

func (w *dirWriter) add(name string, size int64, mode fs.FileMode, _ time.Time, r io.Reader) error {
	p := filepath.Join(w.root, filepath.FromSlash(name))
	if err := w.enter(filepath.Dir(p)); err != nil {
		return err
	}
	f, err := os.OpenFile(p, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	if w.inherit {
		if err := vfs.Inherit(f); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	n, err := io.Copy(f, r)
	if err == nil && n != size {
		err = io.ErrUnexpectedEOF
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// enter creates the directory for the next file, and syncs that of the last one.
func (w *dirWriter) enter(dir string) error {
	if dir == w.dir {
		return nil
	}
	if err := w.close(); err != nil {
		return err
	}
	w.dir = dir
	return vfs.OS.MkdirAll(dir)
}

func (w *dirWriter) abort() {}

func (w *dirWriter) close() error {
	if w.dir == "" {
		return nil
	}
	return vfs.OS.SyncDir(w.dir)
}
