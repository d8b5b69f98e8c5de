// Package origin defines how a copy reads the stream that it copies, its origin. Mirrors, sources
// and imports are copies. The driver in package service runs one goroutine for each origin of a
// stream:
//
//	Open ──► Next ──► propose, wait until durable ──► Confirm ─┐
//	  ▲       ▲────────────────────────────────────────────────┘
//	  └─ pause ◄── Close ◄── any error
package origin

import (
	"context"
	"errors"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/nats/broker"
)

// Request describes a mirror, source or import that wants to read its origin stream. Feeds must not
// modify it.
type Request struct {
	Account *broker.Account   // the account of the copying stream
	Config  *api.StreamConfig // the configuration of the copying stream when the feed is opened
	UID     [16]byte          // the UID of the copying stream
	// FirstUID is the UID that the copying stream got when it was created. Unlike UID, it stays the
	// same when a memory stream restarts.
	FirstUID [16]byte
	// Former is the consumer of the stream that the copying one was restored or imported from, if any.
	Former command.FormerConsumer
	Source *api.StreamSource // Config.Mirror, or one of Config.Sources
	Mirror bool              // set if Source is a mirror's origin; needed because, when Release is called, Config may no longer have that mirror
	// Position is how far the origin has been copied. The start options of Source apply only while
	// [command.CopyPosition.Started] is false.
	Position command.CopyPosition
	Epochs   []command.Epoch // that the copying stream has stored with Position
	// Seen returns what a source has stored so far of all its origin's histories.
	Seen func() history.Seen
	// ReportIngests says that edges export to the origin. After its restore they send messages again, which
	// get new sequences.
	ReportIngests func()
	// ReportFormer says that the origin still has the consumer Former, and whether that has a subscriber.
	ReportFormer func(bound bool)
	// ReportSkipped says, for each new consumer, how many sequences after the position a work queue or an
	// interest stream no longer delivers. It is called from Feed.Next.
	ReportSkipped func(n uint64)
	// Report sets the error that STREAM.INFO and the server's status show for this origin, until
	// the next batch arrives; nil clears it. A feed calls Report if it has a problem but keeps waiting. Report may
	// be called from any goroutine.
	Report func(error)
	// RemovalsOnly is set by an import that has no room. The feed then brings no messages, and names
	// the removals at once instead of after the import has caught up.
	RemovalsOnly bool
	// Room returns by how many bytes that import may grow. It is set with RemovalsOnly.
	Room func() int64
}

// Provider opens feeds, through which mirrors, sources and imports read their origin streams.
type Provider interface {
	// Open starts reading the origin stream after the request's position. It may block until the
	// origin is reachable, but must return when ctx ends. ctx lasts as long as the feed. After an
	// error the caller calls Open again within a second. A provider that must not contact the
	// origin that often has to wait inside Open.
	Open(ctx context.Context, req *Request) (Feed, error)
	// Release frees what the origin keeps for the copying stream, such as a durable consumer. It is
	// called after Close if the copying stream was deleted or no longer has this origin. It tries until it
	// succeeds or ctx ends.
	Release(ctx context.Context, req *Request)
}

// Feed is an open connection to an origin. One goroutine calls all methods.
type Feed interface {
	// Next waits for the next batch, which continues the previous one. A batch without changes
	// shows that the origin is alive, and writes nothing. A feed should return one as soon as it is
	// open, because the first batch clears the error that STREAM.INFO shows.
	Next(ctx context.Context) (*Batch, error)
	// Confirm tells the feed that the mirror, source or import has stored the last batch and all
	// earlier ones. They are durable, unless the batch is Repeatable. The feed may then reuse the
	// batch's memory.
	Confirm(command.CopyPosition)
	// Close ends the feed.
	Close()
}

// Linked is a Feed without heartbeats of its own, because its connection has them.
type Linked interface {
	// Alive reports whether a change of the origin would arrive now. Any goroutine may call it.
	Alive() bool
	// Paused returns why the connection holds changes back, or nil. Any goroutine may call it.
	Paused() error
}

