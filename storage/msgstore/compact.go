package msgstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/time/rate"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
	"petiole/storage/vfs"
)

// Compaction shrinks a file by copying the existing messages into a new one, in sequence order. It
// works in slices, and syncs each slice before the next.
//
//	old  [ 1 ···· 900 | 901 ·········· 5000 ]··· checkpoints keep appending
//	new  [ 870 891 ·· 900 ]                      deleted messages are not copied
//	                   ▲ copied so far
//
// When little is left, checkpoints block while the remaining messages, the indexes and the state
// are copied. The new file then replaces the old one. A message that is deleted after it was copied
// stays in the new file, where the copied deletion bitmaps mark it as deleted.

// ErrPostponed means that a compaction did not run, usually because the disk has too little free
// space. The wrapping error gives the reason. Retry later.
var ErrPostponed = errors.New("compaction postponed")

const (
	// A compaction must free at least worthMin bytes, and at least 1/worthPart of the file.
	worthMin  = 8 << 20
	worthPart = 4
	// spareRoom is the disk space that must remain free while a compaction has both the old and the
	// new file on disk. A small new file is soon written, so it leaves only twice its size.
	spareRoom = 64 << 20
	// indexSlice is the number of index bytes copied and synced at once. A longer sync would delay
	// the log's syncs.
	indexSlice = 512 << 10
)

// CompactOptions tune Compact. The zero value is ready for use.
type CompactOptions struct {
	// SliceBytes is the number of bytes copied and synced at once (default 1 MiB).
	SliceBytes int64
	// BytesPerSecond limits the copy rate (default 16 MiB; negative: no limit).
	BytesPerSecond int64
	// Decompress writes all messages without compression.
	Decompress bool
	// Free returns the free bytes on a directory's file system (default: vfs.OS.Free).
	Free func(dir string) (int64, error)
	// Progress, if set, is called after each slice, with the size of the messages copied so far.
	Progress func(bytes uint64)
}

// CompactReport describes the result of a compaction.
type CompactReport struct {
	Before   int64  `json:"before"` // file size in bytes
	After    int64  `json:"after"`
	Copied   int64  `json:"copied"` // bytes of keys and values
	Slices   int    `json:"slices"`
	Messages uint64 `json:"messages"` // messages copied
	// Duration is the total time. Blocked is the time at the end during which checkpoints were
	// blocked.
	Duration time.Duration `json:"duration_ns"`
	Blocked  time.Duration `json:"blocked_ns"`
}

// Waste describes the unused space in a store's file. Sizes are in bytes.
type Waste struct {
	File int64 `json:"file"` // length of the file
	Used int64 `json:"used"` // pages in use
	Live int64 `json:"live"` // size of the messages, as counted against the stream's limits
	Free int64 `json:"free"` // free pages, and the space after the last used page
	// FreePages is the part of Free that was written once, and so takes disk space; see [Store.Release].
	FreePages int64 `json:"-"`
	// Unfreed estimates the part of Used that holds only deleted messages; see [Store.Reclaim].
	Unfreed int64 `json:"-"`
	// Stored estimates what Live takes on disk. It is smaller only in a file with compressed chunks.
	Stored int64 `json:"-"`
	// After estimates the length of the file after compacting.
	After int64 `json:"after"`
	// Worth is set if compacting would free at least 8 MiB and a quarter of the file.
	Worth bool `json:"worth"`
}

// compacted records the file size and [Waste.Stored] after the last compaction. Waste uses
// them to correct its estimate of the compacted size, which could otherwise stay too low for this
// store's data for ever.
type compacted struct {
	size   int64
	stored int64
}

// Waste estimates whether Compact is worthwhile. It reads no messages.
func (s *Store) Waste() (Waste, error) {
	ds := s.disk
	if s.Closed() {
		return Waste{}, storage.ErrClosed
	}
	st := s.State()
	w := Waste{Live: int64(st.Bytes)}
	f, err := s.openRaw()
	if err != nil {
		return w, fmt.Errorf("stat message store: %w", err)
	}
	defer f.Close() // read-only
	fi, err := f.Stat()
	if err != nil {
		return w, fmt.Errorf("stat message store: %w", err)
	}
	w.File = fi.Size()
	p := boltpages.Open(f, w.File)
	if len(p.Metas()) == 0 {
		return w, &storage.CorruptError{File: ds.path, Reason: "both meta pages are damaged"}
	}
	m := p.Metas()[0]
	free, err := p.FreeCount(m)
	if err != nil {
		free = 0 // the free list may be half written; assume no free pages until the next call
	}
	size := int64(p.PageSize())
	w.FreePages = int64(free) * size
	w.Used = max(min(int64(m.HighWater)*size, w.File)-w.FreePages, 0)
	w.Stored = ds.stored(w.Live, w.Used)
	w.estimate(st, s.compacted.Load())
	s.estimateUnfreed(&w, st)
	return w, nil
}

