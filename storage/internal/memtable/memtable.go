// Package memtable is the in-memory half of a message store. It tracks which sequences hold a
// message and the summary of every subject. It also holds the messages that the durable half, the
// [DiskStore], does not have yet. Without a disk store it is a complete store.
//
//	            ┌ State, Subjects: counters kept up to date
//	reads ──────┤ gaps: sequences without a message (authoritative)
//	            └ message n: active set ─► frozen set ─► disk store
//
//	Append, Remove ──► active set ──Freeze──► frozen set ──Checkpoint──► disk store
//
// Only the table decides whether message n exists. The disk store's messages and postings may
// include removed messages, because removals reach it late, but they never lack an existing one. A
// subject's postings are the list of its sequences.
//
// Locking: a single writer calls the methods that modify the table. No I/O happens under the lock,
// except that a removal may have to look up postings. A DiskStore must not call back into the
// table.
package memtable

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"petiole/storage"
)

// Meta describes a message without its contents.
type Meta struct {
	Seq     uint64
	Time    int64
	Subject string
	Size    uint64 // the message's size, as storage.Message.Size computes it; 0 if damage makes it unknown
	Err     error  // a *storage.CorruptError if the message is damaged; Time and Subject are then best guesses
}

// End is a sequence above all others. Many lookups return "through", the sequence up to which their
// result is complete. They return End there if no further results exist.
const End = math.MaxUint64

// DiskStore is the durable half of a message store. Its methods may be called from any goroutine.
type DiskStore interface {
	// Run appends to dst the stored messages in [from, to], in ascending order. It returns at least
	// one, and stops at about max messages or maxBytes bytes. The result is complete up to the
	// returned sequence, through. A damaged message ends the result, or is returned as the error if
	// it is the first. The messages' contents overwrite buf if they fit into its capacity.
	Run(from, to uint64, max, maxBytes int, dst []storage.Message, buf []byte) (msgs []storage.Message, through uint64, err error)
	// Fetch returns the stored messages among the ascending seqs, as many as fit maxBytes but at
	// least one. A damaged message ends the result, or is returned as the error if it is the first.
	Fetch(seqs []uint64, maxBytes int) ([]storage.Message, error)
	// Metas is like Run, but appends only metadata, and includes damaged messages.
	Metas(from, to uint64, max int, dst []Meta) (metas []Meta, through uint64, err error)
	// Size returns the size of a stored message, or 0 if that is unreadable. It unpacks nothing.
	Size(seq uint64) uint64
	// Posts appends to dst the sequences of the messages of the subject with that ID (its
	// postings), starting at from and in ascending order. It returns at least n if there are that
	// many. The result is complete up to the returned sequence, through, which is End if no more
	// follow.
	Posts(id, from uint64, n int, dst []uint64) (seqs []uint64, through uint64, err error)
	// Subject returns the summary of the named subject, or false if the store has none. After
	// storage.ErrCorrupt it is unknown whether the subject exists.
	Subject(name string) (s Subject, ok bool, err error)
	// SubjectsAfter appends to dst up to n subjects whose names sort after name, in order.
	SubjectsAfter(name string, n int, dst []Subject) ([]Subject, error)
	// Select appends to dst the subjects that pattern selects, in order, starting at the name from.
	// It examines about n names, and returns the name to continue from, or "" at the end.
	Select(pattern, from string, n int, dst []Subject) (subs []Subject, next string, err error)
	// PostsBefore appends to dst some of the subject's highest sequences that are at most upto, in
	// ascending order. The result is complete for the range [down, upto]. down is 0 if the subject
	// has no lower sequences.
	PostsBefore(id, upto uint64, dst []uint64) (seqs []uint64, down uint64, err error)
}

