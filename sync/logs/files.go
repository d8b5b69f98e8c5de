package logs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"petiole/storage/record"
	"petiole/storage/vfs"
)

// Dir is the directory in an edge's store that holds what waits for the hub.
const Dir = "log-outbox"

const (
	outboxFile = "outbox"
	crashFile  = "crash"
)

// files is the open directory. It has its own lock, because it is opened before the store, and a
// second start must not take the first one's files.
type files struct {
	dir      string
	disk     vfs.Disk
	lock     io.Closer
	catching bool
}

func openFiles(o Options) (f *files, err error) {
	f = &files{dir: filepath.Join(o.Store, Dir), disk: o.Disk}
	if err := o.Disk.MkdirAll(f.dir); err != nil {
		return nil, err
	}
	if f.lock, err = o.Disk.Lock(filepath.Join(f.dir, "LOCK")); err != nil {
		return nil, err
	}
	return f, nil
}

// Discard removes what waits for the hub in the store of a stopped edge. It leaves a running one alone.
func Discard(disk vfs.Disk, store string) error {
	if _, err := os.Stat(filepath.Join(store, Dir)); store == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	f, err := openFiles(Options{Store: store, Disk: disk})
	if errors.Is(err, vfs.ErrLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.close()
	for _, name := range []string{outboxFile, crashFile} {
		if err := disk.Remove(filepath.Join(f.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// load returns the saved outbox. If that is unreadable, the result has a warning that says so.
func (f *files) load() (out outbox) {
	if err := ReadFile(filepath.Join(f.dir, outboxFile), &out); err != nil && !errors.Is(err, fs.ErrNotExist) {
		out = outbox{}
		out.add(newEntry(time.Now(), slog.LevelWarn.String(), "the warnings that waited for the hub are lost", textAttr("error", err.Error())))
	}
	if out.Lagging {
		out.add(newEntry(time.Now(), slog.LevelWarn.String(), "the last run ended abruptly in a flood of warnings, so repeats of its last ten minutes may be missing"))
	}
	return out
}

// save masks the entries of out first, because the next run may have other secrets.
func (f *files) save(out outbox, m masker) error {
	for i, e := range out.Waiting {
		out.Waiting[i] = e.masked(m)
	}
	return WriteFile(f.disk, filepath.Join(f.dir, outboxFile), out)
}

func (f *files) close() {
	if f.catching {
		_ = debug.SetCrashOutput(nil, debug.CrashOptions{}) // nil cannot fail
	}
	f.lock.Close()
}

var fileFormat = record.Format{Magic: "petiole log 1"}

// WriteFile durably replaces a file with a document.
func WriteFile(disk vfs.Disk, path string, doc any) error {
	body, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return disk.WriteFile(path, fileFormat.Encode(body))
}

// ErrDamaged reports a file that [WriteFile] has not written so.
var ErrDamaged = errors.New("damaged, or of a newer version")

// ReadFile reads a document of [WriteFile].
func ReadFile(path string, doc any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if fileFormat.DecodeJSON(text, doc) != nil {
		return fmt.Errorf("%s is %w", path, ErrDamaged)
	}
	return nil
}
