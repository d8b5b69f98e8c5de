package storagetool

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/loss"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// ErrNoStream says that a store has no stream of that name.
var ErrNoStream = errors.New("no such stream in the store")

// directory is the directory of one stream's messages.
type directory struct {
	path  string
	group storage.GroupID
	name  string // stream name; empty if the list of streams lacks it

	replica bool // the stream is, or may be, a replica in a cluster
	marked  bool // see [catalog.Compressed]
}

// plain reports whether the stream is known to have no compressed messages. A rebuilt meta.db lacks the marks.
func (d directory) plain() bool {
	if d.marked {
		return false
	}
	info, err := msgstore.Inspect(d.path)
	return err == nil && !info.Compressed
}

// directories returns the directories of all file streams, or of the named one. It scans the disk,
// because the list of streams may be damaged.
func (s *Store) directories(stream string) ([]directory, error) {
	records, err := s.streams()
	if err != nil && !errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var out []directory
	for _, r := range records {
		if !r.Memory && (stream == "" || r.Name == stream) {
			out = append(out, directory{s.path(r.Dir), r.Group, r.Name, r.Replicated, r.Compressed})
		}
	}
	if stream != "" {
		if len(out) == 0 {
			return nil, fmt.Errorf("%w: %q", ErrNoStream, stream)
		}
		return out, nil
	}
	entries, err := os.ReadDir(s.path("streams"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	_, err = os.Stat(ClusterDir(s.dir))
	clustered := err == nil
	for _, e := range entries {
		g, err := strconv.ParseUint(e.Name(), 16, 64)
		path := s.path(filepath.Join("streams", e.Name()))
		if err == nil && e.IsDir() && !slices.ContainsFunc(out, func(d directory) bool { return d.path == path }) {
			out = append(out, directory{path: path, group: storage.GroupID(g), replica: clustered})
		}
	}
	return out, nil
}

// SalvageOptions tune Salvage.
type SalvageOptions struct {
	Stream string // if not empty, salvage only the stream of this name
	All    bool   // include undamaged streams
	Log    *slog.Logger
}

// Salvaged is the result of salvaging one stream's file.
type Salvaged struct {
	Stream string                 `json:"stream,omitempty"`
	Group  uint64                 `json:"group"`
	Found  int                    `json:"found"` // number of damaged places that verifying the file found
	Report *msgstore.RepairReport `json:"report,omitempty"`
	// Problem says why the file could not be salvaged. If Problem is set, the file is unchanged.
	Problem string `json:"problem,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
}

// Salvage repairs damaged stream files (see msgstore.Salvage), and leaves the others unchanged.
func (s *Store) Salvage(ctx context.Context, o SalvageOptions) ([]Salvaged, error) {
	if err := s.forChange(); err != nil {
		return nil, err
	}
	dirs, err := s.directories(o.Stream)
	if err != nil {
		return nil, err
	}
	oldest, created, err := s.logReach()
	if err != nil {
		return nil, err
	}
	out := []Salvaged{}
	for _, d := range dirs {
		if err := ctx.Err(); err != nil {
			return out, err
		}
		v := Salvaged{Stream: d.name, Group: uint64(d.group)}
		_, err := s.verifyFile(d.name, d.path, func(err error) {
			if !msgstore.Rebuilt(err) {
				v.Found++
			}
		})
		switch {
		case err == nil:
		case errors.Is(err, fs.ErrNotExist):
			if created[d.group] {
				continue // the next start rebuilds the missing file from the log
			}
			if d.name == "" && layout.OnlyDraft(d.path) {
				continue // the stream's creation was interrupted; the next start removes the directory
			}
			v.Found++
		case errors.Is(err, storage.ErrCorrupt):
			v.Found++
		default:
			return out, err
		}
		if v.Found == 0 && (!o.All || d.replica) {
			continue
		}
		if d.replica { // never salvage a replica: it would lack messages, but look complete to the cluster
			v.Problem, v.Remedy = "a repaired replica would differ from the others", remedyReplica
			out = append(out, v)
			continue
		}
		s.Progress.step("repairing " + d.name)
		record := func(lost []storage.Span) []storage.KV { return loss.Salvaged(lost, time.Now()) }
		r, err := msgstore.Salvage(d.path, msgstore.SalvageOptions{LogFrom: oldest, Log: o.Log, Record: record})
		switch {
		case err == nil:
			v.Report = &r
		case errors.Is(err, storage.ErrCorrupt):
			v.Problem, v.Remedy = reason(err), "restore the store from a backup"
		default:
			return out, err
		}
		out = append(out, v)
	}
	return out, nil
}

// logReach returns the LSN of the oldest record in the log, and the groups whose creation record is
// still in the log.
func (s *Store) logReach() (oldest storage.LSN, created map[storage.GroupID]bool, err error) {
	created = map[storage.GroupID]bool{}
	info, err := wal.Scan(s.path("wal"), func(r wal.Record) error {
		if oldest == 0 {
			oldest = r.LSN
		}
		noteCreated(created, r)
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return 0, created, nil
	}
	if err == nil && oldest == 0 && len(info.Segments) > 0 {
		oldest = info.Segments[0].First
	}
	if err == nil && len(info.Damage) > 0 {
		oldest = 0 // report the log's start as unknown, so that no repair relies on a damaged log
	}
	return oldest, created, err
}

// CompactOptions tune Compact.
type CompactOptions struct {
	Stream string // if not empty, compact only the stream of this name
	All    bool   // also compact files that would shrink only a little
	// Decompress rewrites the files that may have compressed messages, and only those, without
	// compression. Versions that lack it can then open the store.
	Decompress bool
}

// Compacted is the result of compacting one stream's file.
type Compacted struct {
	Stream  string                  `json:"stream,omitempty"`
	Group   uint64                  `json:"group"`
	Waste   msgstore.Waste          `json:"waste"` // the file's unused space before compaction
	Report  *msgstore.CompactReport `json:"report,omitempty"`
	Problem string                  `json:"problem,omitempty"` // why the file was not compacted
	Remedy  string                  `json:"remedy,omitempty"`
}

// Compact shrinks the stream files where that is worthwhile. A running program does the same by
// itself.
func (s *Store) Compact(ctx context.Context, o CompactOptions) ([]Compacted, error) {
	if err := s.forChange(); err != nil {
		return nil, err
	}
	dirs, err := s.directories(o.Stream)
	if err != nil {
		return nil, err
	}
	dirs = slices.DeleteFunc(dirs, func(d directory) bool {
		_, err := os.Stat(filepath.Join(d.path, msgstore.FileName))
		return errors.Is(err, fs.ErrNotExist) || o.Decompress && d.plain()
	})
	out := []Compacted{}
	for _, d := range dirs {
		c, err := s.compact(ctx, d, o)
		if err != nil {
			return out, err
		}
		out = append(out, c)
	}
	for i, d := range dirs { // a later file may have made room
		if out[i].Remedy != remedyRoom {
			continue
		}
		if out[i], err = s.compact(ctx, d, o); err != nil {
			return out, err
		}
	}
	return out, nil
}

func (s *Store) compact(ctx context.Context, d directory, how CompactOptions) (c Compacted, err error) {
	c = Compacted{Stream: d.name, Group: uint64(d.group)}
	remedy := s.remedySalvage()
	if d.replica {
		remedy = remedyReplica
	}
	st, err := msgstore.Open(d.path, msgstore.Options{Strict: d.replica})
	if errors.Is(err, storage.ErrCorrupt) {
		c.Problem, c.Remedy = reason(err), remedy
		return c, nil
	}
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	if c.Waste, err = st.Waste(); errors.Is(err, storage.ErrCorrupt) {
		c.Problem, c.Remedy = reason(err), remedy
		return c, nil
	}
	if err != nil || !c.Waste.Worth && !how.All && !how.Decompress {
		return c, err
	}
	if how.Decompress {
		c.Waste = c.Waste.Decompressed()
	}
	o := msgstore.CompactOptions{
		BytesPerSecond: -1, SliceBytes: 4 << 20, Decompress: how.Decompress, Free: func(string) (int64, error) { return math.MaxInt64, nil },
	}
	lacks, err := s.provide(st, c.Waste)
	if errors.Is(err, storage.ErrCorrupt) {
		c.Problem, c.Remedy = reason(err), remedy
		return c, nil
	}
	if err != nil {
		return c, err
	}
	if lacks > 0 { // the stopped program needs no margin
		c.Problem, c.Remedy = fmt.Sprintf("%v: its new file needs %d KiB more than the file system has", msgstore.ErrPostponed, (lacks+1023)>>10), remedyRoom
		return c, nil
	}
	report := s.Progress.step("compacting " + d.name)
	o.Progress = func(bytes uint64) { report(bytes, uint64(c.Waste.Live)) }
	r, err := st.Compact(ctx, o)
	switch {
	case err == nil:
		c.Report = &r
		if how.Decompress {
			err = s.unmarkCompressed(d.group)
		}
	case errors.Is(err, storage.ErrCorrupt):
		c.Problem, c.Remedy, err = reason(err), remedy, nil
	case errors.Is(err, msgstore.ErrPostponed):
		c.Problem, c.Remedy, err = err.Error(), remedyRoom, nil
	}
	return c, err
}

// unmarkCompressed records that a stream's file has no compressed messages.
func (s *Store) unmarkCompressed(g storage.GroupID) error {
	meta, err := metadb.Open(s.path("meta.db"))
	if err != nil {
		return err
	}
	return errors.Join(meta.Put(catalog.CompressedBucket, metadb.KV{Key: catalog.GroupDir(g)}), meta.Close())
}

const remedyRoom = "make room on the file system, or start the program and delete a stream, which needs none"

// provide returns by how much the free space falls short of the new file of st. If that makes the
// difference, it releases the free pages of st, and then removes the file that reserves disk space.
// The next start creates that file again.
func (s *Store) provide(st *msgstore.Store, w msgstore.Waste) (lacks int64, _ error) {
	lacking := func() int64 {
		free, err := s.free(s.dir)
		if err != nil {
			return 0
		}
		return max(w.Least()-free, 0)
	}
	path, reserve := filepath.Join(s.dir, "ballast"), int64(0)
	if fi, err := os.Stat(path); err == nil {
		reserve = fi.Size()
	}
	if n := lacking(); n > 0 && n <= w.FreePages+reserve {
		if err := st.Release(func() bool { return lacking() == 0 }); err != nil {
			return 0, err
		}
	}
	lacks = lacking()
	if lacks > 0 && lacks <= reserve && os.Remove(path) == nil {
		return 0, nil
	}
	return lacks, nil
}

// reason returns the file and the cause from a corruption error.
func reason(err error) string {
	var ce *storage.CorruptError
	if !errors.As(err, &ce) || ce.Seq != 0 {
		return err.Error()
	}
	return ce.File + ": " + ce.Reason
}
