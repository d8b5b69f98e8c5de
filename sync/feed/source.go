package feed

import (
	"context"
	"strings"
	"sync"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/sync/frame"
)

const (
	// collect is how long a stream's changes are collected before its feeds read them.
	collect = 100 * time.Millisecond
	// maxShared bounds the bytes of a stream's batches that are kept for other edges.
	maxShared = 8 << 20
	// maxBuilders is the number of edges that read a whole stream at a time. After turn, an edge lets
	// the waiting ones go first.
	maxBuilders = 16
	turn        = 10 * time.Second
)

// source is what the feeds of one stream share on its leader.
type source struct {
	stream  *jetstream.Stream
	users   int // guarded by Hub.mu
	unwatch func()
	turns   chan struct{} // holds one token for each edge that reads the whole stream

	mu      sync.Mutex
	timer   *time.Timer   // runs tick; nil if none is due
	dirty   bool          // the stream has changed since the last tick
	changed chan struct{} // closed and replaced by tick
	batches map[batchKey]*batch
	bytes   int // total size of batches
}

// batchKey is a query in comparable form.
type batchKey struct {
	filters        string
	after          uint64
	size           int
	isImport, pack bool
}

// batch is an encoded batch. Its fields are constant once ready is closed.
type batch struct {
	ready   chan struct{}
	changes // without msgs
	msgs    int
	frames  []byte
	err     error
}

func newSource(st *jetstream.Stream) *source {
	s := &source{stream: st, turns: make(chan struct{}, maxBuilders), changed: make(chan struct{})}
	version, config := uint64(0), st.SharedConfig()
	s.unwatch = st.WatchApplied(func() {
		state := st.State()
		s.mu.Lock()
		defer s.mu.Unlock()
		if v, c := command.Version(&state), st.SharedConfig(); v != version || c != config { // not just a consumer's record
			version, config = v, c
			s.schedule(true)
		}
	})
	return s
}

// schedule makes tick run soon. changed says that it must wake the feeds. The caller holds mu.
func (s *source) schedule(changed bool) {
	if s.dirty = s.dirty || changed; s.timer == nil {
		s.timer = time.AfterFunc(collect, s.tick)
	}
}

// tick forgets the shared batches, and wakes the feeds if the stream has changed.
func (s *source) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dirty {
		close(s.changed)
		s.changed = make(chan struct{})
	}
	s.timer, s.dirty, s.batches, s.bytes = nil, false, nil, 0
}

// watch returns a channel that is closed when batches read from now on may be out of date.
func (s *source) watch() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// read returns a durable batch of at least the given version. Edges with the same query share it.
func (s *source) read(ctx context.Context, q *query, pack bool, version uint64) (*batch, error) {
	key := batchKey{strings.Join(q.filter.Patterns, " "), q.after, q.size, q.isImport, pack}
	b, found := s.claim(key)
	if found {
		select {
		case <-b.ready:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if b.err == nil && !command.Newer(version, b.version) {
			return b, nil
		}
		b = &batch{ready: make(chan struct{})}
	}
	defer close(b.ready)
	b.err = s.stream.View(func(store storage.Store, lock sync.Locker) error {
		c, err := readChanges(store, lock, q)
		if err == nil {
			b.frames, b.changes, b.msgs = frame.Append(nil, typeChanges, c.append(nil), pack), *c, len(c.msgs)
			b.changes.msgs = nil
		}
		return err
	})
	if b.err == nil {
		b.err = s.stream.AwaitDurable()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes += len(b.frames)
	return b, b.err
}

// claim returns the batch for key, or a new one that the caller must fill.
func (s *source) claim(key batchKey) (b *batch, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b = s.batches[key]; b != nil {
		return b, true
	}
	if b = (&batch{ready: make(chan struct{})}); s.bytes < maxShared {
		if s.batches == nil {
			s.batches = map[batchKey]*batch{}
		}
		s.batches[key] = b
		s.schedule(false)
	}
	return b, false
}

// takeTurn waits until the caller may read the whole stream. The turn ends at the call of end, or
// after a while, so that a slow line cannot keep it. over is closed in both cases.
func (s *source) takeTurn(ctx context.Context) (over <-chan struct{}, end func(), _ error) {
	select {
	case s.turns <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	ctx, end = context.WithTimeout(ctx, turn)
	context.AfterFunc(ctx, func() { <-s.turns })
	return ctx.Done(), end, nil
}
