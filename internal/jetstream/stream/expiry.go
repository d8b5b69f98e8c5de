package stream

import (
	"container/heap"
	"errors"
	"fmt"
	"math"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// ttls tracks the messages that have a per-message TTL.
type ttls struct {
	heap  ttlHeap
	never map[uint64]struct{} // messages that maximum age does not remove
	// agingFrom speeds up the search for the first message that max_age applies to: no such message
	// has a lower sequence.
	agingFrom uint64
	look      int  // index in heap at which pruneTTLs continues to look for entries of removed messages
	complete  bool // all stored messages have been checked for a TTL
}

type ttlEntry struct {
	at  int64 // expiry time on the age clock
	seq uint64
}

type ttlHeap []ttlEntry

func (h ttlHeap) Len() int { return len(h) }
func (h ttlHeap) Less(i, j int) bool {
	if h[i].at != h[j].at {
		return h[i].at < h[j].at
	}
	// Delete markers are stored in expiry order, so that order must not depend on the heap's
	// history.
	return h[i].seq < h[j].seq
}
func (h ttlHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *ttlHeap) Push(x any)   { *h = append(*h, x.(ttlEntry)) }
func (h *ttlHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	*h = old[:len(old)-1]
	return x
}

func (t *ttls) add(seq uint64, stored int64, ttl time.Duration) {
	if ttl == neverTTL {
		if t.never == nil {
			t.never = map[uint64]struct{}{}
		}
		t.never[seq] = struct{}{}
		return
	}
	heap.Push(&t.heap, ttlEntry{at: after(stored, ttl), seq: seq})
}

// after returns t plus d, or math.MaxInt64 on overflow.
func after(t int64, d time.Duration) int64 {
	if t > math.MaxInt64-int64(d) {
		return math.MaxInt64
	}
	return t + int64(d)
}

// pruneTTLs drops the TTL heap's entries for removed messages, once such entries are the majority.
// They accumulate because messages with a long TTL are often replaced well before they expire. Each
// call checks only a few entries, so that no record pays for a full scan.
func (m *Machine) pruneTTLs() {
	const few = 4
	limit := 2*m.store.State().Msgs + 1024
	if t := &m.ttls; uint64(len(t.heap)) > limit {
		for range few {
			t.look %= len(t.heap)
			if m.store.Has(t.heap[t.look].seq) {
				t.look++
			} else {
				heap.Remove(&t.heap, t.look)
			}
		}
	}
	if t := &m.ttls; uint64(len(t.never)) > limit {
		left := few
		for seq := range t.never {
			if !m.store.Has(seq) {
				delete(t.never, seq)
			}
			left--
			if left == 0 {
				break
			}
		}
	}
}

// scanTTLs reads all messages to find those with a time to live.
func (m *Machine) scanTTLs() error {
	m.ttls = ttls{complete: true}
	m.index.reset()
	return m.readTTLs(0)
}

// findTTLs reads the next n messages to find those with a time to live. It returns the number of
// messages read.
func (m *Machine) findTTLs(rm *Removal, n uint64) (looked int, err error) {
	next := rm.keep + 1
	err = storage.RangeIntact(m.store, rm.below, func(msg storage.Message) bool {
		if msg.Seq > rm.keep {
			return false
		}
		if uint64(looked) == n {
			next = msg.Seq
			return false
		}
		looked++
		if ttl := headerTTL(msg.Header); ttl != 0 && !m.ttls.complete {
			m.addTTL(&msg, m.ages.stored(msg.Seq, msg.Time), ttl)
		}
		return true
	})
	rm.below = next
	return looked, err
}

// ageExemptFrom returns the sequence from which on max_age must not remove messages. That is the
// first message that an export protects, or the first that has not been checked for a TTL yet.
func (m *Machine) ageExemptFrom() uint64 {
	for i := range m.removals.list {
		if rm := &m.removals.list[i]; rm.kind == findTTLs {
			return min(rm.below, m.holds.guardedFrom())
		}
	}
	return m.holds.guardedFrom()
}

// NextExpiry returns the age clock time of the next expiry. It returns false if nothing is going to
// expire in the current state.
func (m *Machine) NextExpiry() (int64, bool) {
	next, ok := int64(0), false
	if m.cfg.MaxAge > 0 {
		if first, found := m.firstAging(); found && first.Seq < m.ageExemptFrom() {
			next, ok = after(m.ages.stored(first.Seq, first.Time), m.cfg.MaxAge), true
		}
	}
	m.nextTTL()
	if len(m.ttls.heap) > 0 && (!ok || m.ttls.heap[0].at < next) {
		next, ok = m.ttls.heap[0].at, true
	}
	if at, keeps := m.holds.nextRelease(); keeps && (!ok || at < next) {
		next, ok = at, true
	}
	return next, ok
}

// nextTTL drops the entries of removed messages from the top of the TTL heap. A purge can leave
// millions of such entries, so each call drops only some. At worst, the remaining ones cause Expire
// records that remove nothing.
func (m *Machine) nextTTL() {
	h := &m.ttls.heap
	for n := 0; n < maxExpire && len(*h) > 0 && !m.store.Has((*h)[0].seq); n++ {
		heap.Pop(h)
	}
	if len(*h) > maxExpire && m.store.State().Msgs == 0 {
		*h = nil
	}
}

// TTL returns how long the stream keeps a message with the given header. 0 means forever.
func TTL(cfg *api.StreamConfig, header []byte) time.Duration {
	life := max(cfg.MaxAge, 0)
	if !cfg.AllowMsgTTL {
		return life
	}
	switch ttl := headerTTL(header); {
	case ttl == neverTTL:
		return 0
	case ttl > 0 && (life == 0 || ttl < life):
		return ttl
	}
	return life
}

// Expired reports whether a message has expired at the age clock time now. The message stays in the
// store until an Expire record removes it.
func (m *Machine) Expired(msg *storage.Message, now int64) bool {
	life := TTL(&m.cfg, msg.Header)
	return life > 0 && after(m.ages.stored(msg.Seq, msg.Time), life) <= now
}

// SkipExpired returns the sequence at which to continue reading after the expired message seq. If only
// maximum age applies, it skips all expired messages.
func (m *Machine) SkipExpired(seq uint64, now int64) uint64 {
	if m.cfg.MaxAge <= 0 || m.cfg.AllowMsgTTL {
		return seq + 1
	}
	return max(seq+1, m.ages.below(now-int64(m.cfg.MaxAge), m.store.State(), m.store.SeqAtTime))
}

const (
	// maxExpire limits how many messages one Expire record lists or examines individually. Each
	// message may cost several file lookups, during which other streams wait.
	maxExpire = 512
	// maxAged limits how many messages one Expire record removes as a range of sequences. It is
	// higher than maxExpire, because these messages only need to be counted. Removing all of a
	// stream's messages is cheap and has no limit.
	maxAged = 8 * maxExpire
)

// Due returns the record that removes the expired messages. wall and now are the current values of
// the wall clock and the age clock.
func (m *Machine) Due(wall, now int64) *command.Expire {
	c := m.due(now, maxExpire)
	c.Time, c.Aged = wall, now
	if m.ages.even() {
		c.Now = wall
	}
	return c
}

func (m *Machine) due(now int64, most int) *command.Expire {
	c := new(command.Expire)
	if age := int64(m.cfg.MaxAge); age > 0 && now > age {
		if first, ok := m.firstAging(); ok && first.Seq < m.ageExemptFrom() && m.ages.stored(first.Seq, first.Time) <= now-age {
			// The first message has expired, so always include it, whatever the timestamps of the
			// later messages suggest.
			c.Below = max(m.ages.below(now-age, m.store.State(), m.store.SeqAtTime), first.Seq+1)
			if most != math.MaxInt {
				c.Below = m.cutAged(first.Seq, c.Below)
			}
		}
	}
	h := &m.ttls.heap
	var due []ttlEntry
	for len(*h) > 0 && (*h)[0].at <= now && len(due) < most {
		due = append(due, heap.Pop(h).(ttlEntry))
	}
	for _, e := range due { // put the entries back: they must stay in the heap until the Expire record is applied
		heap.Push(h, e)
		c.Seqs = append(c.Seqs, e.seq)
	}
	return c
}

// cutAged shortens the range of expired messages, which starts at first and ends before below,
// until one record can remove all of it. It returns the new value for below.
func (m *Machine) cutAged(first, below uint64) uint64 {
	st, most := m.store.State(), uint64(maxAged)
	if m.agesUniformly() && below > st.Last {
		return below
	}
	if !m.agesUniformly() {
		most = maxExpire
	}
	for below-first > most && m.below("", below)-m.below("", first) > most {
		below -= (below - first) / 2
	}
	return below
}

// agesUniformly reports whether max_age applies to all messages alike, with none exempt. The result
// must be the same on a replica that has restarted. A restart changes ttls.never in two ways, which
// must not affect the result: it drops the entries of removed messages, and it adds the messages
// that an unfinished findTTLs scan has not reached yet.
func (m *Machine) agesUniformly() bool {
	if m.cfg.SubjectDeleteMarkerTTL > 0 || m.removing(findTTLs) {
		return false
	}
	for seq := range m.ttls.never {
		if m.firstRules() || m.store.Has(seq) { // version 1 of the replay rules also counts messages that have been removed
			return false
		}
		delete(m.ttls.never, seq)
	}
	return true
}

// firstAging returns the sequence and time of the first message that maximum
// age applies to.
func (m *Machine) firstAging() (storage.Message, bool) {
	st := m.store.State()
	if st.Msgs == 0 {
		return storage.Message{}, false
	}
	if len(m.ttls.never) == 0 {
		return storage.Message{Seq: st.First, Time: st.FirstTime}, true
	}
	for seq := max(st.First, m.ttls.agingFrom); ; seq++ {
		if _, never := m.ttls.never[seq]; never { // this message never expires, so skip it without reading it; it may already have been removed
			continue
		}
		msg, err := m.store.LoadNext(storage.Filter{}, seq)
		if bad, damaged := storage.Damaged(err); damaged {
			seq = bad
			continue
		}
		if err != nil {
			m.ttls.agingFrom = max(m.ttls.agingFrom, seq)
			return storage.Message{}, false
		}
		if _, never := m.ttls.never[msg.Seq]; !never {
			m.ttls.agingFrom = msg.Seq
			return msg, true
		}
		seq = msg.Seq
	}
}

// expire removes the messages that an Expire record names. It ignores deny_delete and deny_purge,
// because an expired message that stayed would cause new Expire records forever.
func (m *Machine) expire(c *command.Expire, r *Result) error {
	if m.cfg.Sealed && m.firstRules() {
		return nil
	}
	if c.Aged == 0 {
		d := m.due(c.Now, math.MaxInt)
		c.Time, c.Below, c.Seqs = c.Now, d.Below, d.Seqs
	} else {
		m.ages.tick(c.Time, c.Aged, m.store.State().Last+1, m.lastTime)
	}
	if err := m.releaseSpare(r); err != nil {
		return err
	}
	c.Below = min(c.Below, m.ageExemptFrom())
	if err := m.expireAged(c, r); err != nil {
		return err
	}
	for _, seq := range c.Seqs {
		if err := m.removeExpired(seq, c.Time, r); err != nil && !errors.Is(err, storage.ErrNotFound) {
			return err
		}
	}
	m.nextTTL()
	m.index.review(int(min(r.Removed, maxAged)), m.store.Has)
	m.ages.forget(m.store.State().First)
	return nil
}

// removeExpired removes one message. If it was the last of its subject and delete markers are
// enabled, a marker replaces it. A sealed stream gets no markers.
func (m *Machine) removeExpired(seq uint64, now int64, r *Result) error {
	last := ""
	if m.cfg.SubjectDeleteMarkerTTL > 0 && !m.cfg.Sealed {
		msg, err := m.store.Load(seq)
		if _, damaged := storage.Damaged(err); err != nil && !damaged {
			return fmt.Errorf("expiring message %d: %w", seq, err)
		}
		if ss, ok := m.store.Subject(msg.Subject); ok && ss.Msgs == 1 && !isMarker(msg.Header) {
			last = msg.Subject
		}
	}
	if last == "" {
		m.removingLast(seq)
	}
	if err := m.remove(seq); err != nil {
		return err
	}
	r.Removed++
	if last == "" {
		return nil
	}
	ttl := m.cfg.SubjectDeleteMarkerTTL.Truncate(time.Second)
	marker := storage.Message{
		Time: max(now, m.lastTime), Subject: last,
		Header: []byte("NATS/1.0\r\n" + headerMarker + ": MaxAge\r\n" + HeaderTTL + ": " + ttl.String() + "\r\n" + HeaderRollup + ": sub\r\n\r\n"),
	}
	if err := m.append(&marker, m.ages.at(now), ttl); err != nil {
		return err
	}
	if m.lastID != "" {
		m.lastID, m.dirtyLastID = "", true
	}
	return m.enforceTotals(marker.Size(), r)
}

// expireAged removes the messages that have reached the maximum age.
func (m *Machine) expireAged(c *command.Expire, r *Result) error {
	st := m.store.State()
	if st.Msgs == 0 || c.Below <= st.First {
		return nil
	}
	if m.agesUniformly() {
		m.countDropped(st.First, c.Below-1)
		m.expiringKeys(c.Below)
		n, err := m.doPurge("", c.Below, 0)
		r.Removed += n
		if err != nil {
			return fmt.Errorf("expiring messages below %d: %w", c.Below, err)
		}
		return nil
	}
	// Start no earlier than agingFrom, because max_age applies to no message below it.
	for seq := max(st.First, m.ttls.agingFrom); ; {
		if _, never := m.ttls.never[seq]; never && seq < c.Below {
			seq++
			continue
		}
		msg, err := m.store.LoadNext(storage.Filter{}, seq)
		if bad, damaged := storage.Damaged(err); damaged {
			// The damaged message's timestamp is unreadable, so it expires with its neighbours.
			msg, err = storage.Message{Seq: bad}, nil
		}
		if errors.Is(err, storage.ErrEOF) || err == nil && msg.Seq >= c.Below {
			return nil
		}
		if err != nil {
			return fmt.Errorf("expiring messages below %d: %w", c.Below, err)
		}
		if _, never := m.ttls.never[msg.Seq]; !never {
			m.countDropped(msg.Seq, msg.Seq)
			if err := m.removeExpired(msg.Seq, c.Time, r); err != nil {
				return err
			}
		}
		seq = msg.Seq + 1
	}
}