// Table implements the methods of storage.Store that read and change messages.
type Table struct {
	path string
	disk DiskStore // nil: everything is in memory

	mu        sync.RWMutex
	closed    bool
	msgs      uint64
	bytes     uint64
	first     uint64 // last+1 if there are no messages
	last      uint64
	firstTime int64
	lastTime  int64
	gaps      gapSet
	live      int // number of subjects with messages
	subjects  map[string]*subj
	// complete is set if all subjects are in memory. evictions counts how often subjects have been
	// evicted from memory. broken is the damage that makes the table refuse changes. The mutex
	// loading is held by loadAll while it runs.
	complete  bool
	evictions uint64
	broken    error
	loading   sync.Mutex
	absent    sums         // total messages and bytes of the subjects that are only on disk; unused if complete
	keep      int          // subjects are evicted from memory only if there are more than this; see shrink.go
	lookups   lookupCache  // recently read subjects that are not in the table
	names     *bloomFilter // Bloom filter of the subject names in the disk store; nil if not built
	// damage is the first damage that a removal worked around, and onDamage is called with it.
	// hidden caches, for each subject, the number and total size of the messages whose sizes are
	// unreadable.
	damage   error
	onDamage func(error)
	hidden   map[string]hidden
	onAny    func(error) // see OnAnyDamage
	// list holds every value of the map subjects, in insertion order, plus some subjects that no
	// longer exist. It is only appended to until it is replaced, which changes listGen. So pattern
	// matching can read a copy of the slice without the lock.
	list    []*subj
	listGen uint64
	nextID  uint64
	gen     uint64
	active  *set
	frozen  *set

	front        []Meta // cached metadata of the oldest messages on disk; only the table's writer uses it
	frontThrough uint64

	runs     runCache
	matches  matchCache
	counters counters
	totals   totals
	copier   copier
}

// New returns an empty table. disk must be an empty disk store, or nil to keep everything in
// memory. path names the store's file in errors.
func New(disk DiskStore, path string) *Table {
	t := &Table{
		path:     path,
		disk:     disk,
		first:    1,
		subjects: make(map[string]*subj),
		complete: true,
		keep:     keepSubjects,
		nextID:   1,
		gen:      1,
	}
	t.active = t.newSet(1)
	return t
}

func (t *Table) newSet(base uint64) *set {
	s := &set{gen: t.gen, base: base}
	if t.disk != nil {
		s.pages = make(map[uint64]*Page)
	}
	return s
}

func (t *Table) exists(seq uint64) bool {
	return seq >= t.first && seq <= t.last && !t.gaps.contains(seq)
}

// diskEnd returns the lowest sequence that may not be in the disk store yet.
func (t *Table) diskEnd() uint64 {
	switch {
	case t.disk == nil:
		return 0
	case t.frozen != nil:
		return t.frozen.base
	}
	return t.active.base
}

// slot returns the message at seq if it is still in memory, because no checkpoint has finished
// saving it. Otherwise it returns nil.
func (t *Table) slot(seq uint64) *slot {
	if seq >= t.active.base {
		return t.active.slot(seq)
	}
	if t.frozen != nil && seq >= t.frozen.base {
		return t.frozen.slot(seq)
	}
	return nil
}

func (t *Table) touch(s *subj) {
	if s.gen == t.gen {
		return
	}
	if t.frozen != nil && s.gen == t.frozen.gen {
		s.snap = &snapshot{gen: s.gen, sums: s.sums}
	}
	s.gen, s.charged = t.gen, false
	if t.disk != nil {
		t.active.dirty = append(t.active.dirty, s)
	}
}

// State returns the store's counters and sequence range.
func (t *Table) State() storage.State {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state()
}

func (t *Table) state() storage.State {
	st := storage.State{
		Msgs: t.msgs, Bytes: t.bytes, First: t.first, FirstTime: t.firstTime,
		Last: t.last, LastTime: t.lastTime, Subjects: t.live,
	}
	if t.msgs > 0 {
		st.Deleted = t.last - t.first + 1 - t.msgs
	}
	return st
}

// Append stores m; see storage.Store.
func (t *Table) Append(m storage.Message) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.writable(); err != nil {
		return 0, err
	}
	return t.append(&m)
}

