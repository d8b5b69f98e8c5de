package resolver

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/storage/vfs"
)

// File names in a Dir follow nats-server: ACCOUNT.jwt, and ACCOUNT.jwt.deleted for a deleted
// account. ACCOUNT.jwt.new is a temporary file, and the empty ACCOUNT.jwt.erased is that of [NoteDeleted].
const (
	suffix        = ".jwt"
	suffixDeleted = ".deleted"
	suffixErased  = ".erased"
)

var (
	// ErrFull means that the directory has reached its limit of JWTs.
	ErrFull = errors.New("the resolver has reached its limit of JWTs")
	// ErrNoDelete says that accounts may not be deleted.
	ErrNoDelete = errors.New("accounts may not be deleted; set allow_delete in the resolver's configuration to permit it")
)

// Deletion says what happens to the file of a deleted account.
type Deletion int

// Ways to delete.
const (
	Never       Deletion = iota // accounts may not be deleted
	KeepDeleted                 // the account's file is renamed and not removed, so that it can be restored
	Erase
	NoteDeleted // like Erase, but an empty file stays, by which edges learn of the deletion
)

// DirOptions configure a Dir.
type DirOptions struct {
	Limit    int // maximum number of JWTs; 0 is unlimited
	Deletion Deletion
	FS       vfs.FS // the file system; nil means the operating system's
	Log      *slog.Logger
}

// Dir stores JWTs in a directory, one per file. It caches nothing in memory. So opening it reads no
// JWT, and files that an operator copies there take effect at once.
type Dir struct {
	path string
	o    DirOptions
	// writing is held while files are changed. Readers need no lock, because files are replaced by
	// renaming.
	writing sync.Mutex
}

// OpenDir opens the directory, and creates it if necessary. It logs and ignores JWT files with
// invalid names.
func OpenDir(path string, o DirOptions) (*Dir, error) {
	if o.FS == nil {
		o.FS = vfs.OS
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	d := &Dir{path: path, o: o}
	if err := o.FS.MkdirAll(path); err != nil {
		return nil, err
	}
	names, err := o.FS.List(path)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		key, ok := strings.CutSuffix(name, suffix)
		switch {
		case strings.HasSuffix(name, suffix+vfs.DraftSuffix), strings.HasSuffix(name, suffix+suffixDeleted+vfs.DraftSuffix), strings.HasSuffix(name, suffix+suffixErased+vfs.DraftSuffix):
			if err := o.FS.Remove(filepath.Join(path, name)); err != nil { // remove a temporary file that a crash left behind
				return nil, err
			}
		case ok && !nkeys.IsValidPublicAccountKey(key):
			o.Log.Warn("file ignored: its name is not that of an account; rename it to ACCOUNT.jwt with the account's public key, or remove it", "file", filepath.Join(path, name))
		}
	}
	return d, nil
}

// file returns the path of the account's file. It validates key, so the path cannot leave the
// directory.
func (d *Dir) file(key string) (string, error) {
	if err := checkKey(key); err != nil {
		return "", err
	}
	return filepath.Join(d.path, key+suffix), nil
}

// Fetch implements Resolver.
func (d *Dir) Fetch(_ context.Context, key string) (string, error) {
	jwt, _, err := d.read(key)
	return jwt, err
}

// read returns an account's JWT.
func (d *Dir) read(key string) (string, *Token, error) {
	name, err := d.file(key)
	if err != nil {
		return "", nil, err
	}
	text, err := d.contents(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil, fmt.Errorf("account %s: %w: push it", key, ErrUnknown)
	}
	if err != nil {
		return "", nil, err
	}
	jwt := strings.TrimSpace(string(text))
	t, err := Peek(jwt)
	if err == nil && t.Subject != key {
		err = fmt.Errorf("%w: it belongs to account %s", ErrDamaged, t.Subject)
	}
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w: push the account again", name, err)
	}
	return jwt, t, nil
}

// contents reads a file, which need not be writable.
func (d *Dir) contents(name string) ([]byte, error) {
	var f interface {
		io.ReaderAt
		io.Closer
	}
	var err error
	if d.o.FS == vfs.OS {
		f, err = os.Open(name)
	} else {
		f, err = d.o.FS.Open(name, false)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, MaxSize+1))
}

