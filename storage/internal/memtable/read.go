package memtable

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"petiole/storage"
	"petiole/storage/stamp"
)

// Sizes of reads from the disk store.
const (
	runMin     = 16
	runMax     = 256
	runBytes   = 128 << 10
	runsCached = 8
	scanBudget = 16   // messages that LoadNext checks one by one before it uses the subject index
	fetchMax   = 32   // most messages read at once for sequences that the subject index returned
	lookAhead  = 1024 // sequences taken from the subject index at once
	rangeChunk = 128  // messages that Range copies while holding the lock once; also the size of its first disk read
	rangeMax   = 1024 // most messages that Range reads from disk at once
	rangeBytes = 256 << 10
)

// Load returns the message at seq; see storage.Store.
func (t *Table) Load(seq uint64) (storage.Message, error) {
	t.mu.RLock()
	if t.closed {
		t.mu.RUnlock()
		return storage.Message{}, storage.ErrClosed
	}
	if !t.exists(seq) {
		t.mu.RUnlock()
		return storage.Message{}, storage.ErrNotFound
	}
	if sl := t.slot(seq); sl != nil {
		m := sl.message(seq)
		t.mu.RUnlock()
		return m, nil
	}
	t.mu.RUnlock()
	if t.disk == nil {
		return storage.Message{}, t.errMissing(seq)
	}
	if r := t.runs.get(seq); r != nil {
		if i, ok := r.find(seq); ok {
			return r.msgs[i], nil
		}
	}
	msgs, _, err := t.disk.Run(seq, seq, 1, 0, nil, nil)
	if err == nil && len(msgs) == 1 {
		return msgs[0], nil
	}
	// The read from disk did not return the message. That need not be damage: the message may have
	// been removed, and dropped by a checkpoint, in the meantime. So check again whether it exists.
	t.mu.RLock()
	still := t.exists(seq)
	t.mu.RUnlock()
	switch {
	case !still:
		return storage.Message{}, storage.ErrNotFound
	case err != nil:
		return storage.Message{}, fmt.Errorf("load message %d: %w", seq, err)
	}
	return storage.Message{}, t.errMissing(seq)
}

// run is the result of one read from the disk store: all messages that it had in [from, through] at
// that time.
type run struct {
	from, through uint64
	msgs          []storage.Message
}

// find returns the index of the first message at or after seq, and whether it
// is at seq.
func (r *run) find(seq uint64) (int, bool) {
	return slices.BinarySearchFunc(r.msgs, seq, func(m storage.Message, q uint64) int {
		switch {
		case m.Seq < q:
			return -1
		case m.Seq > q:
			return 1
		}
		return 0
	})
}

// runCache keeps the results of the latest reads from the disk store, because consumers read one
// message at a time, each at its own position. A cached result may hold messages that were removed
// since.
type runCache struct {
	mu   sync.Mutex
	runs [runsCached]cachedRun
	hand int
}

type cachedRun struct {
	from, through uint64 // through is 0 in an empty entry
	msgs          int
	run           *softRun
}

func (c *runCache) get(seq uint64) *run {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.runs {
		if r := &c.runs[i]; r.from <= seq && seq <= r.through {
			if p := r.run.value(); p != nil {
				return p
			}
		}
	}
	return nil
}

// load reads consecutive messages from the disk store, starting at seq. As long as the calls read
// sequentially, each one reads more messages ahead than the one before.
func (t *Table) load(seq, to uint64) (*run, error) {
	c := &t.runs
	c.mu.Lock()
	n, slot := runMin, -1
	for i, r := range c.runs {
		if r.through != 0 && r.through < seq && seq-r.through <= runMax {
			n = min(2*max(r.msgs, runMin/2), runMax)
			slot = i
		}
	}
	if slot < 0 {
		slot = c.hand
		c.hand = (c.hand + 1) % runsCached
	}
	c.mu.Unlock()
	msgs, through, err := t.disk.Run(seq, to, n, runBytes, nil, nil)
	if err != nil {
		return nil, err
	}
	r := &run{from: seq, through: min(through, to), msgs: msgs}
	c.mu.Lock()
	c.runs[slot].run.clear()
	c.runs[slot] = cachedRun{from: r.from, through: r.through, msgs: len(r.msgs), run: newSoftRun(r)}
	c.mu.Unlock()
	return r, nil
}