// AppendAll stores the messages; see storage.Store.
func (t *Table) AppendAll(msgs []storage.Message) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.writable(); err != nil {
		return err
	}
	var s *subj
	for i := range msgs {
		m := &msgs[i]
		if s == nil || m.Subject != s.name {
			if s, err = t.subjectOf(m); err != nil {
				return err
			}
		}
		m.Seq = t.appendTo(s, m)
	}
	return nil
}

func (t *Table) append(m *storage.Message) (uint64, error) {
	s, err := t.subjectOf(m)
	if err != nil {
		return 0, err
	}
	return t.appendTo(s, m), nil
}

// subjectOf returns the subject of a new message, and adds it if it is new.
func (t *Table) subjectOf(m *storage.Message) (*subj, error) {
	if len(m.Subject) == 0 || len(m.Subject) > storage.MaxSubject {
		return nil, fmt.Errorf("store message: the subject has %d bytes, but must have 1 to %d", len(m.Subject), storage.MaxSubject)
	}
	s, err := t.lookup(m.Subject)
	if s == nil && err == nil {
		s = &subj{name: strings.Clone(m.Subject), id: t.nextID, recent: make([]uint64, 0, 2)}
		t.nextID++
		t.subjects[s.name] = s
		t.list = append(t.list, s)
	}
	return s, err
}

// appendTo stores m, whose subject is s, and returns its sequence.
func (t *Table) appendTo(s *subj, m *storage.Message) uint64 {
	seq := t.last + 1
	if m.Seq > seq {
		t.skip(m.Seq - 1)
		seq = m.Seq
	}
	t.touch(s)
	sl := t.active.add(seq)
	sl.subj, sl.time, sl.stamped = s, m.Time, m.Stamped
	t.active.stamped = t.active.stamped || m.Stamped
	sl.header, sl.data = t.copier.contents(m)
	if len(sl.header) == 0 {
		sl.header = nil
	}
	t.active.bytes += sl.cost()
	if t.frozen != nil && (s.msgs == 0 || t.live > t.keep) && !s.charged {
		s.charged = true
		t.active.bytes += subjectCost
	}
	size := m.Size()
	if s.msgs == 0 {
		s.first = seq
		t.live++
	}
	s.last = seq
	s.msgs++
	s.bytes += size
	s.recent = append(s.recent, seq)
	t.counters.note(s, seq, 1)
	t.totals.note(s, 1)
	if t.msgs == 0 {
		t.first, t.firstTime = seq, m.Time
	}
	t.msgs++
	t.bytes += size
	t.last, t.lastTime = seq, m.Time
	return seq
}

// Skip uses up sequences without storing messages under them; see storage.Store.
func (t *Table) Skip(seq uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return storage.ErrClosed
	}
	t.skip(seq)
	return nil
}

func (t *Table) skip(seq uint64) {
	if seq <= t.last {
		return
	}
	if t.msgs == 0 {
		t.first = seq + 1
	} else {
		t.gaps.skip(t.last+1, seq, t.gen, t.active.pages)
	}
	t.last = seq
}

// Remove deletes the message at seq; see storage.Store.
func (t *Table) Remove(seq uint64) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.writable(); err != nil {
		return 0, err
	}
	return t.remove(seq)
}

func (t *Table) remove(seq uint64) (uint64, error) { return t.removeOf(nil, seq) }

// removeOf is like remove. s is the message's subject, or nil if the caller does not know it.
func (t *Table) removeOf(s *subj, seq uint64) (size uint64, err error) {
	if !t.exists(seq) {
		return 0, storage.ErrNotFound
	}
	if s != nil {
		size = t.sizeOf(seq)
	}
	if size == 0 {
		s, size, err = t.owner(seq)
	}
	if err != nil {
		return 0, fmt.Errorf("remove message %d: %w", seq, err)
	}
	// A damaged message's size may be a guess, and its subject may be unknown. When a subject's
	// last message is removed, subtract all of the subject's remaining bytes. That corrects earlier
	// wrong guesses, so that the subjects' counters still add up to the totals.
	if s != nil {
		t.touch(s)
		size = min(size, s.bytes)
		if s.msgs == 1 {
			size = s.bytes
		}
		s.msgs--
		s.bytes -= size
	}
	t.msgs--
	t.bytes -= min(size, t.bytes)
	t.unlink(s, seq)
	if err := t.settleFirst(); err != nil || s == nil {
		return size, err
	}
	return size, t.settle(s, seq)
}