// stored estimates the disk space of live bytes of messages, if the last checkpoint takes used bytes.
func (ds *diskStore) stored(live, used int64) int64 {
	_ = ds.view(func(tx *bbolt.Tx) error { // after an error, assume no compression
		if formsOf(tx) == 0 {
			return nil
		}
		_, saved, _, _, err := ds.readState(tx)
		if err == nil && used < int64(saved.Bytes) {
			live = int64(float64(live) * float64(used) / float64(saved.Bytes))
		}
		return err
	})
	return live
}

// Waste is [Store.Waste] of a store that is not open, as of its last checkpoint.
func (i Info) Waste() Waste {
	w := Waste{Live: int64(i.State.Bytes), File: i.Size, FreePages: i.Free, Used: max(i.Size-i.Free-i.Ahead, 0)}
	w.Stored = min(w.Live, w.Used)
	w.estimate(i.State, nil)
	return w
}

// Decompressed returns w with the estimate for a new file without compression.
func (w Waste) Decompressed() Waste {
	w.After += (w.Live - w.Stored) * 5 / 4
	return w
}

// Need returns the free disk space that Compact requires.
func (w Waste) Need() int64 { return w.After + w.After/4 + min(max(2*w.After, 1<<20), spareRoom) }

// Least returns the free disk space that the new file takes, without the margin for other writers.
func (w Waste) Least() int64 {
	if w.Live == 0 { // After is too high while a full disk keeps the pages of removed messages from being freed
		w.After = min(w.After, 192<<10)
	}
	return w.After + w.After/4 + 256<<10
}

// estimate computes Free, After and Worth from the sizes and the state.
func (w *Waste) estimate(st storage.State, last *compacted) {
	w.Free = w.File - w.Used
	// Estimate the size after compaction. A message needs a little more than the size that counts
	// against the stream's limits. A subject needs about 128 bytes of index.
	w.After = min(w.Used, w.Stored+w.Stored/8+int64(st.Msgs)*8+int64(st.Subjects)*128+1<<20)
	if st.Msgs > 0 {
		// Allow for the free pages that large messages leave even in a compacted file. A bbolt leaf
		// holds two messages whatever their size, and moves to new pages when the second arrives.
		// The pages left behind have the size of one or two messages.
		w.After += 3 * w.Stored / int64(st.Msgs)
	}
	if last != nil && last.stored > 0 {
		w.After = max(w.After, int64(float64(last.size)*min(1, float64(w.Stored)/float64(last.stored))))
	}
	w.After = min(w.After, w.File)
	gain := w.File - w.After
	w.Worth = gain >= worthMin && gain >= w.File/worthPart
}

