package msgstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/boltpages"
	"petiole/storage/internal/memtable"
)

// RepairReport describes what a repair found and did.
type RepairReport struct {
	File        string `json:"file"`             // path of the repaired msgs.db
	Quarantined string `json:"parked,omitempty"` // new path of the damaged file; empty if the file was missing
	// Applied is the LSN that the repaired file reflects. After Salvage, the log must be replayed
	// from the next record, as after any Open. After Repair no replay is needed, because the open
	// store keeps its unsaved changes.
	Applied storage.LSN `json:"applied"`
	// State is the summary of the repaired file.
	State storage.State `json:"state"`
	// Kept counts the messages in the repaired file; it is State.Msgs.
	Kept uint64 `json:"kept"`
	// Lost holds the sequences of the lost messages, ascending and disjoint. They are gaps now,
	// which readers skip.
	Lost []storage.Span `json:"lost,omitempty"`
	// Doubtful holds the sequences for which it is unknown whether they had been deleted, because
	// their deletion bitmaps were lost. A deleted message among them has either reappeared or is
	// listed in Lost.
	Doubtful []storage.Span `json:"doubtful,omitempty"`
	// LostKeys holds the keys of the state machine's key-value entries that are known to be lost.
	// StaleKeys holds the keys for which only an older value was found and restored. KeysDoubtful
	// means that both lists may be incomplete. In all three cases, a state machine that has its
	// state in memory must pass all of it to the next Freeze.
	LostKeys     []string `json:"lost_keys,omitempty"`
	StaleKeys    []string `json:"stale_keys,omitempty"`
	KeysDoubtful bool     `json:"keys_doubtful,omitempty"`
	// Damage describes each finding and its location, for the operator.
	Damage []string `json:"damage,omitempty"`
}

// LostMsgs counts the sequences in Lost.
func (r *RepairReport) LostMsgs() (n uint64) {
	for _, s := range r.Lost {
		n += s.Len()
	}
	return n
}

// SalvageOptions tune Salvage. The zero value is ready for use.
type SalvageOptions struct {
	// Context, if set, cancels the salvage. The store is then unchanged.
	Context context.Context
	// LogFrom is the LSN of the first record in the log, or 0 if unknown. If an older state of the
	// store is intact and the log continues from it, Salvage prefers that state to a reconstructed
	// one.
	LogFrom storage.LSN
	// Log receives messages for the operator (default: slog.Default()).
	Log *slog.Logger
	// Record, if set, returns key-value entries that describe the lost messages. They are written
	// into the repaired file.
	Record func(lost []storage.Span) []storage.KV
	// Donors are asked in turn for the messages that are damaged in the file.
	Donors []Donor

	extents int // tests only: overrides maxExtents

	now  func() time.Time                // tests only
	free func(dir string) (int64, error) // tests only
	step func(step string) (goOn error)  // tests only: called between steps
}

// Salvage repairs the store in dir, which must not be open. It copies all intact data from msgs.db,
// however damaged, into a new file with the same name. msgs.db may also be missing. The damaged
// file is quarantined as msgs.db.damaged-TIME, and the oldest quarantined files are removed (see
// [MaxQuarantined]). After a power cut, either the old or the new file is in place, and Salvage may
// be called again.
//
// It fails with storage.ErrCorrupt if the store's identity or state is in neither msgs.db nor the
// high-water mark, and with an error that wraps syscall.ENOSPC if there is too little space. In
// both cases nothing has changed. A failed write or sync is storage.ErrFailed.
func Salvage(dir string, o SalvageOptions) (RepairReport, error) {
	if o.Log == nil {
		o.Log = slog.Default()
	}
	if o.Context == nil {
		o.Context = context.Background()
	}
	path := filepath.Join(dir, FileName)
	r := &RepairReport{File: path}
	if err := repair(o.Context, path, r, o, nil, func(tmp string) error {
		if r.Quarantined != "" {
			if err := quarantineFile(path, r.Quarantined); err != nil {
				return asFailed(err)
			}
		}
		if err := o.at("parked"); err != nil {
			return err
		}
		if err := boltfile.Rename(tmp, path); err != nil {
			return asFailed(err)
		}
		if err := boltfile.SyncDir(dir); err != nil {
			return boltfile.SyncFailed(dir, err)
		}
		return nil
	}); err != nil {
		return RepairReport{}, fmt.Errorf("repair %s: %w", path, err)
	}
	r.log(o.Log)
	pruneQuarantined(path, r.Quarantined, o.Log)
	return *r, nil
}