// unlink removes the existing sequence seq of the subject s, whether it is in memory or on disk.
func (t *Table) unlink(s *subj, seq uint64) {
	t.counters.note(s, seq, -1)
	t.totals.note(s, -1)
	if seq >= t.active.base {
		t.active.remove(seq)
	} else if seq != t.first {
		// Record the removal for the next checkpoint. That is unnecessary for the first message,
		// because a checkpoint deletes everything below the new first sequence.
		t.active.removed = append(t.active.removed, seq)
		t.active.bytes += removedCost
	}
	switch {
	case t.msgs == 0:
		t.first, t.firstTime, t.bytes = t.last+1, 0, 0
		t.gaps.forget(t.first, t.active.pages)
	case seq == t.first:
		t.first, _ = t.gaps.next(seq+1, t.last)
		t.firstTime = 0
		t.gaps.forget(t.first, t.active.pages)
	default:
		if p := t.gaps.mark(seq, t.gen, t.active.pages); t.disk == nil && p.full(seq) {
			t.gaps.fold(seq >> pageShift)
		}
	}
}

// settleFirst updates the recorded time of the store's first message, after another message has
// become the first.
func (t *Table) settleFirst() error {
	if t.msgs == 0 || t.firstTime != 0 {
		return nil
	}
	tm, err := t.timeOf(t.first)
	if err != nil && t.noteDamage(err) {
		// The first message's time is unreadable. Use the time of the newest message, so that
		// nothing expires early.
		tm, err = t.lastTime, nil
	}
	t.firstTime = tm
	return err
}

// errTooFewMessages means that a subject has fewer messages than its counter shows. Damage in
// several places has made its remaining messages impossible to identify.
var errTooFewMessages = fmt.Errorf("messages of a subject: %w", storage.ErrCorrupt)

// settle updates a subject's first and last sequence after its message seq was removed.
func (t *Table) settle(s *subj, seq uint64) error {
	err := t.settleEnds(s, seq)
	if err == errTooFewMessages {
		// Damage hides the subject's remaining messages. Treat the subject as empty until a repair.
		t.noteDamage(err)
		s.msgs, err = 0, nil
	}
	if err != nil {
		return err
	}
	if s.msgs == 0 {
		t.live--
		delete(t.hidden, s.name)
		s.first, s.last, s.bytes = 0, 0, 0
		s.recent, s.ahead = s.recent[:0], nil
		if t.disk == nil {
			t.drop(s)
			if t.sparse() {
				t.list = withoutDropped(t.list, len(t.subjects))
				t.listGen++
			}
		}
		return nil
	}
	s.cutRecent(s.first)
	if n := len(s.recent); n > 64 && uint64(n/2) > s.msgs {
		s.recent = slices.DeleteFunc(s.recent, func(q uint64) bool { return !t.exists(q) })
	}
	return nil
}

// settleEnds finds the new first or last sequence of subject s, if the removed message seq was its
// first or last.
func (t *Table) settleEnds(s *subj, seq uint64) error {
	if s.msgs == 0 {
		return nil
	}
	var err error
	if seq == s.first {
		if s.msgs == 1 {
			s.first = s.last
		} else {
			s.first, err = t.nextOf(s, seq+1)
		}
	}
	if seq == s.last && err == nil {
		if s.msgs == 1 {
			s.last = s.first
		} else {
			s.last, err = t.prevOf(s, seq-1)
		}
	}
	return err
}

