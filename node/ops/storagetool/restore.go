package storagetool

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/vfs"
)

var errNotRereadable = errors.New("a restore reads its backup twice, which a pipe or a device does not allow; save the backup as a file first")

// RestoreOptions tune Restore.
type RestoreOptions struct {
	// Program is the program that will use the store, "edge" or "hub". A backup of the other
	// program's store is refused with ErrOtherProgram. If Program is empty, both kinds are
	// accepted.
	Program  string
	Progress Progress
}

// Restored describes a backup that was restored. Manifest.Files is empty, because a forged list could
// take much memory.
type Restored struct {
	Manifest
	FileCount int
	FileBytes int64
	HasOrders bool // see [catalog.Stream.Orders]
}

// Restore unpacks the backup at from, in either form, into the directory dir, which must be empty
// or not exist. It unpacks beside dir, compares the files with the manifest and verifies the store.
// Only then does it move the store into place, so an error leaves dir unchanged.
//
// A restored edge may be older than the data at its hub. It detects that when it connects, and
// continues from the last point on which both agree (see sync/export).
func Restore(ctx context.Context, from, dir string, o RestoreOptions) (m *Restored, err error) {
	if dir, err = realPath(dir); err == nil {
		err = createStore(dir, func(tmp string) (err error) {
			m, err = restoreTo(ctx, from, tmp, o.Progress)
			if err == nil && m.Owner != "" && o.Program != "" && m.Owner != o.Program {
				err = fmt.Errorf("%w: it was made of the store of %s; restore it with `%s storage restore`", ErrOtherProgram, m.Owner, m.Owner)
			}
			if errors.Is(err, ErrBadBackup) {
				err = fmt.Errorf("%w; take another copy; nothing has been put in place", err)
			}
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("restore %s to %s: %w", from, dir, err)
	}
	return m, nil
}

func restoreTo(ctx context.Context, from, tmp string, progress Progress) (*Restored, error) {
	fi, err := os.Stat(from)
	if err != nil && from == "-" {
		return nil, errNotRereadable
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w %s; check its name", ErrNoBackup, from)
	}
	if err != nil {
		return nil, err
	}
	if !fi.IsDir() && !fi.Mode().IsRegular() {
		return nil, errNotRereadable
	}
	// Read the manifest first, although it is at the end of the backup, and write only the files
	// that it lists. Otherwise a small compressed archive could unpack to any size and fill the
	// disk.
	free, unknown := vfs.OS.Free(tmp)
	var need int64
	if _, err := readBackup(ctx, from, fi.IsDir(), progress.meter(ctx, "checking the backup", fi.Size()), func(_ string, size int64, _ io.Reader) (string, error) {
		need += min(size, math.MaxInt64-need)
		if unknown == nil && need > free { // refuse before the file is read
			return "", &roomError{tmp, need, free}
		}
		return "", nil
	}); err != nil {
		return nil, err
	}
	w := &dirWriter{root: tmp, inherit: true}
	unpacking := progress.meter(ctx, "unpacking", need)
	m, err := readBackup(ctx, from, fi.IsDir(), unmetered, func(name string, size int64, data io.Reader) (string, error) {
		h := sha256.New()
		// Ignore the permissions recorded in the backup. As in a new store, only the files' owner
		// may read them.
		err := w.add(name, size, 0o600, time.Time{}, io.TeeReader(unpacking(data), h))
		return hex.EncodeToString(h.Sum(nil)), err
	})
	if err == nil {
		err = markRestored(w)
	}
	if err == nil {
		err = w.close()
	}
	if err != nil {
		return nil, err
	}
	s, err := Open(tmp)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadBackup, err)
	}
	s.Progress = progress
	streams, _ := s.streams() // Verify reports the error
	m.HasOrders = slices.ContainsFunc(streams, func(st catalog.Stream) bool { return st.Orders })
	report, err := s.Verify()
	if errors.Is(err, storage.ErrFormat) {
		err = fmt.Errorf("%w; install version %.40q, which made the backup", err, m.Program)
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return nil, err
	}
	// The hashes were right, so the damage was in the running store. Its program repairs what it can.
	m.Damaged = m.Damaged || m.Running && len(report.Damage) > 0
	if len(report.Damage) > 0 && !m.Damaged {
		return nil, fmt.Errorf("%w: the store in it is damaged: %s", ErrBadBackup, report.Damage[0].Problem)
	}
	if err := markMeta(tmp, m.Created); err != nil && !m.Damaged {
		return nil, err
	}
	return m, nil
}