// at calls the tests' hook, if any, which may abort a repair at the named step.
func (o *SalvageOptions) at(step string) error {
	if o.step == nil {
		return nil
	}
	return o.step(step)
}

// repair reads the file at path, writes a new one, and calls replace to install it.
func repair(ctx context.Context, path string, r *RepairReport, o SalvageOptions, h *hints, replace func(tmp string) error) error {
	if err := removeLeftovers(path); err != nil {
		return err
	}
	f, size, err := openDamaged(path)
	if err != nil {
		return err
	}
	var in io.ReaderAt = bytes.NewReader(nil)
	if f != nil {
		defer f.Close() // read-only
		in = f
	} else {
		r.Damage = append(r.Damage, "the file is gone")
	}
	s := &salvage{
		ctx: ctx, path: path, f: boltpages.Open(in, size), size: size, report: r,
		logFrom: o.LogFrom, hint: h, record: o.Record, donors: o.Donors, most: cmp.Or(o.extents, maxExtents),
	}
	switch highWater, err := ReadHighWaterMark(filepath.Dir(path)); {
	case err == nil:
		s.highWater = &highWater
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, storage.ErrCorrupt):
		s.damaged("%v", err)
	default:
		return err
	}
	s.ds.path, s.ds.mapping = path, new(Options).mapping()
	if err := s.read(); err != nil {
		return err
	}
	if err := roomFor(filepath.Dir(path), s.needs(), o.free); err != nil {
		return err
	}
	if f != nil {
		if r.Quarantined, err = quarantineName(path, o.now); err != nil {
			return err
		}
	}
	if err := o.at("read"); err != nil {
		return err
	}
	tmp := path + repairSuffix
	err = s.write(tmp)
	if err == nil {
		err = o.at("written")
	}
	if err == nil {
		err = replace(tmp)
	}
	if err != nil {
		if rm := os.Remove(tmp); rm != nil && !errors.Is(rm, fs.ErrNotExist) {
			err = errors.Join(err, rm)
		}
	}
	return err
}

// needs estimates the size of the new file.
func (s *salvage) needs() int64 {
	n := int64(1 << 20)
	if s.walk {
		n += s.size
	}
	for i, x := range s.extents {
		if i == 0 || x.off != s.extents[i-1].off {
			n += int64(x.size)
		}
	}
	if s.compressed { // such chunks fill their pages less, and the subject index is large beside them
		n += n/8 + 3*int64(s.st.Msgs)
	}
	n += 2 * s.donatedBytes
	for k, v := range s.kvs {
		n += int64(len(k) + len(v.value))
	}
	return n + n/8
}

// quarantineName returns the name under which to keep the damaged file. If an interrupted repair
// has already given the file such a name, as a hard link, it returns that name.
func quarantineName(path string, now func() time.Time) (string, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	had, err := filepath.Glob(globQuote(path) + damagedInfix + "*")
	if err != nil {
		return "", err
	}
	for _, name := range had {
		if other, err := os.Stat(name); err == nil && os.SameFile(fi, other) {
			return name, nil
		}
	}
	if now == nil {
		now = time.Now
	}
	base := path + damagedInfix + now().UTC().Format(quarantineTime)
	name, highest := base, 0
	for _, other := range had {
		n, err := 1, error(nil)
		if rest, ok := strings.CutPrefix(other, base); !ok {
			continue
		} else if rest != "" {
			n, err = strconv.Atoi(strings.TrimPrefix(rest, "-"))
		}
		if err == nil && n > highest {
			// Quarantined files from the same second are numbered. Continue after the highest
			// number in use, not at the first free one, so that the numbers are in order of time.
			highest = n
			name = fmt.Sprintf("%s-%d", base, n+1)
		}
	}
	return name, nil
}

// Keep gives the file of the closed store in from a second name in the directory to, as a quarantined
// file, and returns that name. The file then outlives its store.
func Keep(from, to string) (string, error) {
	name := filepath.Join(to, FileName) + damagedInfix + time.Now().UTC().Format(quarantineTime)
	if err := os.Link(filepath.Join(from, FileName), name); err != nil {
		return "", err
	}
	return name, boltfile.SyncDir(to)
}

const (
	// MaxQuarantined is the number of damaged files kept for a store. MaxQuarantinedBytes limits
	// their total size, excluding the newest, which is always kept.
	MaxQuarantined      = 3
	MaxQuarantinedBytes = 1 << 30
)