// scan checks up to budget messages from seq on, and returns the first that f selects. If none
// matches, it returns the sequence to continue from, or End if no message is left.
func (t *Table) scan(f storage.Filter, all bool, seq uint64, budget int) (m storage.Message, next uint64, err error) {
	t.mu.RLock()
	for {
		if t.closed {
			t.mu.RUnlock()
			return m, 0, storage.ErrClosed
		}
		e, ok := t.gaps.next(max(seq, t.first), t.last)
		if !ok || t.msgs == 0 {
			t.mu.RUnlock()
			return m, End, nil
		}
		if budget == 0 {
			t.mu.RUnlock()
			return m, e, nil
		}
		if sl := t.slot(e); sl != nil {
			budget--
			if all || f.Match(sl.subj.name) {
				m = sl.message(e)
				t.mu.RUnlock()
				return m, e, nil
			}
			seq = e + 1
			continue
		}
		end := t.diskEnd()
		t.mu.RUnlock()
		if e >= end {
			return m, 0, t.errMissing(e)
		}
		r := t.runs.get(e)
		if r == nil {
			if r, err = t.load(e, end-1); err != nil {
				t.mu.RLock()
				still := t.exists(e)
				t.mu.RUnlock()
				if still {
					return m, 0, fmt.Errorf("load message %d: %w", e, err)
				}
				t.mu.RLock()
				seq = e + 1
				continue
			}
		}
		t.mu.RLock()
		i, _ := r.find(e)
		seq = e
		for ; budget > 0 && seq <= r.through; i++ {
			// Find the next sequence that should exist. If the messages read from disk lack it, the
			// file is damaged.
			e, ok := t.gaps.next(max(seq, t.first), min(t.last, r.through))
			for i < len(r.msgs) && (!ok || r.msgs[i].Seq < e) {
				i++
			}
			if !ok {
				seq = r.through + 1
				break
			}
			if i == len(r.msgs) || r.msgs[i].Seq != e {
				t.mu.RUnlock()
				return m, 0, t.errMissing(e)
			}
			budget--
			if all || f.Match(r.msgs[i].Subject) {
				m = r.msgs[i]
				t.mu.RUnlock()
				return m, e, nil
			}
			seq = e + 1
		}
	}
}

// LoadNext returns the next message that f selects; see storage.Store.
func (t *Table) LoadNext(f storage.Filter, seq uint64) (storage.Message, error) {
	return t.loadNext(f, seq, false)
}

// TryNext is LoadNext without a long search; see storage.Store.
func (t *Table) TryNext(f storage.Filter, seq uint64) (storage.Message, error) {
	return t.loadNext(f, seq, true)
}

func (t *Table) loadNext(f storage.Filter, seq uint64, onlyQuickly bool) (storage.Message, error) {
	all := f.All()
	var key string
	if !all {
		key = f.Patterns[0]
		if _, named := f.Name(); len(f.Patterns) > 1 {
			key = strings.Join(f.Patterns, "\x00")
		} else if named && storage.HasWildcard(key) {
			key = "\x00" + key
		}
	}
	for from := seq; ; {
		budget := math.MaxInt
		if !all {
			// First try the matching sequences that an earlier call has cached for this filter.
			seqs, loaded, through, ok := t.matches.ahead(key, seq)
			m, err := t.firstOf(key, seqs, loaded)
			if err != nil || m.Seq != 0 {
				return m, err
			}
			if ok {
				seq = through + 1
			}
			budget = scanBudget
		}
		m, next, err := t.scan(f, all, seq, budget)
		switch {
		case err != nil:
			return m, err
		case m.Seq != 0:
			return m, nil
		case next == End:
			return m, storage.ErrEOF
		case onlyQuickly && !t.collectsQuickly(f, next):
			return m, storage.ErrSlow
		}
		seqs, through, err := t.collect(f, next)
		if err != nil {
			return m, err
		}
		// Cache the matching sequences. The scan above found no match between from and next, so the
		// cache entry can start at from.
		t.matches.setAhead(key, from, through, seqs)
		seq = from
	}
}

