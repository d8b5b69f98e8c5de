package chunked

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
)

// A client sends a chunk when the one before is answered, so a receiver holds two. It may hold
// maxQueued chunks and ownQueue bytes. It gets more bytes while all receivers together have less than
// sharedQueue. Its own two chunks do not count for that, so that a single client may use any size.
const (
	maxQueued   = 1024
	ownQueue    = 2 << 20
	sharedQueue = 32 << 20
)

var (
	errStalled = errors.New("the client has sent no chunk for " + Patience.String())
	errNoReply = errors.New("each chunk needs a reply subject")
	errOverrun = errors.New("the client has sent more than the server can hold: send chunks of at most 1 MiB, and wait for each reply")
)

type chunk struct{ reply, data []byte }

// Receiver is an [io.Reader] of the backup that a client sends. An empty chunk ends the backup.
type Receiver struct {
	acc *broker.Account
	sub *broker.Subscription
	// ctx ends with the reason why the transfer cannot continue.
	ctx    context.Context
	fail   context.CancelCauseFunc
	stop   <-chan struct{} // closed when the server stops
	queue  chan chunk
	queued atomic.Int64  // bytes in queue, and of the current chunk
	shared *atomic.Int64 // the sum of queued for all receivers

	mu     sync.Mutex
	closed bool // onChunk queues no more

	held  int    // the size of the current chunk
	rest  []byte // the unread part of the current chunk
	final []byte // the reply subject of the empty chunk, once it has come
	bytes int64
}

// NewReceiver subscribes to a new subject for a stream's backup. All receivers of a server get the
// same counter shared. The caller must call Close.
func NewReceiver(ctx context.Context, acc *broker.Account, stream string, shared *atomic.Int64) (_ *Receiver, err error) {
	r := &Receiver{acc: acc, shared: shared, stop: ctx.Done(), queue: make(chan chunk, maxQueued)}
	r.ctx, r.fail = context.WithCancelCause(ctx)
	if r.sub, err = acc.Handle("$JS.SNAPSHOT.RESTORE."+stream+"."+newID(), broker.Requests(r.onChunk)); err != nil {
		r.fail(err)
	}
	return r, err
}

// Subject returns the subject to which the client sends the chunks.
func (r *Receiver) Subject() string { return r.sub.Subject() }

// Bytes returns the number of bytes received.
func (r *Receiver) Bytes() int64 { return r.bytes }

func (r *Receiver) onChunk(m *broker.Msg) {
	if len(m.Reply) == 0 {
		r.fail(errNoReply)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	own, others := r.queued.Load(), r.shared.Load()
	if len(r.queue) == 0 {
		others -= own
	}
	switch {
	case r.closed:
	case len(r.queue) == maxQueued || len(m.Data) > 0 && own+int64(len(m.Data)) > ownQueue && others >= sharedQueue:
		r.fail(errOverrun)
	default:
		r.count(len(m.Data))
		r.queue <- chunk{reply: slices.Clone(m.Reply), data: slices.Clone(m.Data)}
	}
}

func (r *Receiver) count(n int) {
	r.queued.Add(int64(n))
	r.shared.Add(int64(n))
}

// drop forgets the queued chunks, and takes no more.
func (r *Receiver) drop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.count(-int(r.queued.Load()))
}

// next waits for a chunk until done is closed, or the client is silent for too long.
func (r *Receiver) next(done <-chan struct{}) (c chunk, ok bool) {
	r.count(-r.held)
	r.held, r.rest = 0, nil
	timer := time.NewTimer(Patience)
	defer timer.Stop()
	select {
	case c = <-r.queue:
		r.held = len(c.data)
		return c, true
	case <-timer.C:
		r.fail(errStalled)
	case <-done:
	}
	return c, false
}

// Read answers a chunk when it begins to read it. So the next one travels meanwhile.
func (r *Receiver) Read(p []byte) (int, error) {
	if len(r.rest) == 0 && r.final == nil {
		c, _ := r.next(r.ctx.Done())
		if r.ctx.Err() != nil {
			r.final = c.reply // Close reports the error there
			return 0, context.Cause(r.ctx)
		}
		r.rest, r.bytes = c.data, r.bytes+int64(len(c.data))
		if len(c.data) == 0 {
			r.final = c.reply
		} else {
			r.acc.PublishBytes(c.reply, nil, nil, nil)
		}
	}
	if len(r.rest) == 0 {
		if r.ctx.Err() != nil {
			return 0, context.Cause(r.ctx)
		}
		return 0, io.EOF
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close sends the outcome of the restore as the reply to the empty chunk. If the restore has failed
// before that chunk, Close sends the outcome as the reply to each further chunk, until the client
// stops.
func (r *Receiver) Close(outcome []byte) {
	defer r.drop()
	defer r.sub.Close()
	defer r.fail(nil)
	if r.final != nil {
		r.acc.PublishBytes(r.final, nil, nil, outcome)
		return
	}
	for !errors.Is(context.Cause(r.ctx), errStalled) {
		c, ok := r.next(r.stop)
		if ok {
			r.acc.PublishBytes(c.reply, nil, nil, outcome)
		}
		if len(c.data) == 0 {
			return
		}
	}
}
