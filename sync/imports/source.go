package imports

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
	// sharedFor is how long an encoded batch stays in the cache at most.
	sharedFor = 100 * time.Millisecond
	// maxShared bounds the total bytes of a stream's encoded batches that are cached for reuse by
	// other edges.
	maxShared = 8 << 20
	// maxBuilders is the number of edges that may download a stream from its start at the same
	// time. When an edge has done so for the duration turn, it lets waiting edges go first.
	maxBuilders = 16
	turn        = 10 * time.Second
)

// sharedStream holds the state that all feeds of one stream share on the stream's leader.
type sharedStream struct {
	stream  *jetstream.Stream
	users   int // number of feeds that use this source; guarded by Hub.mu
	unwatch func()
	turns   chan struct{} // semaphore with one element for each edge that is downloading the stream from its start

	mu        sync.Mutex
	audiences map[string]*audience // by filter
	touched   []*audience          // those with a change that the stream is still applying
	timer     *time.Timer          // empties batches; nil if it is not set
	batches   map[batchKey]*batch
	bytes     int                       // total size of the cached batches
	synced    map[*sender]syncedVersion // of the imports of orders
}

// batchKey is a query in a form that can be a map key.
type batchKey struct {
	filters                      string
	after                        uint64
	size, most                   int
	isImport, removalsOnly, pack bool
}

// batch is an encoded batch of messages that several feeds may send. Its fields do not change after
// the channel ready is closed.
type batch struct {
	ready   chan struct{}
	changes // the batch's metadata; changes.msgs is nil, because frames holds the messages
	msgs    int
	frames  []byte
	err     error
}

func newSource(st *jetstream.Stream) *sharedStream {
	s := &sharedStream{
		stream:    st,
		turns:     make(chan struct{}, maxBuilders),
		audiences: map[string]*audience{},
		synced:    map[*sender]syncedVersion{},
	}
	version, config := uint64(0), st.SharedConfig()
	s.unwatch = st.WatchApplied(func() {
		state := st.State()
		s.mu.Lock()
		defer s.mu.Unlock()
		if v := command.Version(&state); v != version { // a record of a consumer changes nothing for the feeds
			version = v
			s.touchLocked(everything)
		}
		if c := st.SharedConfig(); c != config {
			config = c
			for filter := range s.audiences {
				s.touchLocked(filter)
			}
		}
		s.announce()
	})
	return s
}

// dropBatches empties the cache. The caller holds mu.
func (s *sharedStream) dropBatches() { s.batches, s.bytes = nil, 0 }

// expireBatches empties the cache soon. The caller holds mu.
func (s *sharedStream) expireBatches() {
	if s.timer != nil {
		return
	}
	s.timer = time.AfterFunc(sharedFor, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.timer = nil
		s.dropBatches()
	})
}

// read returns a batch whose messages are durable, and which reflects at least the given version of
// the stream. Feeds with the same query share one batch.
func (s *sharedStream) read(ctx context.Context, q *query, pack bool, version uint64) (*batch, error) {
	key := batchKey{strings.Join(q.filter.Patterns, " "), q.after, q.size, q.most, q.isImport, q.removalsOnly, pack}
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
			b.frames = frame.Append(nil, typeChanges, c.append(nil), pack)
			b.changes = *c
			b.msgs = len(c.msgs)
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

// claim returns the cached batch for key. If there is none, it returns a new batch that the caller
// must fill.
func (s *sharedStream) claim(key batchKey) (b *batch, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b = s.batches[key]
	if b != nil {
		return b, true
	}
	b = &batch{ready: make(chan struct{})}
	if s.bytes < maxShared {
		if s.batches == nil {
			s.batches = map[batchKey]*batch{}
		}
		s.batches[key] = b
		s.expireBatches()
	}
	return b, false
}

// takeTurn waits until the caller may be one of the few that download the stream from its start.
// The turn lasts until the caller calls end or a timeout passes, so that a slow edge cannot keep
// others waiting. The channel over is closed when the turn has ended.
func (s *sharedStream) takeTurn(ctx context.Context) (over <-chan struct{}, end func(), _ error) {
	select {
	case s.turns <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	ctx, end = context.WithTimeout(ctx, turn)
	context.AfterFunc(ctx, func() { <-s.turns })
	return ctx.Done(), end, nil
}