// roomError says that the disk has no room for the backup's files. It matches syscall.ENOSPC.
type roomError struct {
	dir        string
	need, free int64
}

func (e *roomError) Error() string {
	return fmt.Sprintf("it needs at least %d bytes, the file system of %s has %d: make room", e.need, e.dir, e.free)
}

func (e *roomError) Unwrap() error { return syscall.ENOSPC }

// readBackup calls put for each file in a backup, and compares the files' names and lengths with
// the backup's manifest. If put returns a SHA-256, readBackup compares that too. archive meters the
// compressed file.
func readBackup(ctx context.Context, from string, isDir bool, archive meter, put func(name string, size int64, data io.Reader) (sum string, err error)) (*Restored, error) {
	var r backupReader
	var err error
	if isDir {
		r, err = newDirReader(from)
	} else {
		r, err = newTarReader(from, archive)
	}
	if err != nil {
		return nil, err
	}
	m, err := unpack(ctx, r, put)
	err = errors.Join(cmp.Or(ctx.Err(), err), r.close()) // an interrupted read is no damage
	if errors.Is(err, ErrNotBackup) {
		return nil, fmt.Errorf("%s is %w", from, err)
	}
	return m, err
}

// unpack is readBackup for a backup that is already open.
func unpack(ctx context.Context, r backupReader, put func(name string, size int64, data io.Reader) (string, error)) (*Restored, error) {
	found := &fileSet{digests: map[[16]byte]uint64{}}
	var m *Restored
	var budget fileBudget
	for first := true; ; first = false {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		name, size, data, err := r.next()
		if first {
			if err := isHead(name, size, data, err); err != nil {
				// Damage can make a backup look like another kind of file. Read it to the end, so
				// that damage is reported in preference to "not a backup".
				if bad := r.rest(); damaged(bad) {
					if early(bad) {
						return nil, fmt.Errorf("%w: %w", ErrBadBackup, errEarly)
					}
					return nil, fmt.Errorf("%w: its beginning cannot be read: %w", ErrBadBackup, bad)
				}
				var version *versionError
				switch {
				case errors.Is(err, ErrBadBackup):
					return nil, err
				case errors.As(err, &version):
					return nil, fmt.Errorf("%w that this program knows: %w", ErrNotBackup, err)
				}
				return nil, ErrNotBackup
			}
			continue
		}
		switch {
		case errors.Is(err, io.EOF) && m == nil:
			return nil, fmt.Errorf("%w: it ends before its manifest", ErrBadBackup)
		case early(err):
			return nil, fmt.Errorf("%w: %w", ErrBadBackup, errEarly)
		case errors.Is(err, io.EOF):
			return m, nil
		case err != nil:
			return nil, fmt.Errorf("%w: %w", ErrBadBackup, err)
		case m != nil:
			return nil, fmt.Errorf("%w: it has data after its manifest", ErrBadBackup)
		case name == manifestName:
			if size > maxManifest {
				return nil, fmt.Errorf("%w: its manifest is too large", ErrBadBackup)
			}
			if m, err = readManifest(data, found); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrBadBackup, err)
			}
		default:
			rel, ok := strings.CutPrefix(name, storePrefix)
			if err := budget.add(rel); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrBadBackup, err)
			}
			if !ok || !filepath.IsLocal(filepath.FromSlash(rel)) || rel != path.Clean(rel) || leftOut(rel) {
				return nil, fmt.Errorf("%w: it holds a file %q", ErrBadBackup, name)
			}
			if found.has(rel) {
				return nil, fmt.Errorf("%w: it holds %q twice", ErrBadBackup, name)
			}
			in := &noting{r: data}
			sum, err := put(rel, size, in)
			if early(in.err) {
				return nil, fmt.Errorf("%w: %w", ErrBadBackup, errEarly)
			} else if in.err != nil {
				return nil, fmt.Errorf("%w: %s: %w", ErrBadBackup, rel, in.err)
			} else if err != nil {
				return nil, fmt.Errorf("unpack %s: %w", rel, err)
			}
			found.add(BackupFile{Name: rel, Size: size, SHA256: sum})
		}
	}
}

// isHead returns an error unless the backup's first entry is a valid backup.json. The parameter err
// is the error from reading that entry.
func isHead(name string, size int64, data io.Reader, err error) error {
	if err != nil || name != headName || size > maxHead {
		return fmt.Errorf("it does not begin with %s: %w", headName, errOr(err))
	}
	var h backupHead
	if err := json.NewDecoder(data).Decode(&h); err != nil || h.Petiole != headText {
		return fmt.Errorf("%s makes no sense: %w", headName, errOr(err))
	}
	if h.CRC32C != h.sum() {
		return fmt.Errorf("%w: %s fails its checksum", ErrBadBackup, headName)
	}
	if h.Format != backupFormat {
		return &versionError{h.Format}
	}
	return nil
}