// nextOf returns the sequence of the first existing message of subject s at or after from.
func (t *Table) nextOf(s *subj, from uint64) (uint64, error) {
	for end := t.diskEnd(); from < end && (len(s.recent) == 0 || from < s.recent[0]); {
		a := s.ahead
		if a == nil {
			a = &postingsWindow{}
			s.ahead = a
		}
		if from < a.from || from > a.through {
			seqs, through, err := t.posts(s, from, end-1, 1, a.seqs[:0])
			if err != nil {
				s.ahead = nil
				return 0, err
			}
			// Cache the disk store's answer only for sequences below end. From end on, the table's
			// memory is authoritative, although a running checkpoint may already have written some
			// of those sequences.
			*a = postingsWindow{seqs: seqs, from: from, through: min(through, end-1)}
		}
		for i, q := range a.seqs {
			if q >= from && t.exists(q) {
				a.seqs, a.from = a.seqs[i:], from
				return q, nil
			}
		}
		from = a.through + 1
		s.ahead = nil
	}
	for _, q := range s.recent[s.searchRecent(from):] {
		if t.exists(q) {
			return q, nil
		}
	}
	return 0, errTooFewMessages
}

// prevOf returns the sequence of the last existing message of subject s at or below upto.
func (t *Table) prevOf(s *subj, upto uint64) (uint64, error) {
	for i := s.searchRecent(upto + 1); i > 0; i-- {
		if t.exists(s.recent[i-1]) {
			return s.recent[i-1], nil
		}
	}
	for t.disk != nil && upto >= max(t.first, s.first) {
		seqs, down, err := t.postsBefore(s, upto)
		if err != nil {
			return 0, err
		}
		for i := len(seqs); i > 0; i-- {
			if t.exists(seqs[i-1]) {
				return seqs[i-1], nil
			}
		}
		if down == 0 {
			break
		}
		upto = down - 1
	}
	return 0, errTooFewMessages
}

// meta returns the metadata of a message in the disk store.
func (t *Table) meta(seq uint64) (Meta, error) {
	if len(t.front) > 0 && t.front[0].Seq <= seq && seq <= t.frontThrough {
		if i, ok := slices.BinarySearchFunc(t.front, seq, func(m Meta, q uint64) int {
			switch {
			case m.Seq < q:
				return -1
			case m.Seq > q:
				return 1
			}
			return 0
		}); ok {
			return t.front[i], nil
		}
	}
	if seq != t.first {
		ms, _, err := t.disk.Metas(seq, seq, 1, nil)
		if err != nil {
			return Meta{}, err
		}
		if len(ms) == 0 {
			return Meta{Seq: seq, Err: t.errMissing(seq)}, nil
		}
		return ms[0], nil
	}
	var err error
	t.front, t.frontThrough, err = t.disk.Metas(seq, t.diskEnd()-1, 256, t.front[:0])
	if err != nil && t.noteDamage(err) { // the damage may be in a later message, so retry with seq alone
		t.front, t.frontThrough, err = t.disk.Metas(seq, seq, 1, t.front[:0])
	}
	if err != nil {
		t.front = nil
		return Meta{}, err
	}
	if len(t.front) == 0 || t.front[0].Seq != seq {
		return Meta{Seq: seq, Err: t.errMissing(seq)}, nil
	}
	return t.front[0], nil
}

// errMissing returns the error for a message that should exist but was not found. The error's Seq
// field is unset, so that readers do not skip the message: it may be intact and only unreachable in
// the file's tree, so a repair may still find it.
func (t *Table) errMissing(seq uint64) error {
	err := &storage.CorruptError{File: t.path, Reason: fmt.Sprintf("message %d should be there and is not", seq)}
	t.reportDamage(err)
	return err
}

func (t *Table) timeOf(seq uint64) (int64, error) {
	if sl := t.slot(seq); sl != nil {
		return sl.time, nil
	}
	if t.disk == nil {
		return 0, t.errMissing(seq)
	}
	m, err := t.meta(seq)
	if err == nil && m.Time == 0 {
		err = m.Err // the time is unreadable
	}
	return m.Time, err
}

