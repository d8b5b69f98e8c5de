package logs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"petiole/storage/vfs"
	"petiole/sync/logs"
)

// Dir is the directory in a hub's store that has a file for each edge.
const Dir = "edge-logs"

const (
	// sinceFile has the time at which this copy began, as on a new disk or after a restore.
	sinceFile = "since"
	// maxTotal bounds the bytes of all files, because one login may bring any number of devices.
	maxTotal = 512 << 20
	// minFree is the disk space that logs leave to messages.
	minFree = 32 << 20
)

var errNoRoom = errors.New("the hub has no room for the warnings of edges")

// store holds one node's copy of the archives.
type store struct {
	dir  string
	disk vfs.Disk
	log  *slog.Logger

	senders senders

	turn  chan struct{}    // held to change a file; guards the fields below
	sizes map[string]int64 // by path
	total int64
}

func (s *store) path(key Key) string {
	return filepath.Join(s.dir, fmt.Sprintf("%.16x", sha256.Sum256([]byte(key))))
}

func read(path string) (a archive, _ error) {
	if err := logs.ReadFile(path, &a); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return a, nil
}

// since returns the time from which this node has kept lines, or now if that is not recorded.
func (s *store) since() (t time.Time, recorded bool) {
	if logs.ReadFile(filepath.Join(s.dir, sinceFile), &t) != nil {
		return time.Now(), false
	}
	return t, true
}

// begin records the time for since, unless there is one.
func (s *store) begin() error {
	t, recorded := s.since()
	if recorded {
		return nil
	}
	if err := s.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	return logs.WriteFile(s.disk, filepath.Join(s.dir, sinceFile), t)
}

// add stores a batch durably.
func (s *store) add(ctx context.Context, key Key, b Batch) error {
	return s.change(ctx, s.path(key), func(a archive) (archive, bool, error) {
		if free, err := s.disk.Free(filepath.Dir(s.dir)); s.total >= maxTotal || err == nil && free < minFree {
			return nil, false, errNoRoom
		}
		a, err := a.add(b)
		return a, true, err
	})
}

// expire removes the old batches of all edges, and measures the files.
func (s *store) expire(ctx context.Context) {
	files, _ := os.ReadDir(s.dir) // on a full disk it may not exist
	for _, f := range files {
		if f.Name() == sinceFile {
			continue
		}
		err := s.change(ctx, filepath.Join(s.dir, f.Name()), func(a archive) (archive, bool, error) {
			kept := a.prune(time.Now())
			return kept, len(kept) < len(a), nil
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.log.Warn("cannot remove an edge's old warnings", "error", err)
		}
	}
}

// change edits the archive in a file. An empty archive has no file.
func (s *store) change(ctx context.Context, path string, edit func(archive) (_ archive, changed bool, _ error)) error {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.turn }()
	defer s.measure(path)
	a, err := read(path)
	damaged := errors.Is(err, logs.ErrDamaged)
	if damaged {
		a = archive{{Received: time.Now(), Lost: true}}
		s.log.Warn("this node's copy of an edge's warnings is lost; check the disk", "error", err)
	} else if err != nil {
		return err
	}
	before := a.devices()
	a, changed, err := edit(a)
	if err != nil {
		return err
	}
	s.senders.update(path, before, a)
	switch {
	case len(a) == 0:
		return os.RemoveAll(path)
	case !changed && !damaged:
		return nil
	}
	if err := s.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	return logs.WriteFile(s.disk, path, a)
}

func (s *store) measure(path string) {
	const block = 4 << 10
	s.total -= s.sizes[path]
	delete(s.sizes, path)
	if info, err := os.Stat(path); err == nil {
		s.sizes[path] = max(info.Size(), block)
		s.total += s.sizes[path]
	}
}
