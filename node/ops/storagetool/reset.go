package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/layout"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/logs"
)

// resetDir collects the files during a reset. No program starts or joins while it exists.
const resetDir = "before-reset"

// resetEntries make a store that of one edge. The owner's choices, the releases and unknown files stay.
// The join goes first, so that no program links with half a store.
var resetEntries = []string{
	config.JoinedFile, auth.DeviceFile, config.PlanFile, "hub.pins", "wal", "streams", "meta.db", export.LazyFileName, "mqtt-loss", logs.Dir,
}

// ErrNotReset says that [Reset] has refused the store.
var ErrNotReset = errors.New("the store is not reset")

// ResetOptions tune [Reset].
type ResetOptions struct {
	Force  bool // reset although messages may wait for the hub
	Delete bool // delete the files, and those that were put aside earlier
}

// ResetReport says what [Reset] has done.
type ResetReport struct {
	Changed bool   // false if the store had neither a key nor a hub
	Aside   string // the directory with the former store, unless that was deleted
}

// Reset makes the store of a stopped edge that of a new one. After a crash, another call completes it.
func Reset(dir string, o ResetOptions) (ResetReport, error) { return reset(vfs.OS, dir, o) }

func reset(disk vfs.FS, dir string, o ResetOptions) (r ResetReport, err error) {
	s := &Store{dir: dir}
	r.Changed = s.has(auth.DeviceFile, config.JoinedFile, resetDir)
	switch {
	case s.has(auth.HubCertFile, clusterDir):
		return r, fmt.Errorf("%w: %s belongs to a hub; name the edge's store with -c or -sd", ErrNotReset, dir)
	case !r.Changed && !s.has("LOCK", "meta.db"):
		return r, fmt.Errorf("%s: %w", dir, ErrNoStore)
	case r.Changed && !s.has(resetDir):
		if err := s.refuseReset(o); err != nil {
			return r, err
		}
	}
	if err := s.forChange(); err != nil {
		return r, err
	}
	defer s.Close()
	if r.Changed {
		if r.Aside, err = s.putAside(disk); err != nil {
			return r, fmt.Errorf("%w; fix that, and repeat the command", err)
		}
	}
	if o.Delete {
		r.Aside, err = "", errors.Join(os.RemoveAll(s.path(layout.QuarantineDir)), disk.SyncDir(dir))
	}
	return r, err
}

// has reports whether the store has an entry with any of these names.
func (s *Store) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, err := os.Lstat(s.path(name))
		return err == nil
	})
}

// CheckReset returns an error if a reset of the store in dir has not finished.
func CheckReset(dir string) error {
	if s := (&Store{dir: dir}); s.has(resetDir) {
		return fmt.Errorf("a reset of %s has not finished: run %s again", dir, s.command("reset"))
	}
	return nil
}

// refuseReset returns the reason to refuse a reset. The store must not be locked.
func (s *Store) refuseReset(o ResetOptions) error {
	for _, name := range []string{"wal", "streams", layout.QuarantineDir} {
		if fi, err := os.Lstat(s.path(name)); err == nil && (!fi.IsDir() || ownFileSystem(s.path(name))) {
			return fmt.Errorf("%w: %s is a link or on another disk; give the edge an empty store instead, and copy %s into it", ErrNotReset, s.path(name), config.LinkFile)
		}
	}
	if o.Force || !s.has("wal", "meta.db") {
		return nil
	}
	switch n, err := s.unsent(); {
	case errors.Is(err, storage.ErrLocked), errors.Is(err, fs.ErrPermission):
		return err
	case err != nil:
		return fmt.Errorf("%w: messages may wait for the hub, and cannot be counted (%v); to give them up, add --force", ErrNotReset, err)
	case n > 0:
		return fmt.Errorf("%w: the hub has not acknowledged %d of its messages; let the edge deliver them, after `hub edges collect` if it was replaced; "+
			"if this is a copy and the original delivers them, add --force", ErrNotReset, n)
	}
	return nil
}

// unsent counts the messages that wait for the hub. It opens the engine, because only the log may have them.
func (s *Store) unsent() (n uint64, err error) {
	if err := CheckEntries(s.dir); err != nil {
		return 0, err
	}
	b, err := broker.New(broker.Options{JetStream: true})
	if err != nil {
		return 0, err
	}
	e, err := jetstream.Open(jetstream.Options{Account: b.Account(), Dir: s.dir})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	if offline := e.OfflineStreams(); len(offline) > 0 {
		return 0, fmt.Errorf("stream %s is damaged", offline[0].Name)
	}
	return export.Unsent(e), nil
}

// putAside moves the edge's files into a new directory, on which an edge can still run.
func (s *Store) putAside(disk vfs.FS) (string, error) {
	to := s.path(resetDir)
	if err := disk.MkdirAll(to); err != nil {
		return "", err
	}
	for _, name := range resetEntries {
		if name == logs.Dir && s.has(filepath.Join(resetDir, name)) { // a refused start may have created another
			continue
		}
		if err := disk.Rename(s.path(name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	if err := disk.Remove(s.path("ballast")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if choices, err := os.ReadFile(s.path(config.LinkFile)); err == nil {
		if err := vfs.WriteFile(filepath.Join(to, config.LinkFile), choices); err != nil {
			return "", err
		}
	}
	if err := errors.Join(disk.SyncDir(to), disk.SyncDir(s.dir)); err != nil {
		return "", err
	}
	return layout.Dir{FS: disk, Root: s.dir}.PutAside(to)
}