// Compact shrinks the file by copying the live data into a new one. It runs concurrently with
// readers, the writer and checkpoints, and blocks checkpoints only at the end. It returns:
//   - ErrPostponed if there is no space for both files, or another compaction is running
//   - storage.ErrCorrupt if it finds damage (see Repair)
//   - storage.ErrFailed if a write or sync failed, even one of the new file
//   - ctx's error if ctx ends
//
// After an error the file is unchanged, except possibly after storage.ErrFailed.
func (s *Store) Compact(ctx context.Context, o CompactOptions) (CompactReport, error) {
	ds := s.disk
	fail := func(err error) (CompactReport, error) {
		return CompactReport{}, fmt.Errorf("compact %s: %w", ds.path, err)
	}
	if err := s.Install(); err != nil {
		return fail(err)
	}
	if !s.compacting.TryLock() {
		return fail(fmt.Errorf("%w: another one is running", ErrPostponed))
	}
	defer s.compacting.Unlock()
	if o.SliceBytes <= 0 {
		o.SliceBytes = 1 << 20
	}
	if o.BytesPerSecond == 0 {
		o.BytesPerSecond = 16 << 20
	}
	if o.Free == nil {
		o.Free = vfs.OS.Free
	}
	begin := time.Now()
	waste, err := s.Waste()
	if err != nil {
		return fail(err)
	}
	if o.Decompress {
		waste = waste.Decompressed()
	}
	room, err := o.Free(filepath.Dir(ds.path))
	if err != nil {
		return fail(fmt.Errorf("query free disk space: %w", err))
	}
	if need := waste.Need(); room < need {
		return fail(fmt.Errorf("%w: it needs %d MiB of free space, the file system has %d MiB", ErrPostponed, need>>20, room>>20))
	}
	path := ds.path + compactSuffix
	fail = func(err error) (CompactReport, error) {
		switch {
		case s.Closed(): // the store was closed; that may be the cause of err, because deleting a store also removes the new file
			err = fmt.Errorf("%w: %w", storage.ErrClosed, err)
		case errors.Is(err, storage.ErrFailed):
			ds.failed.Store(true)
		case isNoSpace(err):
			err = fmt.Errorf("%w: the file system is full: %w", ErrPostponed, err)
		}
		return CompactReport{}, fmt.Errorf("compact %s: %w", ds.path, err)
	}
	w, err := newRewriter(path, ds.uid, ds.mapping.atLeast(waste.After+waste.After/4))
	if err != nil {
		return fail(err)
	}
	w.ds.wrote = ds.wrote
	c := &compaction{s: s, o: o, w: w, ctx: ctx, limit: rate.NewLimiter(rate.Inf, 0), had: map[uint64]int{}}
	defer s.erased.watch(&c.erased)()
	if o.BytesPerSecond > 0 {
		c.limit = rate.NewLimiter(rate.Limit(o.BytesPerSecond), int(o.SliceBytes))
	}
	c.report.Before, c.report.After = waste.File, waste.After
	if err := w.guard(c.run); err != nil {
		if !c.closed {
			err = errors.Join(err, w.abort())
		} else if rm := os.Remove(path); rm != nil && !errors.Is(rm, fs.ErrNotExist) {
			err = errors.Join(err, rm)
		}
		return fail(err)
	}
	r := c.report
	// Record the result, so that later estimates can use it. For the total message size, use the
	// bytes copied if they exceed the store's current total. They can, because the copy includes
	// messages whose removal no checkpoint had saved yet.
	if now, err := s.Waste(); err == nil {
		s.compacted.Store(&compacted{size: r.After, stored: ds.stored(max(int64(c.bytes), now.Live), now.Used)})
	}
	r.Copied = w.total
	r.Duration = time.Since(begin)
	return r, nil
}

// compaction holds the state of a running compaction.
type compaction struct {
	s      *Store
	o      CompactOptions
	w      *rewriter
	ctx    context.Context
	limit  *rate.Limiter
	erased []uint64 // sequences erased during the compaction, which the new file must not keep
	report CompactReport
	next   uint64 // first sequence not examined yet
	bytes  uint64 // size of the copied messages, as counted against the stream's limits
	closed bool   // the new file has been closed
	// had holds, for each bitmap of deleted sequences, how many of its bits were set when the first
	// message in its range was copied. If more bits are set later, copied messages have been
	// deleted since.
	had  map[uint64]int
	page uint64 // number of the bitmap last recorded in the field had, plus 1

	buf  []byte // the records read in the current step
	recs []located
}

type located struct {
	seq        uint64
	from, to   int // offsets in buf
	compressed bool
}

func (c *compaction) run() error {
	// patience is how many bytes are copied before the rate limit is lifted. Without such a bound,
	// a writer faster than the limit would keep the copy from ever finishing.
	patience := 2*c.report.After + 64<<20
	for copied := int64(0); ; {
		n, end, err := c.slice()
		if err != nil {
			return err
		}
		if c.o.Progress != nil {
			c.o.Progress(c.bytes)
		}
		if end {
			return vfs.Pin(c.ctx, c.s.disk.path, c.finish)
		}
		if err := c.erase(); err != nil {
			return err
		}
		switch copied += int64(n); {
		case c.w.total > 4*patience: // unlike copied, this leaves out the deleted messages
			return fmt.Errorf("%w: messages arrive faster than they can be copied", ErrPostponed)
		case copied > patience:
			c.limit.SetLimit(rate.Inf)
		}
		if err := c.wait(n); err != nil {
			return err
		}
	}
}

