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
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"petiole/storage/vfs"
	"petiole/sync/auth"
)

// A backup holds all files of a store directory, followed by a manifest of their lengths and
// hashes. It has one of two forms:
//
//	file       tar, compressed by zstd:  backup.json  store/meta.db  store/wal/…  …  manifest.json
//	directory  DIR/                      backup.json  store/meta.db  store/wal/…  …  manifest.json
//
// backup.json holds the format version and a checksum of it. So a program detects an unknown
// version at once, and does not mistake damage for one. A backup without manifest.json is
// incomplete.
const (
	backupFormat = 1
	headName     = "backup.json"
	manifestName = "manifest.json"
	storePrefix  = "store/"
	// maxWindow bounds the zstd window that a backup may require. Backup uses 8 MiB.
	maxWindow = 64 << 20
)

// Errors of backup and restore. They are wrapped with the operation and its paths.
var (
	// ErrExists says that the destination already exists or is not empty.
	ErrExists = errors.New("there is something already")
	// ErrNotBackup says that a file or directory is no backup that this
	// program version can read.
	ErrNotBackup = errors.New("not a backup made by `storage backup`")
	// ErrNoBackup says that the backup's path does not exist.
	ErrNoBackup = errors.New("there is no backup")
	// ErrOtherProgram says that the backup is from a hub and the target is an edge, or the reverse.
	ErrOtherProgram = errors.New("the backup is of another program's store")
	// ErrBadBackup says that a backup is not what was written: damaged, cut
	// short, or changed.
	ErrBadBackup = errors.New("the backup is damaged")
	// ErrDamaged says that the store to back up, or the store contained in a backup, is damaged.
	ErrDamaged = errors.New("the store is damaged")
)

type backupHead struct {
	Petiole string `json:"petiole"` // always "store backup", which identifies the file
	Format  int    `json:"format"`
	CRC32C  string `json:"crc32c"` // checksum from the sum method; every backup format has these three fields
}

const headText = "store backup"

