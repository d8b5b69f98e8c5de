package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
)

const (
	// After a feed has failed, the edge waits before it requests the feed again. The wait doubles
	// with each failure, from minRetry to maxRetry. A new connection or new settings end the wait
	// early.
	minRetry = 250 * time.Millisecond
	maxRetry = 30 * time.Second
	// stoppedRetry is the time between the retries of all feeds that the monthly budget stops. They only
	// keep the errors in the status up to date, and each costs about 500 bytes.
	stoppedRetry = 30 * time.Minute
	// linkGrace is how long an import, mirror or source waits for a connection to the hub before it
	// reports that there is none.
	linkGrace = 10 * time.Second
)

// errAgain ends a feed without a failure being reported. The engine's driver (the goroutine that
// fills the import, mirror or source) then opens a new feed.
var errAgain = fmt.Errorf("the feed has ended: %w", context.Canceled)

var errOldHub = unsuitable("the hub cannot serve imports yet: upgrade it")

// unsuitableError is the hub's refusal, or a fault of the hub or its stream that the edge finds.
type unsuitableError struct{ error }

func (e unsuitableError) Unwrap() error { return e.error }

func unsuitable(format string, args ...any) error {
	return unsuitableError{fmt.Errorf(format, args...)}
}

// EdgeOptions configure an [Edge].
type EdgeOptions struct {
	Engine *jetstream.Engine
	// KeepUnlisted keeps existing imports instead of deleting them, as long as the settings list no
	// imports at all. Set it when the edge starts with neither a configuration file nor a plan from
	// the hub.
	KeepUnlisted bool
	// Write passes a client's write to an import on to the hub. If it is nil, imports take no writes.
	Write jetstream.ImportWriter
	// States keeps the losses of removed imports. If it is nil, a restart forgets them.
	States StateStore
	// Unsaved is the result of [Edge.Unsaved] for the previous link of this process.
	Unsaved Removals
	// Exports are the link's exports; see [Edge.Circles].
	Exports []Export
	// Deliverers learn where the hub's streams end. Only imports that deliver need them.
	Deliverers Deliverers
	// Dispatchers learn what the hub says about orders. Only imports of orders need them.
	Dispatchers Dispatchers
	// AwaitExported reports whether the hub gets all that a stream has now, before ctx ends. Only imports of orders need it.
	AwaitExported func(ctx context.Context, stream accounts.StreamID) bool
	// ServerID is the broker's. With it, the edge finds out whether a remote is its hub.
	ServerID string
	// Mirrors is nil unless the link is that of a clustered site.
	Mirrors Mirrors
	Log     *slog.Logger

	stored func(*edgeFeed) // test hook; called after the edge has stored each batch
}

// Edge is the edge's end of the feeds, each of which copies one hub stream to the edge. It creates
// and deletes the edge's imports, and supplies the messages for all imports, mirrors and sources
// that read from the hub.
type Edge struct {
	o      EdgeOptions
	wake   lifecycle.Signal // wakes the goroutine that runs manage
	reopen lifecycle.Signal // makes that goroutine have the engine open all feeds again
	stop   chan struct{}
	// swapping is a lock. It keeps manage from creating or deleting an import's stream while a
	// newly built stream replaces the one that clients see.
	swapping chan struct{}
	manager  sync.WaitGroup
	cancels  []func()                            // end the registrations with the engine
	writes   map[writeRoute]*broker.Subscription // only the goroutine that runs manage uses it, while that runs
	awaited  *broker.Expectation                 // see NewImportSubjects; nil without any. It belongs to the same goroutine
	reserved atomic.Pointer[[]subject.Set]       // the subjects that the edge's own streams keep from these handlers
	chunks   chunkWatch
	recent   recentWrites
	retries  *rate.Limiter // see stoppedRetry

	mu       sync.Mutex
	settings *plan.Settings // nil until Set is called
	link     *edgeSession   // nil without a connection
	hubAPI   string         // the API prefix of the hub's configured domain; empty if it has none, or has not said yet
	changed  chan struct{}  // closed and replaced whenever the field settings or link changes
	copies   map[copyKey]*copyState
	imports  map[string]*importState
	followed map[copyKey]followed
	mirrored map[string][]string // see grant.Mirrors; by the name of the hub's stream
	removals Removals
	unsaved  bool // removals has changed since it was stored
	failing  bool // the last attempt to store it has failed
}