// wait sleeps for as long as copying n bytes should take at the rate limit. That leaves disk
// bandwidth for other work.
func (c *compaction) wait(n int) error {
	for n > 0 && c.limit.Limit() != rate.Inf {
		k := min(n, c.limit.Burst())
		if err := c.limit.WaitN(c.ctx, k); err != nil {
			return err
		}
		n -= k
	}
	return c.ctx.Err()
}

// slice copies and syncs the next SliceBytes of messages. It returns the number of bytes read, and
// whether it reached the end.
func (c *compaction) slice() (n int, end bool, err error) {
	ds := c.s.disk
	err = ds.view(func(tx *bbolt.Tx) error {
		n, end, err = c.collect(tx)
		return err
	})
	if err != nil {
		return n, end, err
	}
	for _, r := range c.recs {
		if err := c.w.chunks.move(r.seq, c.buf[r.from:r.to], r.compressed); err != nil {
			return n, end, err
		}
		c.report.Messages++
		if err := c.w.slice(); err != nil {
			return n, end, err
		}
	}
	if len(c.recs) > 0 {
		c.report.Slices++
		if err := c.w.commit(); err != nil {
			return n, end, err
		}
		err = c.w.sync()
	}
	return n, end, err
}

// collect copies the records of the next existing messages from the old file into c.buf.
func (c *compaction) collect(tx *bbolt.Tx) (n int, end bool, err error) {
	ds := c.s.disk
	c.buf, c.recs = c.buf[:0], c.recs[:0]
	live, err := ds.liveness(tx)
	if err != nil {
		return 0, false, err
	}
	c.next = max(c.next, live.st.First)
	cur := tx.Bucket(bucketMsgs).Cursor()
	for k, v := seekChunk(cur, c.next); k != nil; k, v = cur.Next() {
		// End the step when the buffer is full. Also limit the bytes read, because chunks of
		// deleted messages take time without filling the buffer.
		if int64(len(c.buf)) >= c.o.SliceBytes || int64(n) >= 8*c.o.SliceBytes {
			return n, false, nil
		}
		base, err := ds.chunkKey(k)
		if err != nil {
			return n, false, err
		}
		if base > live.st.Last {
			break
		}
		ck, err := ds.openChunk(k, v)
		if err != nil {
			return n, false, ds.corruptIndex(fmt.Sprintf("messages from %d on", base), err)
		}
		if ck.last() < c.next {
			continue // the previous step already copied all of this chunk
		}
		n += len(v)
		for i, _ := ck.find(c.next); i < ck.n && ck.seq(i) <= live.st.Last; i++ {
			seq := ck.seq(i)
			if ok, err := live.exists(seq); err != nil {
				return n, false, err
			} else if !ok {
				continue
			}
			m, err := ck.message(ds.msgs, i)
			if err != nil {
				return n, false, ds.corrupt(seq, err)
			}
			c.bytes += m.Size()
			c.remember(live)
			at := len(c.buf)
			c.buf = append(c.buf, ck.record(i)...)
			c.recs = append(c.recs, located{seq, at, len(c.buf), ck.compressed() && !c.o.Decompress})
		}
		c.next = max(c.next, min(ck.last(), live.st.Last)+1)
	}
	c.next = max(c.next, live.st.Last+1)
	return n, true, nil
}

// finish blocks checkpoints, copies the remaining data, and replaces the file.
func (c *compaction) finish() error {
	s := c.s
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	begin := time.Now()
	if s.Closed() {
		return storage.ErrClosed
	}
	for end := false; !end; {
		var err error
		if _, end, err = c.slice(); err != nil {
			return err
		}
	}
	if err := errors.Join(c.erase(), c.w.chunks.flush()); err != nil {
		return err
	}
	ds := s.disk
	for _, b := range []struct {
		name []byte
		seal sealer
	}{{bucketSubj, ds.subj}, {bucketPost, ds.post}, {bucketGone, ds.gone}, {bucketKV, ds.kv}} {
		if err := c.bucket(b.name, b.seal); err != nil {
			return err
		}
	}
	if err := ds.copyTotal(func(v []byte) error { return c.w.put(bucketStore, keyTotal, v) }); err != nil {
		return err
	}
	var state, staged []byte
	if err := ds.view(func(tx *bbolt.Tx) error {
		if _, _, _, _, err := ds.readState(tx); err != nil {
			return err
		}
		state = bytes.Clone(tx.Bucket(bucketStore).Get(keyState))
		staged = bytes.Clone(tx.Bucket(bucketStore).Get(keyStaged))
		return nil
	}); err != nil {
		return err
	}
	if err := c.w.put(bucketStore, keyState, state); err != nil {
		return err
	}
	if staged != nil {
		if err := c.w.put(bucketStore, keyStaged, staged); err != nil {
			return err
		}
	}
	if err := c.w.commit(); err != nil {
		return err
	}
	if err := c.noteSparse(); err != nil {
		return err
	}
	c.closed = true
	if err := c.w.close(); err != nil {
		return err
	}
	if err := c.ctx.Err(); err != nil {
		return err
	}
	if err := s.swapFile(ds.path+compactSuffix, ""); err != nil {
		return err
	}
	c.report.Blocked = time.Since(begin)
	if fi, err := os.Stat(ds.path); err == nil {
		c.report.After = fi.Size()
	}
	if err := s.writeHighWater(); err != nil {
		return asFailed(err)
	}
	return nil
}