// firstOf returns the first existing message among seqs, or a zero Message. loaded holds prefetched
// messages. When firstOf has to read the disk store, it prefetches the following messages too.
func (t *Table) firstOf(key string, seqs []uint64, loaded *run) (storage.Message, error) {
	for i, q := range seqs {
		t.mu.RLock()
		if t.closed {
			t.mu.RUnlock()
			return storage.Message{}, storage.ErrClosed
		}
		ok := t.exists(q)
		sl := t.slot(q)
		if ok && sl != nil {
			m := sl.message(q)
			t.mu.RUnlock()
			return m, nil
		}
		end := t.diskEnd()
		t.mu.RUnlock()
		if !ok {
			continue
		}
		if loaded != nil {
			if j, ok := loaded.find(q); ok {
				return loaded.msgs[j], nil
			}
		}
		if q >= end {
			return storage.Message{}, t.errMissing(q)
		}
		// Fetch only sequences below end: the others are in memory.
		n, _ := slices.BinarySearch(seqs[i:], end)
		msgs, err := t.disk.Fetch(seqs[i:i+min(n, fetchMax)], runBytes)
		if err == nil && len(msgs) > 0 && msgs[0].Seq == q {
			t.matches.setLoaded(key, &run{msgs: msgs})
			return msgs[0], nil
		}
		// The disk store did not return the message, so it was either removed or is damaged. Load
		// tells which.
		m, err := t.Load(q)
		if err == nil || !isNotFound(err) {
			return m, err
		}
	}
	return storage.Message{}, nil
}

// Has reports whether there is a message at seq; see storage.Store.
func (t *Table) Has(seq uint64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.exists(seq)
}

func isNotFound(err error) bool { return err == storage.ErrNotFound }

// LoadLast returns the last message that matches; see storage.Store.
func (t *Table) LoadLast(pattern string, upto uint64) (storage.Message, error) {
	for {
		seq, err := t.lastSeq(pattern, upto)
		if err != nil {
			return storage.Message{}, err
		}
		m, err := t.Load(seq)
		if err == nil || !isNotFound(err) {
			return m, err
		}
		// The message was removed after its sequence was found, so search again.
	}
}

func (t *Table) lastSeq(pattern string, upto uint64) (uint64, error) {
	if upto == 0 {
		upto = End - 1
	}
	if pattern == "" || pattern == ">" {
		t.mu.RLock()
		defer t.mu.RUnlock()
		if t.closed {
			return 0, storage.ErrClosed
		}
		if seq, ok := t.gaps.prev(min(upto, t.last), t.first); ok && t.msgs > 0 {
			return seq, nil
		}
		return 0, storage.ErrNotFound
	}
	if storage.HasWildcard(pattern) && !t.selectsFew(pattern) {
		if seq, ok := t.lastNear(pattern, upto); ok {
			return seq, nil
		}
	}
	var best uint64
	var failed error
	err := t.each(storage.Filter{Patterns: []string{pattern}}, 0, unlimited, func(subs []*subj) bool {
		best, failed = t.lastAmong(subs, upto, best)
		return failed == nil
	})
	switch err = cmp.Or(err, failed); {
	case t.Closed():
		return 0, storage.ErrClosed
	case err == nil && best == 0:
		return 0, storage.ErrNotFound
	}
	return best, err
}

// lastAmong returns the highest sequence up to upto of any subject in subs, or best if that is
// higher.
func (t *Table) lastAmong(subs []*subj, upto, best uint64) (uint64, error) {
	var rest []*subj
	t.mu.RLock()
	for _, s := range subs {
		switch {
		case s.msgs == 0 || s.first > upto:
		case s.last <= upto:
			best = max(best, s.last)
		default:
			best = max(best, s.first)
			rest = append(rest, s)
		}
	}
	t.mu.RUnlock()
	for _, s := range rest {
		seq, err := t.lastOf(s, upto, best)
		if err != nil {
			return 0, err
		}
		best = max(best, seq)
	}
	return best, nil
}