// copyKey identifies an import, mirror or source by its local stream and the hub stream that it
// reads.
type copyKey struct {
	account, stream, origin string
	uid                     [16]byte // an import and its hidden replacement have the same name
}

// copyState holds the retry state of an import, mirror or source from one feed to the next. Only
// the goroutine that fills that stream uses it.
type copyState struct {
	retry retry.Backoff // how long to wait before the feed is requested again
	// askedAt is when the feed was last requested. An import that waits for a stream of the edge asks
	// only after stoppedRetry, to learn whether the hub's subjects have changed.
	askedAt time.Time
	last    *edgeFeed // the previous feed, if it failed and the hub still shows it in its status; otherwise nil
}

// NewEdge returns an edge's end of the feeds. The Edge does nothing until Set is called.
func NewEdge(o EdgeOptions) *Edge {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	e := &Edge{
		o:        o,
		wake:     lifecycle.NewSignal(),
		reopen:   lifecycle.NewSignal(),
		stop:     make(chan struct{}),
		swapping: make(chan struct{}, 1),
		changed:  make(chan struct{}),
		copies:   map[copyKey]*copyState{},
		imports:  map[string]*importState{},
		writes:   map[writeRoute]*broker.Subscription{},
		chunks:   chunkWatch{timers: map[string]*time.Timer{}},
		followed: map[copyKey]followed{},
		retries:  rate.NewLimiter(rate.Every(stoppedRetry), 1),
		mirrored: map[string][]string{},
	}
	if o.Write != nil {
		e.o.Write = e.watchingPuts(o.Write)
	}
	e.loadRemovals()
	return e
}

// Set applies the edge's link settings. It does not block, and calls must not overlap.
func (e *Edge) Set(s *plan.Settings) {
	for _, st := range e.o.Engine.Streams() {
		s = retaining(s, st)
	}
	e.mu.Lock()
	first := e.settings == nil
	e.settings = s
	e.notify()
	e.mu.Unlock()
	e.nameServer()
	e.wake.Wake()
	if first {
		unwatch := e.o.Engine.WatchStreams(e.wake.Wake)
		e.cancels = append(e.cancels, unwatch, func() { e.o.Engine.SetLinkFeed(nil) })
		if e.o.Write != nil {
			e.cancels = append(e.cancels, e.o.Engine.OnImportWrite(e.o.Write, e.stale))
			e.loadChunks()
		}
		e.routeWrites(s)
		e.o.Engine.SetLinkFeed(e)
		e.manager.Go(e.manage)
	}
}

// Close ends all feeds. The imports stay readable.
func (e *Edge) Close() {
	close(e.stop)
	e.manager.Wait()
	e.saveRemovals()
	e.saveChunks()
	e.chunks.close()
	e.routeWrites(&plan.Settings{})
	for _, cancel := range e.cancels {
		cancel()
	}
}

// notify wakes the imports, mirrors and sources that wait for new settings or for a connection. The
// caller holds mu.
func (e *Edge) notify() {
	close(e.changed)
	e.changed = make(chan struct{})
}

func (e *Edge) state() (*plan.Settings, *edgeSession, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.settings, e.link, e.changed
}

func accountOf(s *plan.Settings) string { return cmp.Or(s.Account, accounts.Global) }

func keyOf(req *origin.Request) copyKey {
	return copyKey{req.Account.Name(), req.Config.Name, req.Source.Key(), req.UID}
}

