package reduce

import "container/heap"

// entry is an open window, or the last reading that was sent for a subject.
type entry struct {
	key string
	id  uint64 // its name in the stored state; short, so that a deletion is small
	// Entries leave by due, and then by order. Sequences cannot give the order: they start again
	// when another stream takes over the subjects.
	due   int64
	order uint64

	window   // with "every"
	lastSent // with "changes"

	index                    int // in the queue
	changed, stored, removed bool
}

// table holds the entries, and tracks which of them the next batch must store.
type table struct {
	byKey   map[string]*entry
	queue   queue
	lastDue int64 // the greatest due in the queue

	changed      []*entry
	changedBytes int // an upper bound
}

func (t *table) push(e *entry) {
	if len(t.queue) == 0 || e.due > t.lastDue {
		t.lastDue = e.due
	}
	t.byKey[e.key] = e
	heap.Push(&t.queue, e)
}

func (t *table) pop() *entry {
	e := heap.Pop(&t.queue).(*entry)
	delete(t.byKey, e.key)
	e.removed = true
	t.touch(e)
	return e
}

func (t *table) reorder(e *entry, order uint64) {
	e.order = order
	heap.Fix(&t.queue, e.index)
}

// touch puts e into the next batch.
func (t *table) touch(e *entry) {
	if !e.changed {
		e.changed = true
		t.changed = append(t.changed, e)
		t.changedBytes += e.maxEncoded()
	}
}

// queue implements [heap.Interface].
type queue []*entry

func (q queue) Len() int { return len(q) }

func (q queue) Less(i, j int) bool {
	return q[i].due < q[j].due || q[i].due == q[j].due && q[i].order < q[j].order
}

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *queue) Push(x any) {
	e := x.(*entry)
	e.index = len(*q)
	*q = append(*q, e)
}

func (q *queue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return e
}