// lastOf returns the sequence of the last existing message of subject s that is above floor and at
// most upto, or 0 if there is none. It takes the lock itself.
func (t *Table) lastOf(s *subj, upto, floor uint64) (uint64, error) {
	t.mu.RLock()
	for i := s.searchRecent(upto + 1); i > 0; i-- {
		if q := s.recent[i-1]; t.exists(q) {
			t.mu.RUnlock()
			return q, nil
		}
	}
	if len(s.recent) > 0 {
		upto = min(upto, s.recent[0]-1)
	}
	t.mu.RUnlock()
	var buf []uint64
	for t.disk != nil && upto > floor {
		seqs, down, err := t.disk.PostsBefore(s.id, upto, buf[:0])
		if err != nil {
			return 0, err
		}
		t.mu.RLock()
		for i := len(seqs); i > 0; i-- {
			if t.exists(seqs[i-1]) {
				t.mu.RUnlock()
				return seqs[i-1], nil
			}
		}
		t.mu.RUnlock()
		if down == 0 {
			break
		}
		buf, upto = seqs, down-1
	}
	return 0, nil
}

var (
	rangeBuffers = sync.Pool{New: func() any { return new([]storage.Message) }}
	scanBuffers  = sync.Pool{New: func() any { return new([rangeBytes]byte) }}
)

// Range calls fn for messages in order; see storage.Store.
func (t *Table) Range(seq uint64, fn func(storage.Message) bool) error {
	return t.readFrom(seq, false, fn)
}

// Scan is like Range, but reuses the messages' memory; see storage.Store.
func (t *Table) Scan(seq uint64, fn func(storage.Message) bool) error {
	return t.readFrom(seq, true, fn)
}

// readFrom does the work of Range and Scan. If reuse is set, all reads from the disk store share a buffer.
func (t *Table) readFrom(seq uint64, reuse bool, fn func(storage.Message) bool) error {
	var contents []byte
	pooled := rangeBuffers.Get().(*[]storage.Message)
	buf, used := *pooled, 0
	defer func() {
		clear(buf[:used]) // the pool must keep no message alive
		*pooled = buf
		rangeBuffers.Put(pooled)
		if contents != nil {
			scanBuffers.Put((*[rangeBytes]byte)(contents))
		}
	}()
	// Most callers stop early, so reads from the disk store start small and double.
	for n := rangeChunk; ; n = min(2*n, rangeMax) {
		t.mu.RLock()
		if t.closed {
			t.mu.RUnlock()
			return storage.ErrClosed
		}
		buf = buf[:0]
		e, ok := uint64(0), t.msgs > 0
		for ok && len(buf) < rangeChunk {
			if e, ok = t.gaps.next(max(seq, t.first), t.last); !ok {
				break
			}
			sl := t.slot(e)
			if sl == nil {
				break
			}
			buf = append(buf, sl.stored(e))
			seq = e + 1
		}
		end := t.diskEnd()
		t.mu.RUnlock()
		switch {
		case len(buf) > 0:
			stamp.Expand(buf)
			used = max(used, len(buf))
		case !ok:
			return nil
		case e >= end:
			return t.errMissing(e)
		default:
			if reuse && contents == nil {
				contents = scanBuffers.Get().(*[rangeBytes]byte)[:]
			}
			var through uint64
			var err error
			buf, through, err = t.disk.Run(e, end-1, n, rangeBytes, buf, contents)
			used = max(used, len(buf))
			if err != nil {
				t.mu.RLock()
				still := t.exists(e)
				t.mu.RUnlock()
				if still {
					return fmt.Errorf("load message %d: %w", e, err)
				}
				seq = e + 1
				continue
			}
			kept, next, err := t.keepExisting(buf, e, min(through, end-1))
			if err != nil {
				return err
			}
			buf, seq = kept, next
		}
		for i := range buf {
			if !fn(buf[i]) {
				return nil
			}
		}
	}
}