// Batch holds consecutive changes of the origin stream. The caller of Feed.Next may modify it.
type Batch struct {
	// Copy holds the changes and, in its field To, the position after them. The messages are as the
	// origin stores them, in ascending order. The caller of Next applies the transforms and
	// headers, and sets the other fields. A batch has at most [command.MaxCopyMsgs] messages, and
	// should have at most a few MiB. Once a batch has a nonzero To, the configured start options no
	// longer apply.
	command.Copy
	// Pending is the number of messages that remain to be copied after this batch.
	Pending uint64
	// Size is the size of the origin in bytes. It is set only for an import.
	Size uint64
	// Oldest is the origin's first sequence, if the feed may have fallen behind it. Otherwise it is 0.
	Oldest uint64
	// Passed is a sequence up to which a filtered feed had brought all before this batch, or 0.
	Passed uint64
	// Removed is the number of selected messages that the origin's consumer has lost since the last batch.
	Removed uint64
	Gaps    api.Gaps   // of the origin
	Extent  api.Extent // of the origin, when the feed last connected
	// Heartbeat is the time until the next batch of an idle feed whose connection would report an outage
	// sooner. Otherwise it is 0.
	Heartbeat time.Duration
	// Repeatable is set if the origin keeps the messages after Confirm, so that they could be
	// fetched again. A server with a sync_interval then need not force a sync before it confirms
	// the batch.
	Repeatable bool
}

// ErrNotServed means that an origin cannot be read over the link between edge and hub, and must be
// read through a consumer instead.
var ErrNotServed = errors.New("the link does not serve this origin")

// DivergedError is the error of Open or Next if the origin stream no longer has the history that
// was already copied. A mirror then stops permanently, and a source continues at the position
// Resume. A feed that reads for an import must not return this error.
type DivergedError struct {
	Epochs []command.Epoch // to store with Resume; may be empty
	// Resume has the origin's current identity, and how far its present history has been copied.
	// An identity other than the position's means that the origin was recreated. The same identity
	// means that it was restored to an older state.
	Resume command.CopyPosition
	// Doubtful is how many sequences after Resume a source may have copied already.
	Doubtful uint64
	// Widened is set if the origin's history is intact, but the consumer that the configuration
	// names was changed, and delivers messages from before the position.
	Widened bool
}

func (d *DivergedError) Error() string {
	return "the origin was recreated or restored to an older state"
}

// Feeds chooses how each mirror or source reads its origin: over the link if the link's provider
// accepts the origin, and otherwise through Consumer.
type Feeds struct {
	Consumer Provider
	// Serving is closed once this server answers API requests. Consumer needs that for a local origin.
	Serving chan struct{}

	mu      sync.Mutex
	link    Provider
	replace context.Context // cancelled when SetLink replaces the link's provider
	cancel  context.CancelFunc
}

// SetLink sets the link's provider, which may be nil. All feeds are opened again.
func (f *Feeds) SetLink(p Provider) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cancel != nil {
		f.cancel()
	}
	f.link, f.replace, f.cancel = p, nil, nil
}

// Watch calls fn on a goroutine of its own at the next SetLink, unless stop is called first.
func (f *Feeds) Watch(fn func()) (stop func() bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replace == nil {
		f.replace, f.cancel = context.WithCancel(context.Background())
	}
	return context.AfterFunc(f.replace, fn)
}

func (f *Feeds) currentLink() Provider {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.link
}

// MaxBytes returns the size limit that the link's settings give to an import, or 0 if there is none.
func (f *Feeds) MaxBytes(stream string) int64 {
	if link, ok := f.currentLink().(interface{ MaxBytes(string) int64 }); ok {
		return link.MaxBytes(stream)
	}
	return 0
}

// Circles reports whether the link exports the mirror cfg to the stream that it copies.
func (f *Feeds) Circles(account string, cfg *api.StreamConfig) bool {
	link, ok := f.currentLink().(interface {
		Circles(string, *api.StreamConfig) bool
	})
	return ok && link.Circles(account, cfg)
}

// Open implements [Provider].
func (f *Feeds) Open(ctx context.Context, req *Request) (Feed, error) {
	if link := f.currentLink(); link != nil {
		if feed, err := link.Open(ctx, req); !errors.Is(err, ErrNotServed) {
			return feed, err
		}
	}
	if req.Config.IsImport() { // an import can only be read over the link, so wait until SetLink installs a provider, which cancels ctx
		<-ctx.Done()
		return nil, ctx.Err()
	}
	select {
	case <-f.Serving:
		return f.Consumer.Open(ctx, req)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Release implements [Provider]. It calls both the link's provider and Consumer, because the origin
// may have been read through either.
func (f *Feeds) Release(ctx context.Context, req *Request) {
	if link := f.currentLink(); link != nil {
		link.Release(ctx, req)
	}
	if !req.Config.IsImport() {
		f.Consumer.Release(ctx, req)
	}
}
