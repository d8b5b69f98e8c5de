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

// TimeIndexEntry says when messages were stored, by the age clock, which goes on evenly
// wherever the wall clock leaps. It is for those from First on, up to the next mark.
type TimeIndexEntry struct {
	First uint64 `json:"first"`
	// Begin is when the first of them was stored; those of the mark before were by
	// then.
	Begin int64 `json:"begin"`
	// Ahead is by how much the age clock was ahead of the wall clock.
	Ahead int64 `json:"ahead"`
	// Until is by when all of them were stored; 0: each was at its own time, plus
	// Ahead.
	Until int64 `json:"until,omitempty"`
}

// ages tells how long messages have been stored. Their times do not: those of an
// edge's messages are the edge's, and those that the wall clock gave are of little use
// once it has leapt. It only tells what to propose to expire, which the record then
// names: so it may be inexact, but never to the disadvantage of a message.
type ages struct {
	now     int64            // the latest that a record has said; 0: none has
	wall    int64            // what the wall clock said then
	entries []TimeIndexEntry // by First, which is 0 in the first one
	dirty   bool             // no checkpoint has it
	kept    bool             // a checkpoint had it when the machine was made
	from    uint64           // the first message after a record has told for the first time
	// through is the last sequence that the last mark's Until covered at the last checkpoint;
	// 0 if it had no Until.
	through uint64
}

// Told returns what the age clock and the wall clock said when a record told last;
// zeros if none has.
func (m *Machine) Told() (aged, wall int64) { return m.ages.now, m.ages.wall }

// Ahead returns by how much the age clock is taken to be ahead of the wall clock.
func (m *Machine) Ahead() int64 { return m.ages.entries[len(m.ages.entries)-1].Ahead }

// Untold returns the first message behind those of which only their times tell when
// they were stored; 1 or less if there are none.
func (m *Machine) Untold() uint64 {
	switch a := &m.ages; {
	case a.kept:
		return 0
	case a.now != 0:
		return a.from
	}
	return m.store.State().Last + 1
}

// Recall says when the messages below next were stored, the last of them at last.
func (m *Machine) Recall(old []TimeIndexEntry, next uint64, last int64) {
	a := &m.ages
	if len(old) == 1 && old[0].Ahead == a.entries[0].Ahead {
		return // as their times say
	}
	marks := slices.Clone(old)
	if len(a.entries) == 1 || a.entries[1].First > next {
		marks = append(marks, TimeIndexEntry{First: next, Begin: last, Ahead: a.entries[0].Ahead})
	}
	a.entries, a.dirty = append(marks, a.entries[1:]...), true
	m.scheduleTTLs()
}

// reach returns the value of through for a stream whose last sequence is last.
func (a *ages) reach(last uint64) uint64 {
	if a.entries[len(a.entries)-1].Until == 0 {
		return 0
	}
	return last
}

// adopt ends the last mark if the store has messages beyond its reach. An older version of
// the program has stored those and noted no ages, so their own times count.
func (a *ages) adopt(last uint64) {
	if m := a.entries[len(a.entries)-1]; a.through >= max(m.First, 1) && last > a.through {
		a.push(TimeIndexEntry{First: a.through + 1, Begin: m.Until, Ahead: m.Ahead})
	}
}

const (
	// maxTimeEntries is how many marks a stream has at most. Of more, those are joined that
	// span the least time.
	maxTimeEntries = 128
	// maxLate is by how much a message may be taken for younger than it is, so that
	// not each has a mark of its own; it is less where messages are kept for a short
	// time only.
	maxLate = time.Second
)

func late(maxAge time.Duration) int64 {
	if maxAge > 0 {
		return int64(min(maxAge/maxTimeEntries, maxLate))
	}
	return int64(maxLate)
}

// tick takes in what both clocks say; next is the sequence of the next message, and
// time that of the last one.
func (a *ages) tick(wall, now int64, next uint64, time int64) {
	if a.now == 0 {
		a.from = next
	}
	a.now, a.wall, a.dirty = now, wall, true
	turned := a.entries[len(a.entries)-1].Ahead != now-wall
	if turned || a.stored(next-1, time) > now+int64(maxLate) { // a power cut took the clock back
		a.push(TimeIndexEntry{First: next, Begin: now, Ahead: now - wall})
	}
}

// add takes note of a message with the given time, which was stored at stored.
func (a *ages) add(seq uint64, time, stored, late int64) {
	last := &a.entries[len(a.entries)-1]
	by := time + last.Ahead - stored // how much younger its time makes it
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
	// What is there was stored by now, also if the clock was taken back.
	for i := n - 1; i > 0 && a.entries[i].Begin > m.Begin; i-- {
		a.entries[i].Begin = m.Begin
	}
	if a.entries[n-1].First == m.First { // there has been no message since
		a.entries[n-1] = m
		return
	}
	if a.entries = append(a.entries, m); n < maxTimeEntries {
		return
	}
	// The last two stay: those of the last one have no end yet.
	best := 0
	for i := range n - 2 {
		if a.entries[i+2].Begin-a.entries[i].Begin < a.entries[best+2].Begin-a.entries[best].Begin {
			best = i
		}
	}
	a.entries[best].Ahead, a.entries[best].Until = a.entries[best+1].Ahead, max(a.entries[best+2].Begin, 1)
	a.entries = append(a.entries[:best+1], a.entries[best+2:]...)
}

// at returns what the age clock says when the wall clock says t.
func (a *ages) at(t int64) int64 { return t + a.entries[len(a.entries)-1].Ahead }

// forget drops the marks of messages below first, which are gone.
func (a *ages) forget(first uint64) {
	n := a.of(first)
	if n > 0 {
		a.entries = append(a.entries[:0], a.entries[n:]...)
		a.entries[0].First = 0
		a.dirty = true
	}
}

// of returns the index of a message's mark.
func (a *ages) of(seq uint64) int {
	return max(sort.Search(len(a.entries), func(i int) bool { return a.entries[i].First > seq })-1, 0)
}

// stored returns by when a message was stored.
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

// below returns the first sequence whose message was not stored by t.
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

// even reports whether the messages' times tell their ages.
func (a *ages) even() bool { return len(a.entries) == 1 && a.entries[0].Until == 0 }

// agesVersion begins the keyed state of ages. Version 1 lacks through.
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
		if v, n = binary.Varint(b); n <= 0 {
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
		if b = b[max(n, 0):]; n <= 0 || len(b) < 3 || len(read.entries) > 0 && first <= read.entries[len(read.entries)-1].First {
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
