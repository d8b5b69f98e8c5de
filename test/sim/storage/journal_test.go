package storage

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// journal holds the records that a node has committed, for a second node to replay. For comparison,
// it also holds the contents of the streams' checkpoints (images) as of some of these records.
type journal struct {
	t       *testing.T
	rng     *rand.Rand
	records []wal.Record
	images  []*image
	slice   int                    // Options.SweepSlice, which must be the same on the node and on the twin that replays its records
	newest  map[string]storage.LSN // LSN of the newest saved checkpoint of each stream, by directory name
	mixer   mixer
}

func newJournal(t *testing.T, seed uint64) *journal {
	return &journal{t: t, rng: rand.New(rand.NewPCG(seed, 9)), newest: map[string]storage.LSN{}}
}

// image is the content of a stream's checkpoint.
type image struct {
	group   string // name of the stream's directory
	applied storage.LSN
	state   storage.State
	msgs    []storage.Message
	kvs     map[string][]byte
}

// segmentSuffix is the file name suffix of the log's live segments.
const segmentSuffix = ".wal"

// archiver is a file system that saves a copy of each log segment before the log recycles or
// removes it.
type archiver struct {
	vfs.FS
	t *testing.T
	m *machine
}

func (a archiver) Remove(name string) error {
	a.m.archive(a.t, name)
	return a.FS.Remove(name)
}

func (a archiver) Rename(oldname, newname string) error {
	a.m.archive(a.t, oldname)
	return a.FS.Rename(oldname, newname)
}

// archive copies the log segment with the given name to a place outside the store. It does nothing
// if the file is not a segment.
func (m *machine) archive(t *testing.T, name string) {
	if !strings.HasSuffix(name, segmentSuffix) {
		return
	}
	if err := os.WriteFile(m.outside(filepath.Base(name)), m.wal.Contents(name), 0o600); err != nil {
		t.Error(err)
	}
}

// read collects the log records that the node has written, across all its restarts.
func (j *journal) read(m *machine) error {
	for _, name := range m.wal.Names(segmentSuffix) {
		m.archive(j.t, name)
	}
	_, err := wal.Scan(m.outside("."), func(r wal.Record) error {
		j.records = append(j.records, r)
		return nil
	})
	return err
}

// capture occasionally runs a checkpoint and saves a copy of each stream's checkpointed state.
func (s *sim) capture() {
	if s.journal == nil || s.journal.rng.IntN(5) > 0 || s.m.full.Load() {
		return
	}
	synctest.Wait()
	s.running.Wait()
	s.checkpointNow(s.e)
	if synctest.Wait(); !s.over() {
		s.journal.images = append(s.journal.images, s.journal.look(s.m)...)
	}
}

// look returns the checkpointed state of each stream that has changed since the last call.
func (j *journal) look(m *machine) []*image {
	var list []*image
	dirs, err := os.ReadDir(filepath.Join(m.dir, "streams"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		j.t.Fatal(err)
	}
	for _, d := range dirs {
		if len(d.Name()) != 16 {
			continue
		}
		if f, err := msgstore.ReadHighWaterMark(m.streamDir(d.Name())); err == nil && f.Applied == j.newest[d.Name()] {
			continue
		}
		im, err := m.image(d.Name())
		if err != nil {
			j.t.Fatal(err)
		}
		if im.applied > j.newest[im.group] {
			j.newest[im.group] = im.applied
			list = append(list, im)
		}
	}
	return list
}

func (m *machine) streamDir(group string) string { return filepath.Join(m.dir, "streams", group) }

// image reads a copy of a stream's files. The files may be open, but must not be written to during
// the copy. It omits damaged messages.
func (m *machine) image(group string) (*image, error) {
	dir := m.outside("copy")
	for _, name := range []string{msgstore.FileName, msgstore.HighWaterFile} {
		if err := m.bolt.Copy(filepath.Join(m.streamDir(group), name), filepath.Join(dir, name)); err != nil {
			return nil, err
		}
	}
	st, err := msgstore.Open(dir, msgstore.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, fmt.Errorf("stream in %s: %w", group, err)
	}
	defer func() { _ = st.Close() }()
	im := &image{group: group, applied: st.Applied(), state: st.State(), kvs: map[string][]byte{}}
	if err = storage.RangeIntact(st, 0, func(m storage.Message) bool { im.msgs = append(im.msgs, m); return true }); err != nil {
		return nil, err
	}
	return im, st.KVs("", func(key string, value []byte) error {
		im.kvs[strings.Clone(key)] = bytes.Clone(value)
		return nil
	})
}
