package reduce

import "container/heap"

// entry is an open window, a birth, or the last values or the bases of a subject and key. Its table says which.
type entry struct {
	key string
	id  uint64 // its name in the stored state; short, so that a deletion is small
	// Entries leave by due, and then by order. Sequences cannot give the order: they start again
	// when another stream takes over the subjects.
	due   int64
	order uint64

	// Only the part of the entry's kind is set. The pointers keep the other kinds' entries small.
	window           // with "every"
	*lastSent        // with "changes"
	*counter         // with stats=increase
	birth     *birth // with read=sparkplug

	index                    int32 // in the queue
	changed, stored, removed bool
	hasExtra                 bool // in the stored state
	leapsCounted             bool // in changedBytes
}

func (e *entry) leavesBefore(o *entry) bool {
	return e.due < o.due || e.due == o.due && e.order < o.order
}

// entryKind says what a table holds. The values are stored.
type entryKind byte

const windowEntry, lastEntry, counterEntry, birthEntry entryKind = 0, 1, 2, 3

// table holds the entries of one kind, and tracks which of them the next batch must store.
type table struct {
	kind     entryKind
	maxValue int // bounds the stored form of an entry, without its key
	maxLeaps int // bounds what leaps add to that

	byKey   map[string]*entry
	queue   queue
	lastDue int64  // the greatest due in the queue
	newest  *entry // the one with the greatest id; a full table still has it

	changed      []*entry
	changedBytes int // an upper bound
}

func (t *table) push(e *entry) {
	t.lastDue = max(t.lastDue, e.due)
	if t.newest == nil || e.id > t.newest.id {
		t.newest = e
	}
	t.byKey[e.key] = e
	heap.Push(&t.queue, e)
}

func (t *table) first() *entry { return t.queue[0] }

func (t *table) remove(e *entry) {
	heap.Remove(&t.queue, int(e.index))
	if e.due == t.lastDue {
		t.findLastDue(e.due)
	}
	delete(t.byKey, e.key)
	e.removed = true
	t.touch(e)
}

// findLastDue sets lastDue, which is at most limit. The search mostly ends at once, because the windows
// of one period share their due.
func (t *table) findLastDue(limit int64) {
	t.lastDue = 0
	for i := len(t.queue) - 1; i >= 0 && t.lastDue < limit; i-- {
		t.lastDue = max(t.lastDue, t.queue[i].due)
	}
}

func (t *table) reorder(e *entry, order uint64) {
	e.order = order
	heap.Fix(&t.queue, int(e.index))
}

func (t *table) reschedule(e *entry, due int64) {
	latest := max(e.due, due)
	e.due = due
	heap.Fix(&t.queue, int(e.index))
	if latest >= t.lastDue {
		t.findLastDue(latest)
	}
	t.touch(e)
}

// touch puts e into the next batch.
func (t *table) touch(e *entry) {
	if !e.changed {
		e.changed = true
		t.changed = append(t.changed, e)
		t.changedBytes += t.maxEncoded(e)
	}
	if !e.leapsCounted && e.hasLeaps() {
		e.leapsCounted = true
		t.changedBytes += t.maxLeaps
	}
}

// queue implements [heap.Interface].
type queue []*entry

func (q queue) Len() int { return len(q) }

func (q queue) Less(i, j int) bool { return q[i].leavesBefore(q[j]) }

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = int32(i), int32(j)
}

func (q *queue) Push(x any) {
	e := x.(*entry)
	e.index = int32(len(*q))
	*q = append(*q, e)
}

func (q *queue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return e
}
