package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/origin"
	"petiole/internal/plan"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/session"
)

const (
	// After a failure a copy waits before it asks again. The wait doubles from minRetry to maxRetry. A
	// new connection or new settings end it.
	minRetry = 250 * time.Millisecond
	maxRetry = 30 * time.Second
	// linkGrace is how long a copy waits for a connection before it reports that there is none.
	linkGrace = 10 * time.Second
)

// errAgain makes the driver open the feed again without reporting a failure.
var errAgain = fmt.Errorf("the feed has ended: %w", context.Canceled)

var errOldHub = errors.New("the hub cannot serve imports yet: upgrade it")

// EdgeOptions configure an [Edge].
type EdgeOptions struct {
	Engine *jetstream.Engine
	// KeepUnlisted keeps the imports that the settings do not name. It is for a start that has neither
	// a configuration file nor a plan.
	KeepUnlisted bool
	Log          *slog.Logger

	stored func(*edgeFeed) // for tests; called after each batch
}

// Edge is an edge's end of the feeds. It creates and deletes the edge's imports, and provides the
// feeds of all copies whose origin is at the hub.
type Edge struct {
	o    EdgeOptions
	wake chan struct{} // wakes the manager
	stop chan struct{}
	// swapping is a lock that keeps the manager from changing streams during a swap.
	swapping chan struct{}
	manager  sync.WaitGroup
	unwatch  func()

	mu       sync.Mutex
	settings *plan.Settings // nil until Set
	link     *edgeSession   // nil without a connection
	changed  chan struct{}  // closed and replaced when settings or link change
	copies   map[copyKey]*copyState
	imports  map[string]*importState
}

// copyKey identifies the copy of one origin.
type copyKey struct {
	account, stream, origin string
}

// copyState is what a copy remembers between two feeds. Its driver owns it.
type copyState struct {
	retry time.Duration // the next wait
	last  *edgeFeed     // the failed feed that the hub still lists; nil if none
}

// NewEdge returns an edge's end of the feeds. It does nothing until Set.
func NewEdge(o EdgeOptions) *Edge {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return &Edge{
		o: o, wake: make(chan struct{}, 1), stop: make(chan struct{}), swapping: make(chan struct{}, 1), changed: make(chan struct{}),
		copies: map[copyKey]*copyState{}, imports: map[string]*importState{},
	}
}

// Set applies the edge's link settings. It does not block, and calls must not overlap.
func (e *Edge) Set(s *plan.Settings) {
	e.mu.Lock()
	first := e.settings == nil
	e.settings = s
	e.notify()
	e.mu.Unlock()
	if signal(e.wake); first {
		e.unwatch = e.o.Engine.WatchStreams(func() { signal(e.wake) })
		e.o.Engine.SetLinkFeed(e)
		e.manager.Go(e.manage)
	}
}

// Close ends all feeds. The imports stay readable.
func (e *Edge) Close() {
	close(e.stop)
	e.manager.Wait()
	if e.unwatch != nil {
		e.unwatch()
		e.o.Engine.SetLinkFeed(nil)
	}
}

// notify wakes the copies that wait for settings or a link. The caller holds mu.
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
	return copyKey{req.Account.Name(), req.Config.Name, req.Source.Key()}
}

// Open implements [origin.Provider].
func (e *Edge) Open(ctx context.Context, req *origin.Request) (origin.Feed, error) {
	settings, _, _ := e.state()
	src, isImport := req.Source, req.Config.Import != nil
	if !isImport && (src.External == nil || src.External.APIPrefix != api.HubAPIPrefix || src.Consumer != nil || req.Account.Name() != accountOf(settings)) {
		return nil, origin.ErrNotServed
	}
	e.mu.Lock()
	state := cmp.Or(e.copies[keyOf(req)], &copyState{})
	delete(e.copies, keyOf(req))
	e.mu.Unlock()
	f := &edgeFeed{edge: e, req: req, state: state, isImport: isImport}
	err := f.open(ctx)
	if err == nil {
		return f, nil
	}
	f.fail(ctx, err)
	f.Close()
	if denied := frame.CodeOf(err) == frame.CodeDenied || errors.Is(err, errOldHub); denied && !isImport && settings.HubAPI {
		return nil, origin.ErrNotServed // the edge may have the rights for a consumer
	}
	return nil, cmp.Or(ctx.Err(), plain(err))
}

// plain returns the hub's refusal without its code, and errAgain if the feed has only moved.
func plain(err error) error {
	if fe, ok := errors.AsType[*frame.Error](err); ok && fe.Code == frame.CodeMoved {
		return errAgain
	} else if ok {
		return errors.New(fe.Text)
	}
	return err
}

// Release implements [origin.Provider]. The hub keeps nothing for a copy.
func (e *Edge) Release(_ context.Context, req *origin.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state := e.copies[keyOf(req)]; state != nil {
		state.forget()
		delete(e.copies, keyOf(req))
	}
}

// forget ends the failed feed at the hub.
func (c *copyState) forget() {
	if c.last != nil {
		c.last.link.s.Send(control(typeEnd, c.last.id, nil))
		c.last = nil
	}
}

// awaitLink returns the connection, after the wait that a failure has earned.
func (e *Edge) awaitLink(ctx context.Context, state *copyState, report func(error)) (*edgeSession, error) {
	_, link, changed := e.state()
	if state.retry > 0 && link != nil {
		select {
		case <-time.After(state.retry):
		case <-changed:
			state.retry = 0
		case <-ctx.Done():
		}
	}
	for grace := time.After(linkGrace); ctx.Err() == nil; {
		if _, link, changed = e.state(); link != nil && link.s.Context().Err() == nil {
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
	s *session.Session

	mu     sync.Mutex
	lastID uint64
	feeds  map[uint64]*edgeFeed
}

// Attach registers the service with a new session.
func (e *Edge) Attach(s *session.Session) {
	l := &edgeSession{s: s}
	setLink := func(up bool) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if up {
			e.link = l
		} else if e.link == l {
			e.link = nil
		}
		e.notify()
	}
	s.Register(session.Service{
		Feature:  frame.FeatureFeed,
		Frames:   map[frame.Type]func([]byte) error{typeEnd: l.onEnd},
		Lanes:    map[frame.Type]session.LaneHandler{typeWant: l.onLane},
		Welcomed: func() { setLink(true) },
		Closed:   func() { setLink(false) },
	})
}

// add gives a feed its ID.
func (l *edgeSession) add(f *edgeFeed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.feeds == nil {
		l.feeds = map[uint64]*edgeFeed{}
	}
	l.lastID++
	f.link, f.id, l.feeds[l.lastID] = l, l.lastID, f
}

func (l *edgeSession) remove(f *edgeFeed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.feeds, f.id)
}

// find returns the feed that a frame names, or nil if it has ended.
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

// onLane hands a lane to its feed's driver, and keeps it open until the feed ends.
func (l *edgeSession) onLane(_ carrier.ReceiveLane, r *frame.Reader, first []byte) error {
	f, _, err := l.find(first)
	if f == nil {
		return err
	}
	r.Handles = isFeedType
	r.SetLimit(maxContent)
	select {
	case f.lanes <- r:
		<-f.ctx.Done()
	case <-f.ctx.Done():
	}
	return nil
}
