package launcher

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"petiole/internal/fleet/release"
	"petiole/storage/record"
	"petiole/storage/vfs"
)

// Dir is the directory of releases in a store. Backups omit it.
const Dir = "releases"

const (
	stateFile   = "state"
	reasonFile  = "reason"          // why the last trial has ended, if the trial or its guard could say so
	stderrFile  = "stderr"          // what the last trial wrote before its main function ran
	startsFile  = "starts"          // see [starts]
	runningFile = "running"         // see [Process.BeginRun]
	crashesFile = "crashes"         // see [crashes]
	versionFile = "release.version" // the highest confirmed version; it lies beside Dir, so backups have it
	stampFile   = "release.stamp"   // the highest stamp of the hub's orders; it lies beside Dir too

	maxRecord = 4 << 20
)

// Store is an edge's store directory. Only the holder of the store's lock may change the state.
type Store struct {
	FS   vfs.FS
	Root string
}

// Path returns the path of a file in [Dir].
func (s Store) Path(name string) string { return filepath.Join(s.Root, Dir, name) }

func (s Store) lock() (io.Closer, error) { return s.FS.Lock(filepath.Join(s.Root, "LOCK")) }

// Load reads the state. It is empty without a file, and after an error.
func (s Store) Load() (State, error) {
	var st State
	err := s.readRecord(s.Path(stateFile), &st)
	if err == nil {
		err = st.check()
	}
	if err != nil {
		return State{}, err
	}
	return st, nil
}

// Save replaces the state durably. After an error the disk has the old state or the new one.
func (s Store) Save(st State) error { return s.writeRecord(s.Path(stateFile), st) }

// NoteReason records why the trial ends, unless an earlier reason is recorded. If that fails, the
// fallback reports a crash.
func (s Store) NoteReason(r Reason) {
	if s.Reason().Phrase == "" {
		_ = s.writeRecord(s.Path(reasonFile), r)
	}
}

// Reason returns what NoteReason has recorded since the trial began, if anything.
func (s Store) Reason() (r Reason) {
	_ = s.readRecord(s.Path(reasonFile), &r)
	return r
}

// NoteVersion records that the store may need this version from now on. The record never falls.
func (s Store) NoteVersion(version string) error {
	if release.Compare(version, s.Version()) <= 0 {
		return nil
	}
	return s.writeRecord(filepath.Join(s.Root, versionFile), version)
}

// Version returns what NoteVersion has recorded, or "".
func (s Store) Version() (version string) {
	if s.readRecord(filepath.Join(s.Root, versionFile), &version) != nil || release.CheckVersion(version) != nil {
		return ""
	}
	return version
}

// SaveStamp records the highest stamp of the hub's orders.
func (s Store) SaveStamp(stamp int64) error {
	return s.writeRecord(filepath.Join(s.Root, stampFile), stamp)
}

// Stamp returns what SaveStamp has recorded, or 0.
func (s Store) Stamp() (stamp int64, _ error) {
	err := s.readRecord(filepath.Join(s.Root, stampFile), &stamp)
	return stamp, err
}

// Prune removes all files but the state, those of its confirmed release and the named ones.
func (s Store) Prune(st State, keep ...string) error {
	return s.prune(st, func(name string) bool { return !slices.Contains(keep, name) })
}

// PruneThrough removes the programs and downloads up to a version, apart from the confirmed release.
func (s Store) PruneThrough(st State, version string) error {
	return s.prune(st, func(name string) bool {
		parts := strings.Split(name, "-")
		return len(parts) == 3 && release.Compare(parts[1], version) <= 0
	})
}

func (s Store) prune(st State, unwanted func(name string) bool) error {
	names, err := s.FS.List(s.Path(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		needed := name == stateFile || st.Confirmed != nil && slices.Contains([]string{st.Confirmed.Name(), startsFile, runningFile, crashesFile}, name)
		if !needed && unwanted(name) {
			err = errors.Join(err, s.FS.Remove(s.Path(name)))
		}
	}
	return err
}

// RemoveIfEmpty removes [Dir] if it has no files.
func (s Store) RemoveIfEmpty() error {
	if names, err := s.FS.List(s.Path("")); err == nil && len(names) == 0 {
		return s.FS.Remove(s.Path(""))
	}
	return nil
}

// Clear removes [Dir]. The state goes last, so that the next start finishes an interrupted removal.
func (s Store) Clear() error {
	if err := s.Prune(State{}); err != nil {
		return err
	}
	return errors.Join(s.FS.Remove(s.Path(stateFile)), s.FS.Remove(s.Path("")))
}

// fileFormat is that of the launcher's small files, whose content is a line of JSON.
var fileFormat = record.Format{Magic: "petiole launcher 1"}

func (s Store) writeRecord(path string, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	text := fileFormat.Encode(append(body, '\n'))
	if len(text) > maxRecord {
		return fmt.Errorf("%s would be too large to read", path)
	}
	return vfs.Replace(s.FS, path, vfs.Content(text))
}

// readRecord leaves v unchanged if there is no such file.
func (s Store) readRecord(path string, v any) error {
	info, err := s.FS.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is no file", path)
	}
	f, err := s.FS.Open(path, false)
	if err != nil {
		return err
	}
	defer f.Close()
	text, err := io.ReadAll(io.NewSectionReader(f, 0, maxRecord))
	if err != nil {
		return err
	}
	if fileFormat.DecodeJSON(text, v) != nil {
		return fmt.Errorf("%s is damaged", path)
	}
	return nil
}