// Save replaces the account's JWT durably, and reports whether it has changed. A failed write
// leaves the previous JWT intact.
func (d *Dir) Save(jwt string) (changed bool, err error) { return d.save(jwt, false) }

// SaveNewer is like Save, except that it does not replace a stored JWT that was issued later than
// jwt.
func (d *Dir) SaveNewer(jwt string) (changed bool, err error) { return d.save(jwt, true) }

func (d *Dir) save(jwt string, newer bool) (changed bool, err error) {
	jwt = strings.TrimSpace(jwt)
	t, err := Peek(jwt)
	if err != nil {
		return false, err
	}
	name, err := d.file(t.Subject)
	if err != nil {
		return false, err
	}
	d.writing.Lock()
	defer d.writing.Unlock()
	old, was, err := d.read(t.Subject)
	switch {
	case err == nil && (old == jwt || newer && was.Issued > t.Issued):
		return false, nil
	case errors.Is(err, ErrUnknown):
		if err := d.room(); err != nil {
			return false, err
		}
	}
	return true, d.write(name, jwt)
}

// room returns ErrFull if the directory cannot take another JWT.
func (d *Dir) room() error {
	if d.o.Limit <= 0 {
		return nil
	}
	keys, err := d.Keys()
	if err == nil && len(keys) >= d.o.Limit {
		err = fmt.Errorf("%w: %d", ErrFull, d.o.Limit)
	}
	return err
}

func (d *Dir) write(name, text string) error {
	return vfs.Replace(d.o.FS, name, vfs.Content([]byte(text)))
}

// Delete removes an account's JWT, if there is one.
func (d *Dir) Delete(key string) error {
	name, err := d.file(key)
	if err != nil {
		return err
	}
	d.writing.Lock()
	defer d.writing.Unlock()
	return d.remove(name)
}

// remove deletes a file. The caller holds the lock.
func (d *Dir) remove(name string) (err error) {
	switch d.o.Deletion {
	case KeepDeleted:
		err = d.o.FS.Rename(name, name+suffixDeleted)
	case Erase:
		err = d.o.FS.Remove(name)
	case NoteDeleted:
		if _, err = d.o.FS.Stat(name); err == nil {
			err = d.write(name+suffixErased, "")
		}
		if err == nil {
			err = d.o.FS.Remove(name)
		}
	default:
		return ErrNoDelete
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return d.o.FS.SyncDir(d.path)
}

// Deleted reports whether the account was deleted and not pushed again since.
func (d *Dir) Deleted(key string) bool {
	name, err := d.file(key)
	if err != nil {
		return false
	}
	if _, err := d.o.FS.Stat(name); err == nil {
		return false
	}
	if _, err := d.o.FS.Stat(name + suffixDeleted); err == nil {
		return true
	}
	_, err = d.o.FS.Stat(name + suffixErased)
	return err == nil
}

// Deletable reports whether accounts may be deleted.
func (d *Dir) Deletable() bool { return d.o.Deletion != Never }

// Path returns the directory.
func (d *Dir) Path() string { return d.path }

// Keys returns the accounts that have a file, in order.
func (d *Dir) Keys() ([]string, error) {
	names, err := d.o.FS.List(d.path)
	if err != nil {
		return nil, err
	}
	keys := names[:0]
	for _, name := range names {
		if key, ok := strings.CutSuffix(name, suffix); ok && nkeys.IsValidPublicAccountKey(key) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// Each calls fn for each unexpired JWT, in the order of the account keys, until fn returns false.
// It logs and skips damaged files.
func (d *Dir) Each(fn func(key, jwt string) bool) error {
	keys, err := d.Keys()
	if err != nil {
		return err
	}
	now := time.Now()
	for _, key := range keys {
		jwt, t, err := d.read(key)
		switch {
		case errors.Is(err, ErrUnknown): // the account was deleted after the directory was listed
		case err != nil:
			d.o.Log.Error("account left out", "account", key, "err", err)
		case t.Expired(now):
		case !fn(key, jwt):
			return nil
		}
	}
	return nil
}

// Hash returns a digest of the set of JWTs. It equals nats-server's for the same set.
func (d *Dir) Hash() (sum [sha256.Size]byte, err error) {
	err = d.Each(func(_, jwt string) bool {
		for i, b := range sha256.Sum256([]byte(jwt)) {
			sum[i] ^= b
		}
		return true
	})
	return sum, err
}