// remember records in c.had how many sequences are marked as deleted in the bitmap that live has
// currently loaded. It does nothing if c.had already has an entry for that bitmap.
func (c *compaction) remember(live *liveness) {
	if c.page == live.no+1 {
		return
	}
	c.page = live.no + 1
	if _, ok := c.had[live.no]; !ok {
		c.had[live.no] = ones(live.page)
	}
}

// ones counts the bits that are set.
func ones(b []byte) (n int) {
	for ; len(b) >= 8; b = b[8:] {
		n += bits.OnesCount64(binary.LittleEndian.Uint64(b))
	}
	return n
}

// noteSparse stores in the new file a list of its chunks that hold messages deleted after being
// copied, so that later checkpoints reclaim their space. The old file's list is of no use here: it
// lacks the chunks that were already rewritten in the old file.
func (c *compaction) noteSparse() error {
	b, err := c.w.bucket(bucketStore)
	if err != nil {
		return err
	}
	ds, tx := c.w.ds, b.Tx()
	live, err := ds.liveness(tx)
	if err != nil {
		return err
	}
	var keys []uint64
	through := uint64(0) // last sequence of the previous chunk
	gone, msgs := tx.Bucket(bucketGone).Cursor(), tx.Bucket(bucketMsgs).Cursor()
	for k, v := gone.First(); k != nil; k, v = gone.Next() {
		no := binary.BigEndian.Uint64(k)
		if had, ok := c.had[no]; !ok || ones(v[overhead:]) <= had {
			continue
		}
		end := no*uint64(pageSeqs) + uint64(pageSeqs) - 1
		for k, v := seekChunk(msgs, no*uint64(pageSeqs)); k != nil; k, v = msgs.Next() {
			base, err := ds.chunkKey(k)
			if err != nil || base > end {
				if err != nil {
					return err
				}
				break
			}
			ck, err := parseChunk(ds.msgs, k, v)
			if err != nil {
				return ds.corruptIndex(fmt.Sprintf("messages from %d on", base), err)
			}
			if ck.last() <= through {
				continue
			}
			through = ck.last()
			for i := range ck.n {
				if ok, err := live.exists(ck.seq(i)); err != nil {
					return err
				} else if !ok {
					keys = append(keys, base)
					break
				}
			}
		}
	}
	return ds.putSparse(tx, keys)
}

// bucket copies a bucket to the new file unchanged, in steps of bounded size.
func (c *compaction) bucket(name []byte, seal sealer) error {
	ds := c.s.disk
	var kvs []storage.KV
	for from := []byte{}; from != nil; {
		if err := ds.view(func(tx *bbolt.Tx) error {
			kvs = kvs[:0]
			n := 0
			cur := tx.Bucket(name).Cursor()
			k, v := cur.Seek(from)
			for ; k != nil && n < indexSlice; k, v = cur.Next() {
				if _, err := seal.open(k, v); err != nil {
					return ds.corruptIndex(fmt.Sprintf("bucket %q, key %x", name, k), err)
				}
				kvs = append(kvs, storage.KV{Key: string(k), Value: bytes.Clone(v)})
				n += len(k) + len(v)
			}
			from = bytes.Clone(k) // where the next step continues; nil at the end of the bucket
			return nil
		}); err != nil {
			return err
		}
		for _, kv := range kvs {
			if err := c.w.putOwned(name, []byte(kv.Key), kv.Value); err != nil {
				return err
			}
		}
		err := c.w.commit()
		if err == nil && from != nil {
			err = c.w.sync()
		}
		if err != nil {
			return err
		}
	}
	return nil
}