// sum returns the checksum of the other fields.
func (h *backupHead) sum() string {
	text := fmt.Sprintf("%s %d", h.Petiole, h.Format)
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

// Manifest says what a backup holds.
type Manifest struct {
	Format   int       `json:"format"`
	Created  time.Time `json:"created"`
	Program  string    `json:"program"`   // version of the program that made the backup
	Owner    string    `json:"owner"`     // program whose store it is: "edge" or "hub"
	StoreDir string    `json:"store_dir"` // directory of the store at the time of the backup
	Damaged  bool      `json:"damaged"`   // the store was damaged, and was copied anyway
	// Running is set if the program was running. The store was then not verified before it was copied.
	Running bool `json:"running,omitempty"`
	// Behind names the replicated streams that may lack acknowledged messages, because the running
	// node could not catch up with their leaders. "(metadata)" stands for the cluster's metadata.
	Behind []string     `json:"behind,omitempty"`
	Files  []BackupFile `json:"files"`
}

// BackupFile is one file of a store.
type BackupFile struct {
	Name   string `json:"name"` // path within the store directory, with slashes
	Size   int64  `json:"size"`
	Mode   uint32 `json:"mode"` // permission bits
	SHA256 string `json:"sha256"`
}

// Bytes returns the total size of the files.
func (m *Manifest) Bytes() (n int64) {
	for _, f := range m.Files {
		n += f.Size
	}
	return n
}

// BackupOptions tune Backup.
type BackupOptions struct {
	// Directory makes the backup a directory instead of one file.
	Directory bool
	// Output, if set, gets the file, and the destination's name serves only for messages.
	Output io.Writer
	// OutputFile describes the file behind Output, if there is one.
	OutputFile fs.FileInfo
	// Damaged allows copying a damaged store as it is.
	Damaged bool
	// Program is the version of the program, for the manifest.
	Program string
	// Owner names the program that the store belongs to, "edge" or "hub". Backup uses this value
	// only if the store's files do not reveal the program.
	Owner string
}

// Backup copies the store to the path to, which must not exist. The backup appears there only when
// it is complete and durable. Backup first verifies the whole store, and refuses a damaged one with
// ErrDamaged unless o.Damaged is set.
//
// Spare log segments and quarantined files are left out. The device key is included, so the backup
// allows impersonating the edge.
func (s *Store) Backup(ctx context.Context, to string, o BackupOptions) (*Manifest, error) {
	fail := func(err error) (*Manifest, error) { return nil, fmt.Errorf("back up %s to %s: %w", s.dir, to, err) }
	if err := checkDestination(s.dir, to, o); err != nil {
		return fail(err)
	}
	r, err := s.Verify()
	if err != nil {
		return fail(err)
	}
	if len(r.Damage) > 0 && !o.Damaged {
		d, more := r.Damage[0], ""
		if n := len(r.Damage) - 1; n > 0 {
			more = fmt.Sprintf(" (and %d more: %s tells of all)", n, s.command("verify"))
		}
		return fail(fmt.Errorf("%w: %s: %s%s; %s", ErrDamaged, d.File, d.Problem, more, d.Remedy))
	}
	files, err := s.backupFiles()
	if err != nil {
		return fail(err)
	}
	m := &Manifest{
		Format: backupFormat, Created: time.Now().UTC().Truncate(time.Second), Program: o.Program,
		StoreDir: abs(s.dir), Damaged: len(r.Damage) > 0, Files: []BackupFile{},
	}
	if m.Owner = o.Owner; slices.Contains(files, deviceKey) {
		m.Owner = "edge" // the store has a device key file, which only an edge creates
	}
	if err := writeBackup(to, o, m, func(w backupWriter) error { return s.copyFiles(ctx, w, m, files) }); err != nil {
		return fail(err)
	}
	return m, nil
}

// checkDestination returns an error if a backup of the store in dir cannot go to the path to.
func checkDestination(dir, to string, o BackupOptions) error {
	if o.Output != nil {
		return checkOutside(dir, o.OutputFile)
	}
	if _, err := os.Lstat(to); err == nil {
		return fmt.Errorf("%w; choose another name, or move it away", ErrExists)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if parent := filepath.Dir(to); !isDir(parent) {
		return &noDirError{parent}
	}
	if rel, err := filepath.Rel(resolved(dir), resolved(filepath.Dir(to))); err == nil && filepath.IsLocal(rel) {
		return errors.New("it would be within the store itself")
	}
	return nil
}

// checkOutside returns an error if an open file lies in the store in dir. file may be nil.
func checkOutside(dir string, file fs.FileInfo) error {
	if file == nil || !file.Mode().IsRegular() {
		return nil
	}
	return filepath.Walk(resolved(dir), func(path string, fi fs.FileInfo, unreadable error) error {
		if unreadable == nil && os.SameFile(fi, file) { // a running program removes files meanwhile
			return fmt.Errorf("it would be within the store itself, as %s: redirect it to a file elsewhere", path)
		}
		return nil
	})
}

// writeBackup writes a backup with the files that the callback adds to the writer and to m.
func writeBackup(to string, o BackupOptions, m *Manifest, files func(backupWriter) error) (err error) {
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
		err = files(w)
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

// deviceKey is the name of the file with an edge's key.
const deviceKey = auth.DeviceFile

// noDirError says that the directory a backup is to go to does not exist;
// errors.Is(err, fs.ErrNotExist) holds.
type noDirError struct{ dir string }

func (e *noDirError) Error() string {
	return fmt.Sprintf("the directory %s does not exist; make it, or choose another place", e.dir)
}

func (e *noDirError) Unwrap() error { return fs.ErrNotExist }

// isDir reports whether dir may be a directory. An error other than "does not exist" counts as
// true.
func isDir(dir string) bool {
	_, err := os.Stat(dir)
	return !errors.Is(err, fs.ErrNotExist)
}

func (s *Store) copyFiles(ctx context.Context, w backupWriter, m *Manifest, files []string) error {
	for _, name := range files {
		if err := ctx.Err(); err != nil {
			return err
		}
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

// addEntry adds the store's file of that name to the backup, and returns its entry for the manifest.
func addEntry(w backupWriter, name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) (BackupFile, error) {
	h := sha256.New()
	err := w.add(storePrefix+name, size, mode, at, io.TeeReader(r, h))
	return BackupFile{Name: name, Size: size, Mode: uint32(mode), SHA256: hex.EncodeToString(h.Sum(nil))}, err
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

func addDocument(w backupWriter, name string, v any, at time.Time) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	b = append(b, '\n')
	return w.add(name, int64(len(b)), 0o600, at, bytes.NewReader(b))
}

// backupFiles returns the names of the files that a store is made of, sorted.
func (s *Store) backupFiles() ([]string, error) {
	var files []string
	err := s.walk(func(name string, fi fs.FileInfo) error {
		switch {
		case quarantine(name) && fi.IsDir():
			return fs.SkipDir
		case !fi.Mode().IsRegular():
			// Skip sockets: the program recreates them when it starts.
		case leftOut(name):
		default:
			files = append(files, name)
		}
		return nil
	})
	slices.Sort(files)
	return files, err
}

// quarantine reports whether the store's directory of that name holds quarantined files.
func quarantine(name string) bool { return name == "parked" || name == "streams/parked" }

// leftOut reports whether the store's file of that name is left out of backups.
func leftOut(name string) bool {
	base := path.Base(name)
	switch path.Ext(base) {
	case ".spare", ".new":
		return true
	}
	return base == "LOCK" || base == "ballast" || strings.Contains(base, ".damaged-") || slices.Contains([]string{".compact", ".repair", ".fresh", ".salvaged"}, path.Ext(base))
}

func random() string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

func abs(p string) string {
	if a, err := filepath.Abs(p); err == nil {
		p = a
	}
	return p
}

// resolved returns the absolute path of a directory, without symbolic links.
func resolved(dir string) string {
	if p, err := filepath.EvalSymlinks(abs(dir)); err == nil {
		return p
	}
	return abs(dir)
}

// backupWriter writes one form of backup. close makes the added files durable. abort leaves the
// backup visibly incomplete.
type backupWriter interface {
	add(name string, size int64, mode fs.FileMode, at time.Time, r io.Reader) error
	close() error
	abort()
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
	z, err := zstd.NewWriter(b, zstd.WithEncoderCRC(true))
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