// pruneQuarantined removes the oldest quarantined files of the store at path that exceed
// MaxQuarantined or MaxQuarantinedBytes. It never removes newest. It is called once the file at
// path is intact again.
func pruneQuarantined(path, newest string, log *slog.Logger) {
	names, err := filepath.Glob(globQuote(path) + damagedInfix + "*")
	if err != nil {
		return // Glob fails only on a malformed pattern, and this one is quoted
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == newest })
	// Sort newest first: by the time in the name, then by the number within a second.
	slices.SortFunc(names, func(a, b string) int {
		n := min(len(a), len(b), len(path)+len(damagedInfix)+len(quarantineTime))
		return cmp.Or(strings.Compare(b[:n], a[:n]), len(b)-len(a), strings.Compare(b, a))
	})
	total := int64(0)
	for i, name := range names {
		if newest != "" {
			i++
		}
		fi, err := os.Lstat(name)
		if err != nil || i == 0 {
			continue
		}
		total += fi.Size()
		if i < MaxQuarantined && total <= MaxQuarantinedBytes {
			continue
		}
		if err := boltfile.Remove(name); err != nil {
			log.Warn("An old quarantined file could not be removed.", "file", name, "error", err)
			continue
		}
		log.Warn("An old quarantined file has been removed, because there are newer ones.",
			"file", name, "bytes", fi.Size(), "kept_at_most", MaxQuarantined, "bytes_at_most", MaxQuarantinedBytes)
	}
}

// quarantineTime is the time format in the names of quarantined files.
const quarantineTime = "20060102T150405Z"

// damagedInfix separates a quarantined file's original name from the time.
const damagedInfix = ".damaged-"

// globQuote returns a glob pattern that matches only path.
func globQuote(path string) string {
	if runtime.GOOS == "windows" {
		return path // Windows cannot quote glob characters, but its file names cannot contain "*" either
	}
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

func (r *RepairReport) log(l *slog.Logger) {
	level := slog.LevelWarn
	if len(r.Lost) > 0 {
		level = slog.LevelError
	}
	l.Log(context.Background(), level, "A damaged message store has been repaired.", "file", r.File, "parked", r.Quarantined,
		"kept", r.Kept, "lost", r.LostMsgs(), "lost_keys", len(r.LostKeys), "damage", r.Damage)
}

// Repair is [Salvage] for an open store. It runs concurrently with readers and the writer, keeps
// the messages in memory, and blocks checkpoints. Afterwards the caller should call Freeze and
// Checkpoint at once, with all key-value entries if the report has lost, stale or doubtful keys.
// Until then a restart does not find the current state.
//
// The last step removes the lost messages from the table. If the callback alone is not nil, Repair
// passes that step to it, and the callback must run the step and return its error. The caller can
// thus hold its own locks during the step.
//
// After an error the store is still open, and as damaged as before.
func (s *Store) Repair(ctx context.Context, alone func(step func() error) error) (RepairReport, error) {
	if alone == nil {
		alone = func(step func() error) error { return step() }
	}
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if s.Closed() {
		return RepairReport{}, storage.ErrClosed
	}
	if err := s.install(); err != nil {
		return RepairReport{}, err
	}
	ds := s.disk
	r := &RepairReport{File: ds.path}
	k := memtable.Hints(s.Table)
	h := &hints{
		uid: ds.uid, applied: s.Applied(), first: k.First, last: k.Last, pages: k.Pages, spans: k.Spans,
		nextID: k.NextID, ids: k.IDs,
	}
	if err := repair(ctx, ds.path, r, SalvageOptions{}, h, func(tmp string) error {
		return s.swapFile(tmp, r.Quarantined)
	}); err != nil {
		if errors.Is(err, storage.ErrFailed) {
			ds.failed.Store(true)
		}
		return RepairReport{}, fmt.Errorf("repair %s: %w", ds.path, err)
	}
	next := &Store{Table: memtable.New(ds, ds.path), disk: ds, log: s.log}
	err := next.load(false)
	if err == nil {
		err = alone(func() (err error) {
			r.Lost, err = memtable.Rebase(s.Table, next.Table, r.Applied, r.Lost)
			return err
		})
	}
	if err != nil {
		return RepairReport{}, fmt.Errorf("repair %s: apply unsaved changes to the new file: %w", ds.path, err)
	}
	s.applied.Store(uint64(r.Applied))
	ds.badPosts.Store(false)
	ds.cut.Store(0)
	r.log(s.log)
	pruneQuarantined(ds.path, r.Quarantined, s.log)
	return *r, nil
}
