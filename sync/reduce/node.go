package reduce

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/sparkplug"
)

const (
	// lateWill is for how long after a birth the will of the connection before is expected.
	lateWill = int64(10 * time.Minute)
	// disputeWait is how long a node has to disprove a death whose bdSeq fits no birth.
	disputeWait = int64(3 * time.Second)
	// anySession is owed by a node whose earlier births are unknown.
	anySession = -1
)

// connection is what the messages of a node and its devices say together. Only a node's birth uses it. Each field
// is 0 if there is nothing to know.
type connection struct {
	nextSeq         int64 // one more than the seq of its last message
	owed, owedUntil int64 // the session of the connection before, while its death has not come
	disputed        int64 // the arrival of a death that fits no birth, until the node speaks or the death counts
	deathSeq        int64 // where the stream has that death
}

// SetSelection tells the reducer which subjects it gets without exception. A hole in a node's seq shows a loss only
// if they include the node and all its devices.
func (r *Reducer) SetSelection(s subject.Set) {
	r.births.selection = s
	for _, e := range r.births.queue {
		e.birth.whole = r.births.selectsWhole(sparkplug.ParseTagSubject(e.key))
	}
}

func (t *birthTable) selectsWhole(node sparkplug.NodeOrDevice) bool {
	return node.Device == "" && t.selection.Covers(subject.SetOf(node.Sequenced()...))
}

// hear takes a message that a node has sent itself, unlike its will. The node lives, and seq must have no hole.
func (r *Reducer) hear(m *Reading, source sparkplug.NodeOrDevice, seq sparkplug.Seq, out *outcome) {
	key := m.Subject
	if source.Device != "" {
		key = key[:len(key)-len(source.Device)-1]
	}
	e := r.births.byKey[key]
	if e == nil {
		return
	}
	r.births.endDispute(e)
	r.births.touchPresence(e)
	b := e.birth
	expected := b.nextSeq
	b.nextSeq = 0
	if !b.whole || !seq.Valid {
		return
	}
	b.nextSeq = int64(seq.Number) + 1
	repeats := b.nextSeq == expected // or the node does not count
	if expected != 0 && seq.Number != byte(expected) && !repeats {
		out.unreadable = cmp.Or(out.unreadable, seqHole)
	}
}

// reconnect prepares a node's entry for its next birth, whose seq may begin anywhere.
func (t *birthTable) reconnect(e *entry, next *sparkplug.Birth, arrival int64) {
	b := e.birth
	switch {
	case e.due == dead, b.disputed != 0:
		b.owed = 0
	case b.Session() != next.Session():
		b.owed, b.owedUntil = b.Session(), arrival+lateWill
	}
	b.nextSeq = 0
	t.endDispute(e)
}

// defers reports whether a node's death does not count now. It ignores the death that the connection before still
// owes. Any other with a wrong bdSeq counts soon, unless the node speaks.
func (t *birthTable) defers(death *Reading, e *entry) bool {
	b := e.birth
	session := b.SessionOf(death.Data)
	isOwed := b.owed == session || b.owed == anySession
	switch {
	case session == b.Session(), session == 0, b.Session() == 0:
		return false
	case isOwed && death.Arrival < b.owedUntil:
		b.owed = 0
	case e.due == alive && b.disputed == 0:
		b.disputed, b.deathSeq = death.Arrival, int64(death.Seq)
		t.dispute(e)
	}
	t.touchPresence(e)
	return true
}

func compareDisputes(a, b *entry) int {
	return cmp.Or(cmp.Compare(a.birth.disputed, b.birth.disputed), cmp.Compare(a.key, b.key))
}

func (t *birthTable) dispute(e *entry) {
	i, _ := slices.BinarySearchFunc(t.disputes, e, compareDisputes)
	t.disputes = slices.Insert(t.disputes, i, e)
}

func (t *birthTable) endDispute(e *entry) {
	if e.birth.disputed == 0 {
		return
	}
	t.disputes = slices.DeleteFunc(t.disputes, func(other *entry) bool { return other == e })
	e.birth.disputed, e.birth.deathSeq = 0, 0
}

// nextDeath returns when the first disputed death counts, if there is one.
func (t *birthTable) nextDeath() (int64, bool) {
	if len(t.disputes) == 0 {
		return 0, false
	}
	return t.disputes[0].birth.disputed + disputeWait, true
}

// confirmDeath lets one disputed death count if it is due before all windows, and reports whether it did. If the
// clock has gone far back, the death counts at once.
func (r *Reducer) confirmDeath(now int64) bool {
	due, waits := r.births.nextDeath()
	if due-clockSlack > now {
		due = now
	}
	windowFirst := r.Windows() > 0 && r.windows.first().due <= due
	if !waits || due > now || windowFirst {
		return false
	}
	e := r.births.disputes[0]
	death := Reading{Seq: uint64(e.birth.deathSeq), Time: due, Arrival: due, Subject: e.key}
	r.die(&death, sparkplug.ParseTagSubject(e.key), &outcome{})
	r.dirty = true
	return true
}
