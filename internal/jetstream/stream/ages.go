package stream

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// TimeIndexEntry records when a range of messages was stored, on the age clock. That clock advances
// steadily even when the wall clock jumps. An entry covers the sequences from First up to the next
// entry.
type TimeIndexEntry struct {
	First uint64 `json:"first"`
	// Begin is when the entry's first message was stored. All messages of the previous entry were
	// stored by then.
	Begin int64 `json:"begin"`
	// Ahead is how far the age clock is ahead of the wall clock, in nanoseconds.
	Ahead int64 `json:"ahead"`
	// Until is a time by which all of the entry's messages were stored. If it is 0, each message
	// was stored at its timestamp plus Ahead.
	Until int64 `json:"until,omitempty"`
}

// ages is the time index, which tracks how long messages have been stored. Timestamps cannot do
// that: messages from an edge carry the edge's time, and the wall clock can jump. The leader uses
// the index only to choose the messages for an Expire record, and that record names them
// explicitly. So the index may be inexact, but it must never make a message expire early.
type ages struct {
	now     int64            // the time on the age clock in the latest record that carried one; 0: none has
	wall    int64            // the time on the wall clock in the same record
	entries []TimeIndexEntry // sorted by First; the first entry's First is 0
	dirty   bool             // changed since the last checkpoint
	kept    bool             // the index was loaded from a checkpoint
	from    uint64           // first sequence stored after a record first carried the times of both clocks
	// through is the stream's last sequence at the last checkpoint. It is set only if the newest
	// entry had an Until time at that checkpoint, and is 0 otherwise. After a restart it shows up
	// to which message that entry applies.
	through uint64
}

// LastClock returns the times of the age clock and the wall clock from the latest record that
// carried them, or zeros if no record has.
func (m *Machine) LastClock() (aged, wall int64) { return m.ages.now, m.ages.wall }

// Ahead returns how far the age clock is currently ahead of the wall clock, according to the time
// index.
func (m *Machine) Ahead() int64 { return m.ages.ahead() }

func (a *ages) ahead() int64 { return a.entries[len(a.entries)-1].Ahead }

// FirstIndexed returns the first sequence that the time index covers. Earlier messages have only their
// timestamps. A result of 1 or less means that there are no such messages.
func (m *Machine) FirstIndexed() uint64 {
	switch a := &m.ages; {
	case a.kept:
		return 0
	case a.now != 0:
		return a.from
	}
	return m.store.State().Last + 1
}

// BackfillAges extends the time index to the messages below the sequence next, which it does not
// cover yet. old holds the entries for these messages. last is the age clock time at which the
// newest of them was stored.
func (m *Machine) BackfillAges(old []TimeIndexEntry, next uint64, last int64) {
	a := &m.ages
	if len(old) == 1 && old[0].Ahead == a.entries[0].Ahead {
		return // the timestamps already give the right ages
	}
	marks := slices.Clone(old)
	if len(a.entries) == 1 || a.entries[1].First > next {
		marks = append(marks, TimeIndexEntry{First: next, Begin: last, Ahead: a.entries[0].Ahead})
	}
	a.entries, a.dirty = append(marks, a.entries[1:]...), true
	m.scheduleTTLs()
}

// reach returns the value that a checkpoint saves in a.through, if the stream's last sequence is
// last.
func (a *ages) reach(last uint64) uint64 {
	if a.entries[len(a.entries)-1].Until == 0 {
		return 0
	}
	return last
}

// adopt starts a new time index entry if the store has messages after the sequence a.through. An
// older version has stored such messages without indexing them, so the new entry takes their ages
// from their timestamps.
func (a *ages) adopt(last uint64) {
	if m := a.entries[len(a.entries)-1]; a.through >= max(m.First, 1) && last > a.through {
		a.push(TimeIndexEntry{First: a.through + 1, Begin: m.Until, Ahead: m.Ahead})
	}
}

const (
	// maxTimeEntries limits the size of the time index. Above it, the two adjacent entries that
	// span the least time are merged.
	maxTimeEntries = 128
	// maxLate is the tolerance of the time index: a message may appear this much younger than it
	// is, and so expire this much later. Without a tolerance, the index would need an entry per
	// message. Streams with a short maximum age use a smaller one.
	maxLate = time.Second
)

func late(maxAge time.Duration) int64 {
	if maxAge > 0 {
		return int64(min(maxAge/maxTimeEntries, maxLate))
	}
	return int64(maxLate)
}

// tick stores new times of the wall clock (wall) and the age clock (now). next is the sequence that
// the next message will get, and time is the timestamp of the last stored message.
func (a *ages) tick(wall, now int64, next uint64, time int64) {
	if a.now == 0 {
		a.from = next
	}
	a.now, a.wall, a.dirty = now, wall, true
	turned := a.entries[len(a.entries)-1].Ahead != now-wall
	if turned || a.stored(next-1, time) > now+int64(maxLate) { // the offset between the clocks has changed, or a power cut has set the age clock back
		a.push(TimeIndexEntry{First: next, Begin: now, Ahead: now - wall})
	}
}