// keepExisting filters msgs in place, keeping the messages that still exist, and returns the
// sequence to continue from. msgs is everything that the disk store holds in [from, through]. If an
// existing message is missing from msgs, the result ends before it. If the result would then be
// empty, keepExisting returns an error.
func (t *Table) keepExisting(msgs []storage.Message, from, through uint64) (kept []storage.Message, next uint64, err error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	n := 0
	for i := 0; ; i++ {
		e, ok := t.gaps.next(max(from, t.first), min(t.last, through))
		for i < len(msgs) && (!ok || msgs[i].Seq < e) {
			i++
		}
		switch {
		case !ok:
			return msgs[:n], through + 1, nil
		case i < len(msgs) && msgs[i].Seq == e:
		case n == 0:
			return nil, 0, t.errMissing(e)
		default:
			return msgs[:n], e, nil // the next call reports the missing message
		}
		if n != i {
			msgs[n] = msgs[i]
		}
		n++
		from = e + 1
	}
}

// Subject returns the summary of one subject; see storage.Store.
func (t *Table) Subject(subject string) (storage.SubjectState, bool) {
	s, err := t.find(subject)
	if err != nil {
		return storage.SubjectState{}, false // this method returns no error, but the damage is not hidden: it makes later writes fail
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s == nil || s.msgs == 0 {
		return storage.SubjectState{}, false
	}
	return s.state(), true
}

// Subjects calls fn for matching subjects; see storage.Store.
func (t *Table) Subjects(pattern string, fn func(string, storage.SubjectState) bool) {
	type entry struct {
		name string
		st   storage.SubjectState
	}
	var buf [64]entry
	t.mu.RLock()
	gen, resident := t.listGen, len(t.list)
	t.mu.RUnlock()
	// This method cannot return an error. The next write reports any damage found here.
	_ = t.each(storage.Filter{Patterns: []string{pattern}}, 0, unlimited, func(subs []*subj) bool {
		for part := range slices.Chunk(subs, len(buf)) {
			n := 0
			t.mu.RLock()
			moved := t.listGen != gen || len(t.list) != resident // subjects have entered or left the memory meanwhile
			for _, s := range part {
				if s.msgs == 0 { // skip a subject without messages: looking up its name below could find a newer subject with that name
					continue
				}
				now := s.sums
				if moved {
					now = t.current(s.name, now)
				}
				if now.msgs > 0 {
					buf[n] = entry{s.name, now.state()}
					n++
				}
			}
			t.mu.RUnlock()
			for _, e := range buf[:n] {
				if !fn(e.name, e.st) {
					return false
				}
			}
		}
		return true
	})
}

// SeqAtTime finds a sequence by time; see storage.Store.
func (t *Table) SeqAtTime(at int64) uint64 {
	t.mu.RLock()
	lo, hi, none := t.first, t.last+1, t.last+1
	empty := t.msgs == 0 || at > t.lastTime
	t.mu.RUnlock()
	if empty {
		return none
	}
	// This is a binary search. Existing messages below lo are older than the time at. Messages from
	// hi on are not known to be older.
	for lo < hi {
		mid := lo + (hi-lo)/2
		switch e, tm, ok := t.probeTime(mid, hi); {
		case !ok:
			hi = mid
		case tm >= at:
			hi = e
		default:
			lo = e + 1
		}
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if e, ok := t.gaps.next(max(lo, t.first), t.last); ok && t.msgs > 0 {
		return e
	}
	return t.last + 1
}

// probeTime returns the sequence and time of the first message in [from, end). If that message is
// damaged or was just removed, it tries later ones, skipping more each time.
func (t *Table) probeTime(from, end uint64) (seq uint64, tm int64, ok bool) {
	for step := uint64(1); from < end; step *= 2 {
		var sl *slot
		t.mu.RLock()
		if seq, ok = t.gaps.next(max(from, t.first), min(end-1, t.last)); ok {
			sl = t.slot(seq)
			if sl != nil {
				tm = sl.time
			}
		}
		t.mu.RUnlock()
		if !ok || sl != nil || t.disk == nil {
			return seq, tm, ok
		}
		if ms, _, err := t.disk.Metas(seq, seq, 1, nil); err == nil && len(ms) > 0 && ms[0].Err == nil {
			return seq, ms[0].Time, true
		} else if err == nil && len(ms) == 0 && t.Has(seq) {
			_ = t.errMissing(seq) // called only for its side effect of reporting the damage
		}
		step = min(step, (end-seq+1)/2)
		from = seq + step
	}
	return 0, 0, false
}