// sizeOf returns the size of the message at seq, or 0 if that is unreadable.
func (t *Table) sizeOf(seq uint64) uint64 {
	if sl := t.slot(seq); sl != nil {
		return sl.size()
	}
	if t.disk == nil {
		return 0
	}
	if seq > max(t.first, t.frontThrough) { // meta would read this message alone
		return t.disk.Size(seq)
	}
	if m, err := t.meta(seq); err == nil && m.Err == nil {
		return m.Size
	}
	return 0
}

// owner returns the subject and the size of the message at seq. The subject is nil if damage makes
// it impossible to determine.
func (t *Table) owner(seq uint64) (*subj, uint64, error) {
	if sl := t.slot(seq); sl != nil {
		return sl.subj, sl.size(), nil
	}
	if t.disk == nil {
		return nil, 0, t.errMissing(seq)
	}
	m, err := t.meta(seq)
	if err != nil {
		if !t.noteDamage(err) {
			return nil, 0, err
		}
		m = Meta{Seq: seq, Err: err}
	}
	if m.Err == nil {
		s, err := t.lookup(m.Subject)
		if err != nil || s != nil {
			return s, m.Size, err
		}
	}
	if err := t.loadAllLocked(); err != nil {
		return nil, 0, err
	}
	s := t.subjects[m.Subject]
	// The message is damaged but must still be removable. Find its subject through the index of
	// each subject's sequences.
	size := func(s *subj) uint64 {
		if m.Size > 0 {
			return m.Size
		}
		t.noteDamage(m.Err)
		return t.hiddenSize(s)
	}
	has := func(s *subj) (bool, error) {
		if s == nil || s.msgs == 0 || seq < s.first || seq > s.last {
			return false, nil
		}
		if i := s.searchRecent(seq); i < len(s.recent) && s.recent[i] == seq {
			return true, nil
		}
		seqs, _, err := t.disk.Posts(s.id, seq, 1, nil)
		return err == nil && len(seqs) > 0 && seqs[0] == seq, err
	}
	if ok, err := has(s); err != nil {
		return s, m.Size, err
	} else if ok {
		return s, size(s), nil
	}
	for _, s := range t.list {
		if t.subjects[s.name] != s {
			continue
		}
		if ok, err := has(s); err != nil {
			return s, m.Size, err
		} else if ok {
			return s, size(s), nil
		}
	}
	// The message's subject cannot be determined, because the index of each subject's sequences is
	// damaged too.
	t.noteDamage(m.Err)
	return nil, m.Size, nil
}

