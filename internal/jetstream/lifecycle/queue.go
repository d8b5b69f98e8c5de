package lifecycle

import (
	"context"
	"sync"
	"sync/atomic"
)

// Queue runs functions in order on one goroutine. A caller that holds a stream's lock uses the
// queue to defer work that would take other locks or wait for the log.
type Queue struct {
	mu     sync.Mutex
	cond   sync.Cond
	tasks  []task
	closed bool
	bytes  atomic.Int64 // total size of the unfinished tasks
}

type task struct {
	bytes int
	fn    func()
}

// QueueLimit is the size in bytes above which a queue is full.
const QueueLimit = 16 << 20

// NewQueue returns an empty queue.
func NewQueue() *Queue {
	q := &Queue{}
	q.cond.L = &q.mu
	return q
}

// Bytes returns the total size of the unfinished tasks.
func (q *Queue) Bytes() int64 { return q.bytes.Load() }

// Full reports whether producers should wait. Add still accepts tasks: most callers cannot wait.
func (q *Queue) Full() bool { return q.bytes.Load() > QueueLimit }

// Await waits until the queue has room or is closed. The caller must hold no lock.
func (q *Queue) Await() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.Full() && !q.closed {
		q.cond.Wait()
	}
}

// Add queues fn. bytes is the amount of memory that fn holds on to until it has run.
func (q *Queue) Add(bytes int, fn func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.tasks = append(q.tasks, task{bytes, fn})
	q.bytes.Add(int64(bytes))
	q.cond.Broadcast()
}

// Drain waits until the queued tasks that have a size have run, or ctx ends.
func (q *Queue) Drain(ctx context.Context) error {
	if q.Bytes() == 0 {
		return nil
	}
	done := make(chan struct{})
	q.Add(0, func() { close(done) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run runs tasks until Close.
func (q *Queue) Run() {
	for tasks := q.take(); tasks != nil; tasks = q.take() {
		for i := range tasks {
			tasks[i].fn()
			was := q.Full()
			q.bytes.Add(-int64(tasks[i].bytes))
			tasks[i] = task{} // lets the garbage collector free the task's message
			if was && !q.Full() {
				q.mu.Lock()
				q.cond.Broadcast()
				q.mu.Unlock()
			}
		}
	}
}

// take waits for tasks. It returns nil after Close.
func (q *Queue) take() []task {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.tasks) == 0 && !q.closed {
		q.cond.Wait()
	}
	tasks := q.tasks
	q.tasks = nil
	if q.closed {
		return nil
	}
	return tasks
}

// Close ends Run and drops the queued tasks.
func (q *Queue) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.cond.Broadcast()
}