// Open implements [origin.Provider].
func (e *Edge) Open(ctx context.Context, req *origin.Request) (origin.Feed, error) {
	settings, _, _ := e.state()
	isImport := req.Config.IsImport()
	if !isImport && !e.servesCopy(req, settings) {
		return nil, origin.ErrNotServed
	}
	e.mu.Lock()
	state := cmp.Or(e.copies[keyOf(req)], &copyState{})
	delete(e.copies, keyOf(req))
	e.mu.Unlock()
	f := &edgeFeed{edge: e, req: req, state: state, isImport: isImport}
	err := f.open(ctx)
	if err == nil {
		e.follow(req, false)
		return f, nil
	}
	f.fail(ctx, err)
	if ctx.Err() != nil { // the copy is ending, and Release may have run while this call held the state
		f.refused = false
		state.forget()
	}
	f.Close()
	denied := frame.CodeOf(err) == frame.CodeDenied || errors.Is(err, errOldHub)
	if denied && !isImport && settings.HubAPI {
		return nil, origin.ErrNotServed // let the engine read the hub's stream through a consumer instead, which the edge may be permitted to create
	}
	return nil, cmp.Or(ctx.Err(), plain(err))
}

// servesCopy reports whether a mirror or a source reads the hub's stream through a feed.
func (e *Edge) servesCopy(req *origin.Request, settings *plan.Settings) bool {
	src := req.Source
	readsHub := src.External != nil && e.isHub(req.Account, src.External.APIPrefix)
	return readsHub && src.Consumer == nil && req.Account.Name() == accountOf(settings)
}

// isHub reports whether an API prefix leads to the hub. The edge's own domain and the services that
// the account imports come first.
func (e *Edge) isHub(account *broker.Account, prefix string) bool {
	e.mu.Lock()
	hubs := prefix == api.HubAPIPrefix || prefix != "" && prefix == e.hubAPI
	e.mu.Unlock()
	return hubs && prefix != apiPrefix(e.o.Engine.Domain()) && !account.Asks(prefix+".>")
}

func apiPrefix(domain string) string { return "$JS." + domain + ".API" }

// onDomain records the hub's configured domain. A mirror or a source that names this domain may be
// trying to read through a consumer, so onDomain then has the engine open its feeds again.
func (e *Edge) onDomain(name []byte) {
	prefix := apiPrefix(string(name))
	e.mu.Lock()
	known := e.hubAPI == prefix
	e.hubAPI = prefix
	e.mu.Unlock()
	if !known {
		e.reopenFor(prefix)
	}
}

// onRights makes the mirrors and sources that may read the hub through a consumer choose again. They would
// notice a withdrawn right only by missing heartbeats.
func (e *Edge) onRights([]byte) {
	e.mu.Lock()
	settings, prefix := e.settings, e.hubAPI
	e.mu.Unlock()
	if settings != nil && settings.HubAPI {
		e.reopenFor(api.HubAPIPrefix, cmp.Or(prefix, api.HubAPIPrefix))
	}
}

// reopenFor has the engine open its feeds again if a mirror or a source has one of the API prefixes.
func (e *Edge) reopenFor(prefixes ...string) {
	for _, st := range e.o.Engine.Streams() {
		cfg := st.SharedConfig()
		for _, src := range cfg.Origins() {
			if cfg.Import == nil && src.External != nil && slices.Contains(prefixes, src.External.APIPrefix) {
				e.reopen.Wake()
			}
		}
	}
}

// plain turns an error from the hub into an ordinary error without the protocol code. If the hub
// only says that another node leads the stream now, plain returns errAgain.
func plain(err error) error {
	fe, ok := errors.AsType[*frame.Error](err)
	switch {
	case !ok:
		return err
	case fe.Code == frame.CodeMoved:
		return errAgain
	case fe.Code.Refusal():
		return unsuitable("%s", fe.Text)
	}
	return errors.New(fe.Text)
}

// HeldBack reports whether the cause of a copy's error is the hub's refusal, or an import's lack of room.
func HeldBack(cause error) bool {
	return errors.As(cause, new(unsuitableError)) || service.LacksRoom(cause)
}

// Release implements [origin.Provider]. There is little to release, because the hub stores no state
// for an import, mirror or source.
func (e *Edge) Release(_ context.Context, req *origin.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.followed, keyOf(req))
	if state := e.copies[keyOf(req)]; state != nil {
		state.forget()
		delete(e.copies, keyOf(req))
	}
}