// Purge deletes messages; see storage.Store.
func (t *Table) Purge(pattern string, upto, keep uint64) (uint64, error) {
	if pattern != "" && pattern != ">" && storage.HasWildcard(pattern) {
		if err := t.loadAll(); err != nil {
			return 0, fmt.Errorf("purge: %w", err)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if upto == 0 || upto > t.last {
		upto = t.last + 1
	}
	everything := pattern == "" || pattern == ">"
	if err := t.writable(); err != nil && (t.closed || !everything || keep > 0 || upto <= t.last) {
		return 0, err // only a partial purge fails here: a full purge works despite damage, because it keeps no messages
	}
	if t.msgs == 0 {
		return 0, nil
	}
	if everything {
		return t.purgeFront(upto, keep)
	}
	subs, err := t.matchLocked(pattern)
	if err != nil {
		return 0, fmt.Errorf("purge: %w", err)
	}
	var whole []*subj // subjects that are purged entirely
	var part []*subj
	for _, s := range subs {
		switch {
		case s.msgs == 0 || s.first >= upto:
		case s.last < upto && keep == 0:
			whole = append(whole, s)
		default:
			part = append(part, s)
		}
	}
	if len(whole) == t.live && len(whole) > 0 {
		return t.purgeAll(), nil
	}
	var n uint64
	for _, s := range whole {
		k, err := t.purgeSubject(s)
		n += k
		if err != nil {
			return n, err
		}
	}
	var seqs []uint64
	for _, s := range part {
		var err error
		if seqs, err = t.seqsOf(s, upto, seqs); err != nil {
			return n, err
		}
	}
	var only *subj
	if len(part) == 1 {
		only = part[0]
	} else {
		slices.Sort(seqs)
	}
	if uint64(len(seqs)) <= keep {
		return n, nil
	}
	for _, q := range seqs[:uint64(len(seqs))-keep] {
		if _, err := t.removeOf(only, q); err != nil {
			return n, fmt.Errorf("purge: %w", err)
		}
		n++
	}
	return n, nil
}

// purgeFront deletes the messages below upto, except for the last keep of them.
func (t *Table) purgeFront(upto, keep uint64) (uint64, error) {
	if upto <= t.first {
		return 0, nil
	}
	below := upto - t.first - t.gaps.count(t.first, upto-1)
	if below <= keep {
		return 0, nil
	}
	below -= keep
	if below == t.msgs {
		return t.purgeAll(), nil
	}
	for n := range below {
		// Release the lock every 256 messages, so that a long purge does not block readers.
		if n%256 == 255 {
			t.mu.Unlock()
			t.mu.Lock()
		}
		if _, err := t.remove(t.first); err != nil {
			return n, fmt.Errorf("purge: %w", err)
		}
	}
	return below, nil
}

func (t *Table) purgeAll() uint64 {
	n := t.msgs
	t.msgs, t.bytes, t.live = 0, 0, 0
	t.first, t.firstTime = t.last+1, 0
	t.gaps = gapSet{}
	t.counters.invalidate()
	t.totals = nil
	t.subjects = make(map[string]*subj)
	t.lookups = lookupCache{}
	t.complete, t.names = true, nil // the subjects on disk are purged too, so no lookup needs the disk store
	t.broken, t.damage, t.hidden = nil, nil, nil
	t.evictions++
	t.list = nil
	t.listGen++
	t.matches.forget(t.listGen)
	t.front = nil
	t.active.release()
	a := t.newSet(t.first)
	a.purged = true
	t.active = a
	return n
}

// purgeSubject deletes all messages of s, of which there is at least one.
func (t *Table) purgeSubject(s *subj) (uint64, error) {
	seqs, err := t.seqsOf(s, s.last+1, nil)
	if err != nil {
		return 0, err
	}
	t.touch(s)
	t.bytes -= min(s.bytes, t.bytes)
	for _, q := range seqs {
		t.msgs--
		t.unlink(s, q)
	}
	s.msgs = 0
	if err := t.settle(s, s.last); err != nil {
		return uint64(len(seqs)), err
	}
	return uint64(len(seqs)), t.settleFirst()
}

// seqsOf appends to dst the sequences below upto of the existing messages of subject s, in
// ascending order.
func (t *Table) seqsOf(s *subj, upto uint64, dst []uint64) ([]uint64, error) {
	from, had := s.first, len(dst)
	recent := s.recent[s.searchRecent(from):]
	end := t.diskEnd()
	if len(recent) > 0 {
		end = min(end, recent[0])
	}
	for from < min(end, upto) {
		n := len(dst)
		var through uint64
		var err error
		if dst, through, err = t.posts(s, from, min(end, upto)-1, 1024, dst); err != nil {
			return dst[:had], err
		}
		kept := dst[:n]
		for _, q := range dst[n:] {
			if q < upto && q < end && t.exists(q) {
				kept = append(kept, q)
			}
		}
		dst = kept
		if through == End {
			break
		}
		from = through + 1
	}
	for _, q := range recent {
		if q < upto && t.exists(q) {
			dst = append(dst, q)
		}
	}
	return dst, nil
}

// TableBytes returns the memory held by changes that are not checkpointed.
func (t *Table) TableBytes() int64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	n := t.active.bytes
	if t.frozen != nil {
		n += t.frozen.bytes
	}
	return n
}

// Close makes all later calls fail with storage.ErrClosed.
func (t *Table) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// Closed reports whether Close has been called.
func (t *Table) Closed() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.closed
}