// add indexes a message. time is its timestamp, and stored is its store time on the age clock.
func (a *ages) add(seq uint64, time, stored, late int64) {
	last := &a.entries[len(a.entries)-1]
	by := time + last.Ahead - stored // how much younger than its true age the message would appear if judged by its timestamp
	even := by >= 0 && by <= late
	switch {
	case even && last.Until == 0:
	case last.Until != 0 && stored-last.Begin <= late:
		if stored > last.Until {
			last.Until, a.dirty = stored, true
		}
	case even:
		a.push(TimeIndexEntry{First: seq, Begin: stored, Ahead: last.Ahead})
	default:
		a.push(TimeIndexEntry{First: seq, Begin: stored, Ahead: last.Ahead, Until: max(stored, 1)})
	}
}

func (a *ages) push(m TimeIndexEntry) {
	a.dirty = true
	n := len(a.entries)
	// If the clock was set back, older entries may begin after the new one. Lower their times to keep
	// the index sorted.
	for i := n - 1; i > 0 && a.entries[i].Begin > m.Begin; i-- {
		a.entries[i].Begin = m.Begin
	}
	if a.entries[n-1].First == m.First { // the last entry covers no message, so the new one replaces it
		a.entries[n-1] = m
		return
	}
	a.entries = append(a.entries, m)
	if n < maxTimeEntries {
		return
	}
	// Never merge the last entry, which has no end yet.
	best := 0
	for i := range n - 2 {
		if a.entries[i+2].Begin-a.entries[i].Begin < a.entries[best+2].Begin-a.entries[best].Begin {
			best = i
		}
	}
	a.entries[best].Ahead, a.entries[best].Until = a.entries[best+1].Ahead, max(a.entries[best+2].Begin, 1)
	a.entries = append(a.entries[:best+1], a.entries[best+2:]...)
}

// at converts the wall clock time t to the age clock.
func (a *ages) at(t int64) int64 { return t + a.entries[len(a.entries)-1].Ahead }

// forget drops the entries that cover only removed messages. first is the stream's first remaining
// sequence.
func (a *ages) forget(first uint64) {
	n := a.of(first)
	if n > 0 {
		a.entries = append(a.entries[:0], a.entries[n:]...)
		a.entries[0].First = 0
		a.dirty = true
	}
}

// of returns the index of the entry that covers seq.
func (a *ages) of(seq uint64) int {
	return max(sort.Search(len(a.entries), func(i int) bool { return a.entries[i].First > seq })-1, 0)
}

// stored returns the latest age clock time at which a message can have been stored.
func (a *ages) stored(seq uint64, time int64) int64 {
	i := a.of(seq)
	at := a.entries[i].Until
	if at == 0 {
		at = time + a.entries[i].Ahead
	}
	if i+1 < len(a.entries) {
		at = min(at, a.entries[i+1].Begin)
	}
	return at
}

// below returns the first sequence whose message may have been stored after the age clock time t.
// All earlier messages were stored by then.
func (a *ages) below(t int64, st storage.State, seqAtTime func(int64) uint64) uint64 {
	for i := a.of(st.First); i < len(a.entries); i++ {
		m, end := &a.entries[i], st.Last+1
		if i+1 < len(a.entries) {
			if a.entries[i+1].Begin <= t {
				continue
			}
			end = a.entries[i+1].First
		}
		first := max(m.First, st.First)
		switch {
		case m.Until == 0:
			return min(max(seqAtTime(t-m.Ahead+1), first), end)
		case m.Until <= t:
			return end
		}
		return first
	}
	return st.Last + 1
}

// even reports whether the messages' ages follow from their timestamps alone, with one constant
// offset.
func (a *ages) even() bool { return len(a.entries) == 1 && a.entries[0].Until == 0 }

// agesVersion is the first byte of the encoded time index. Version 1 lacks the field ages.through.
const agesVersion = 2

func (a *ages) appendTo(dst []byte, through uint64) []byte {
	dst = binary.AppendVarint(append(dst, agesVersion), a.now)
	dst = binary.AppendVarint(dst, a.wall)
	dst = binary.AppendVarint(dst, int64(through))
	for _, m := range a.entries {
		dst = binary.AppendUvarint(dst, m.First)
		dst = binary.AppendVarint(dst, m.Begin)
		dst = binary.AppendVarint(dst, m.Ahead)
		dst = binary.AppendVarint(dst, m.Until)
	}
	return dst
}

func (a *ages) decode(b []byte) error {
	bad := fmt.Errorf("%w: ages of messages", command.ErrMalformed)
	if len(b) == 0 || b[0] == 0 || b[0] > agesVersion {
		return bad
	}
	version := b[0]
	b = b[1:]
	next := func() (v int64) {
		n := 0
		v, n = binary.Varint(b)
		if n <= 0 {
			b = nil
			return 0
		}
		b = b[n:]
		return v
	}
	read := ages{now: next(), wall: next()}
	if version > 1 {
		read.through = uint64(next())
	}
	for len(b) > 0 {
		first, n := binary.Uvarint(b)
		b = b[max(n, 0):]
		if n <= 0 || len(b) < 3 || len(read.entries) > 0 && first <= read.entries[len(read.entries)-1].First {
			return bad
		}
		read.entries = append(read.entries, TimeIndexEntry{First: first, Begin: next(), Ahead: next(), Until: next()})
		if b == nil {
			return bad
		}
	}
	if len(read.entries) == 0 || read.entries[0].First != 0 {
		return bad
	}
	read.kept = true
	*a = read
	return nil
}