// forget tells the hub to drop the previous feed, which the hub otherwise keeps listing with its
// error.
func (c *copyState) forget() {
	if c.last != nil {
		c.last.link.s.Send(control(typeEnd, c.last.id, nil))
		c.last = nil
	}
}

// awaitRetry waits before a feed that has failed is requested again.
func (e *Edge) awaitRetry(ctx context.Context, f *edgeFeed) {
	settings, link, changed := e.state()
	if f.state.retry == 0 || link == nil {
		return
	}
	im, _ := listed(settings, f.stream) // a mirror or a source has normal priority
	var stopped <-chan struct{}
	for pause := f.state.retry.Last(); ; pause = maxRetry {
		select {
		case <-time.After(pause):
		case <-stopped:
		case <-changed:
			f.state.retry = 0
			return
		case <-ctx.Done():
			return
		}
		stopped = link.s.Window().Stopped(transport.BulkUrgency(im.Priority))
		if stopped == nil || e.retries.Allow() {
			return
		}
	}
}

// awaitLink waits until the edge is connected to the hub, and returns the connection.
func (e *Edge) awaitLink(ctx context.Context, report func(error)) (*edgeSession, error) {
	for grace := time.After(linkGrace); ctx.Err() == nil; {
		_, link, changed := e.state()
		if link != nil && link.s.Context().Err() == nil {
			return link, nil
		}
		select {
		case <-grace:
			report(session.ErrNoLink)
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// edgeSession holds the feeds of one connection.
type edgeSession struct {
	s     *session.Session
	since time.Time

	mu     sync.Mutex
	lastID uint64
	feeds  map[uint64]*edgeFeed
}

// Attach registers the service with a new session.
func (e *Edge) Attach(s *session.Session) {
	l := &edgeSession{s: s, since: time.Now()}
	setLink := func(up bool) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if up {
			e.link = l
			if len(e.removals) > 0 {
				e.wake.Wake()
			}
		} else if e.link == l {
			e.link = nil
		}
		e.notify()
	}
	s.Register(session.Service{
		Feature: frame.FeatureFeed,
		Frames:  map[frame.Type]func([]byte) error{typeEnd: l.onEnd},
		Notices: map[string]func([]byte){domainTopic: e.onDomain, rightsTopic: e.onRights},
		Lanes:   map[frame.Type]session.LaneHandler{typeWant: l.onLane},
		Welcomed: func() {
			setLink(true)
			e.nameServer()
		},
		Closed: func() { setLink(false) },
	})
}

// add registers the feed with the connection and assigns it an ID.
func (l *edgeSession) add(f *edgeFeed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.feeds == nil {
		l.feeds = map[uint64]*edgeFeed{}
	}
	l.lastID++
	f.link = l
	f.id = l.lastID
	l.feeds[l.lastID] = f
}

func (l *edgeSession) remove(f *edgeFeed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.feeds, f.id)
}

// find returns the feed whose ID begins the frame's content, or nil if that feed has ended.
func (l *edgeSession) find(content []byte) (f *edgeFeed, body []byte, err error) {
	id, body, err := splitID(content)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.feeds[id], body, err
}

func (l *edgeSession) onEnd(content []byte) error {
	f, body, err := l.find(content)
	if f != nil {
		f.end(decodeFailure(body))
	}
	return err
}

// onLane passes a lane that the hub has opened to the goroutine that reads the feed. It blocks
// until the feed ends, because returning would cancel the lane.
func (l *edgeSession) onLane(lane transport.ReceiveLane, r *frame.Reader, first []byte) error {
	f, _, err := l.find(first)
	if f == nil {
		return err
	}
	f.laneID.Store(new(lane.ID()))
	r.Handles = isFeedType
	r.SetLimit(maxContent)
	if l.s.Has(frame.FeatureZstd) {
		r.Zstd = changesLayout
	}
	select {
	case f.lanes <- r:
		<-f.ctx.Done()
	case <-f.ctx.Done():
	}
	return nil
}