// versionError says that a backup is of a format that this program version does
// not know.
type versionError struct{ format int }

func (e *versionError) Error() string {
	return fmt.Sprintf("it is of format %d, this program version knows format %d", e.format, backupFormat)
}

var errEarly = errors.New("the file ends early")

// early reports whether err says that a compressed file is truncated.
func early(err error) bool { return errors.Is(err, io.ErrUnexpectedEOF) }

// noting wraps a reader and records its error. After a failed io.Copy, that shows whether the read
// or the write failed.
type noting struct {
	r   io.Reader
	err error
}

func (n *noting) Read(b []byte) (int, error) {
	k, err := n.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		n.err = err
	}
	return k, err
}

func errOr(err error) error {
	if err == nil {
		return errors.New("it is something else")
	}
	return err
}

// backupReader reads one form of backup. next returns io.EOF at the end. data yields size bytes or
// an error. rest reads on without parsing, and returns any damage that it
// detects. next must not be called after rest.
type backupReader interface {
	next() (name string, size int64, data io.Reader, err error)
	rest() error
	close() error
}

type tarReader struct {
	f  *os.File
	z  *zstd.Decoder
	tr *tar.Reader
}

func newTarReader(name string, m meter) (*tarReader, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	z, err := zstd.NewReader(bufio.NewReaderSize(m(f), 1<<20), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &tarReader{f, z, tar.NewReader(z)}, nil
}

func (r *tarReader) next() (string, int64, io.Reader, error) {
	h, err := r.tr.Next()
	if errors.Is(err, io.EOF) {
		// Read the compressed stream to its end, which makes zstd verify the stream's checksum.
		if n, zerr := io.Copy(io.Discard, io.LimitReader(r.z, 1<<20+1)); zerr != nil || n > 1<<20 {
			err = errors.Join(errors.New("behind its end"), zerr)
		}
	}
	if err != nil {
		return "", 0, nil, err
	}
	if h.Typeflag != tar.TypeReg {
		return "", 0, nil, fmt.Errorf("%.200q is not a file", h.Name)
	}
	return h.Name, h.Size, r.tr, nil
}

func (r *tarReader) rest() error {
	const enough = 256 << 20
	_, err := io.Copy(io.Discard, io.LimitReader(r.z, enough)) // zstd verifies the stream's checksum only at the end
	return err
}

func (r *tarReader) close() error {
	r.z.Close()
	return r.f.Close()
}

// dirReader reads a backup directory in the same order as a backup file.
type dirReader struct {
	root  string
	names []string
	cur   *os.File
}

// damaged reports whether err, from decompressing a file, means a damaged zstd stream rather than a
// file that is not zstd at all.
func damaged(err error) bool { return err != nil && !errors.Is(err, zstd.ErrMagicMismatch) }

func newDirReader(root string) (*dirReader, error) {
	r := &dirReader{root: root, names: []string{headName}}
	err := filepath.WalkDir(filepath.Join(root, "store"), func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(root, p)
		r.names = append(r.names, filepath.ToSlash(rel))
		return err
	})
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s is %w", root, ErrNotBackup)
		}
		return nil, fmt.Errorf("read %s: %w", root, err)
	}
	if _, err := os.Lstat(filepath.Join(root, manifestName)); err == nil {
		r.names = append(r.names, manifestName)
	}
	return r, nil
}

func (r *dirReader) next() (string, int64, io.Reader, error) {
	if err := r.close(); err != nil {
		return "", 0, nil, err
	}
	if len(r.names) == 0 {
		return "", 0, nil, io.EOF
	}
	name := r.names[0]
	r.names = r.names[1:]
	p := filepath.Join(r.root, filepath.FromSlash(name))
	fi, err := os.Lstat(p)
	if err != nil {
		return "", 0, nil, err
	}
	if !fi.Mode().IsRegular() {
		return "", 0, nil, fmt.Errorf("%q is not a file", name)
	}
	if r.cur, err = os.Open(p); err != nil {
		return "", 0, nil, err
	}
	return name, fi.Size(), io.LimitReader(r.cur, fi.Size()), nil
}

func (r *dirReader) rest() error { return nil }

func (r *dirReader) close() error {
	f := r.cur
	r.cur = nil
	if f == nil {
		return nil
	}
	return f.Close()
}
