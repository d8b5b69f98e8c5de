package imports

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// maxFeeds bounds the number of streams that one edge may copy from the hub at a time. Each feed
// occupies one lane of the connection.
const maxFeeds = plan.MaxEntries

// HubOptions configure a [Hub].
type HubOptions struct {
	Engine  *jetstream.Engine
	Cluster Cluster // nil for a single hub
	// Accepted releases protected imports, and RecordEvent reports other imports that go back. Both may be nil.
	Accepted    AcceptanceStore
	RecordEvent func(health.Condition)
	Log         *slog.Logger

	// Tests lower these limits.
	minBatch, maxBatch int
	maxListed          uint64
}

// Hub serves the feeds of a hub, or of one node of a cluster. It has goroutines only while feeds are
// open, and they end with their connections.
type Hub struct {
	o        HubOptions
	setbacks setbacks

	mu      sync.Mutex
	sources map[*jetstream.Stream]*sharedStream
	edges   map[*auth.Identity]*hubSession // the connections that have asked for a feed
	routed  map[*route]struct{}
}

// NewHub returns a hub's end of the feeds.
func NewHub(o HubOptions) *Hub {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	o.minBatch = cmp.Or(o.minBatch, minBatch)
	o.maxBatch = cmp.Or(o.maxBatch, maxBatch)
	o.maxListed = cmp.Or(o.maxListed, maxListed)
	if o.Accepted == nil {
		o.Accepted = noAcceptances{}
	}
	if o.RecordEvent == nil {
		o.RecordEvent = func(health.Condition) {}
	}
	return &Hub{
		o:        o,
		setbacks: setbacks{streams: map[health.Object]*setback{}},
		sources:  map[*jetstream.Stream]*sharedStream{},
		edges:    map[*auth.Identity]*hubSession{},
		routed:   map[*route]struct{}{},
	}
}

func (h *Hub) acquire(st *jetstream.Stream) *sharedStream {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sources[st] == nil {
		h.sources[st] = newSource(st)
	}
	h.sources[st].users++
	return h.sources[st]
}

func (h *Hub) release(s *sharedStream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.users--
	if s.users == 0 {
		delete(h.sources, s.stream)
		s.unwatch()
	}
}

// HubStatus describes one feed of a connected edge.
type HubStatus struct {
	Edge    string   `json:"edge"` // the edge's device key
	Name    string   `json:"name"`
	Account string   `json:"account"`
	Stream  string   `json:"stream"`
	Filters []string `json:"filters,omitempty"`
	Import  bool     `json:"import"` // false for a mirror or a source
	// Building is true while an edge that started from an empty stream has not caught up yet.
	Building bool `json:"building,omitempty"`
	// Through is the last sequence that the edge has confirmed as stored. Lacks is the number of
	// later messages that match the filters, as counted when the last batch was read.
	Through uint64 `json:"through"`
	Lacks   uint64 `json:"lacks"`
	// BehindSince is when the edge fell behind the hub's stream. It is zero while the edge is up to
	// date.
	BehindSince time.Time `json:"behind_since,omitzero"`
	// Error says why the hub has refused or ended the feed. The edge retries by itself.
	Error string `json:"error,omitempty"`
}

// Status describes the feeds of the edges that are connected to this node, sorted by account, edge
// and stream.
func (h *Hub) Status() (list []HubStatus) {
	h.mu.Lock()
	edges := slices.Collect(maps.Values(h.edges))
	h.mu.Unlock()
	for _, e := range edges {
		e.mu.Lock()
		for _, f := range e.feeds {
			list = append(list, f.status)
		}
		e.mu.Unlock()
	}
	slices.SortFunc(list, func(a, b HubStatus) int {
		return cmp.Or(
			cmp.Compare(a.Account, b.Account),
			cmp.Compare(a.Name, b.Name),
			cmp.Compare(a.Stream, b.Stream),
		)
	})
	return list
}

// hubSession holds the feeds of one connection.
type hubSession struct {
	hub    *Hub
	s      *session.Session
	id     *auth.Identity
	former Predecessors

	announce sync.Once // see onServer

	mu sync.Mutex
	// feeds holds each feed by ID until the edge ends it. The edge ends a failed feed only just
	// before it retries, so the failure stays visible in the hub's status until then.
	feeds   map[uint64]*hubFeed
	running int                     // number of goroutines that are running serve
	resumed map[string]fleet.Resume // by stream
}

func (e *hubSession) account() string { return cmp.Or(e.id.Account, accounts.Global) }

type hubFeed struct {
	id     uint64
	req    *request
	in     *inbox
	end    context.CancelCauseFunc
	status HubStatus // guarded by hubSession.mu
}

// Attach registers the service with the session of an edge that has logged in. former may be nil.
func (h *Hub) Attach(s *session.Session, id *auth.Identity, former Predecessors) {
	e := &hubSession{hub: h, s: s, id: id, former: former, resumed: map[string]fleet.Resume{}}
	id.OnRights(e.review)
	s.Register(session.Service{
		Feature: frame.FeatureFeed,
		Frames: map[frame.Type]func([]byte) error{
			typeWant:  e.onWant,
			typeHave:  func(content []byte) error { return e.onFrame(typeHave, content) },
			typeCheck: func(content []byte) error { return e.onFrame(typeCheck, content) },
			typeEnd:   func(content []byte) error { return e.onFrame(typeEnd, content) },
		},
		Notices: map[string]func([]byte){serverTopic: e.onServer},
		Start: func() {
			if domain := h.o.Engine.Domain(); domain != "" && s.Has(frame.FeatureFeed) {
				s.Notify(domainTopic, []byte(domain))
			}
		},
		Closed: func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			delete(h.edges, id)
		},
	})
}

func (e *hubSession) onWant(content []byte) error {
	id, body, err := splitID(content)
	if err != nil {
		return err
	}
	w, err := decodeWant(bytes.Clone(body))
	if err != nil {
		return err
	}
	e.hub.mu.Lock()
	e.hub.edges[e.id] = e
	e.hub.mu.Unlock()

	e.mu.Lock()
	defer e.mu.Unlock()
	if e.feeds[id] != nil {
		return frame.Errorf(frame.CodeProtocol, "feed %d is already open", id)
	}
	if w.Import { // an edge has one import of a stream, so an earlier failure no longer describes it
		maps.DeleteFunc(e.feeds, func(_ uint64, f *hubFeed) bool {
			return f.req.Import && f.req.Stream == w.Stream && f.status.Error != ""
		})
	}
	hasRoom := e.running < 2*maxFeeds
	if hasRoom && len(e.feeds) >= maxFeeds {
		hasRoom = e.freeSlot(w)
	}
	if !hasRoom {
		e.s.Send(control(typeEnd, id, appendFailure(nil, errTooMany)))
		return nil
	}
	_, seen := e.resumed[w.Stream]
	resumesReaders := w.Consumed && !w.Building
	if !seen && resumesReaders && len(e.resumed) < maxFeeds {
		e.resumed[w.Stream] = fleet.Resume{After: w.Through, At: time.Now().Round(0)}
	}
	if !e.mayConsume(w) {
		w.Consumer = ""
	}
	req := &request{
		want:    *w,
		Account: e.account(),
		Edge:    e.id.Name,
		Pack:    e.s.Has(frame.FeatureS2),
		id:      e.id,
	}
	if g := e.id.Grant(); g != nil && w.Import {
		req.Away, req.Succeeded = g.Swap.Away, g.Swap.Succeeded()
		req.Collected = e.id.Collected()
	}
	req.MaxBatch = int(min(e.s.Window().Limits().Allowance, maxBatch))
	ctx, end := context.WithCancelCause(e.s.Context())
	f := &hubFeed{id: id, req: req, in: newInbox(), end: end, status: HubStatus{
		Edge:        e.id.EdgeID,
		Name:        e.id.Name,
		Account:     req.Account,
		Stream:      w.Stream,
		Filters:     w.Filters,
		Import:      w.Import,
		Building:    w.Building,
		Through:     w.Through,
		BehindSince: time.Now(),
	}}
	if e.feeds == nil {
		e.feeds = map[uint64]*hubFeed{}
	}
	e.feeds[id] = f
	e.running++
	e.authorize(f)
	e.s.Go(func() error {
		end(e.serve(ctx, f))
		e.finish(f, frame.ErrorOf(context.Cause(ctx), frame.CodeInternal))
		return nil
	})
	return nil
}

var errTooMany = frame.Errorf(frame.CodeBusy, "an edge may copy at most %d streams of its hub", maxFeeds)

// freeSlot makes room for w, and reports whether it has. It forgets a failed mirror or source. For an import it
// otherwise ends the newest one. The caller holds mu.
func (e *hubSession) freeSlot(w *want) bool {
	var newest *hubFeed
	for id, f := range e.feeds {
		switch {
		case f.req.Import:
		case f.status.Error != "":
			delete(e.feeds, id)
			return true
		case newest == nil || id > newest.id:
			newest = f
		}
	}
	if !w.Import || newest == nil {
		return false
	}
	delete(e.feeds, newest.id)
	newest.end(errTooMany)
	e.s.Send(control(typeEnd, newest.id, appendFailure(nil, errTooMany)))
	return true
}

// mayConsume reports whether the edge may create the consumer that w names.
func (e *hubSession) mayConsume(w *want) bool {
	create := "$JS.API.CONSUMER.CREATE." + w.Stream
	if len(w.Filters) == 1 {
		create += "." + w.Consumer + "." + w.Filters[0]
	}
	return origin.IsConsumerName(w.Consumer) && requests.ValidName(w.Consumer) && e.id.Rights().MayPublish(create)
}

func (e *hubSession) onFrame(t frame.Type, content []byte) error {
	id, body, err := splitID(content)
	e.mu.Lock()
	defer e.mu.Unlock()
	switch f := e.feeds[id]; {
	case err != nil || f == nil:
	case t == typeEnd:
		delete(e.feeds, id)
		f.end(nil)
	default:
		f.in.put(t, body)
	}
	return err
}

// review ends the feeds of streams that the edge is no longer permitted to read.
func (e *hubSession) review() {
	if e.s.IsReady() && e.s.Has(frame.FeatureFeed) {
		e.s.Notify(rightsTopic, nil)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, f := range e.feeds {
		e.authorize(f)
	}
}

// authorize ends a feed unless the edge is permitted to read all the subjects that the feed
// selects.
func (e *hubSession) authorize(f *hubFeed) {
	filters := f.req.Filters
	if len(filters) == 0 {
		filters = []string{""}
	}
	for _, filter := range filters {
		if !e.id.Rights().MayRead(f.req.Stream, filter) {
			remedy := "add it to `read` of this user in the hub's `edges { users }`"
			if e.id.Invited() {
				remedy = e.id.Permit("read", plan.Import{Stream: f.req.Stream, Filter: filter}.String())
			} else if e.id.Grant() != nil {
				remedy = "let the user's JWT publish to " + plan.ReadSubject(f.req.Stream, filter) + ", and set `edges { jwt_rights: true }` at the hub"
			}
			sameStream := func(im plan.Import) bool { return im.Stream == f.req.Stream }
			if f.req.Import && e.id.Invited() && slices.ContainsFunc(e.id.Rights().Read, sameStream) {
				remedy = "the hub permits another filter now; if the edge has refused or not accepted that plan, see `" + health.Program(e.id.Site) + " plan`, or " + remedy
			}
			f.end(frame.Errorf(frame.CodeDenied, "this edge may not read %s of the hub's stream %q: %s", cmp.Or(filter, "all"), f.req.Stream, remedy))
		}
	}
}

// serve runs a feed and returns why it ended. It opens the feed's lane only when there is a first
// frame to send.
func (e *hubSession) serve(ctx context.Context, f *hubFeed) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var lane *priority.Lane
	var packer *priority.Packer
	urgency := transport.BulkUrgency(f.req.Priority)
	if err := e.s.Window().Await(ctx, urgency); err != nil { // a feed that fails would be requested again and again
		return err
	}
	e.inheritFloors(ctx, f)
	return e.hub.route(ctx, f.req, f.in, func(frames []byte, p progress) (err error) {
		e.note(f, p)
		if len(frames) == 0 {
			return nil
		}
		if lane == nil {
			if lane, err = e.s.Window().Open(ctx); err != nil {
				return err
			}
			context.AfterFunc(ctx, lane.Cancel)
			lane.SetUrgency(urgency)
			frames = append(control(typeWant, f.id, nil)(nil), frames...)
			packer = priority.NewPacker(lane, changesLayout, e.s.Has(frame.FeatureZstd))
		}
		frames = packer.Pack(frames, moreChanges)
		if retry := lane.Begin(len(frames)); retry != nil {
			packer.Pause()
			return awaitBudget(ctx, lane, len(frames), retry)
		}
		_, err = lane.Write(frames)
		packer.Settle()
		return err
	})
}

// errResumed makes the edge request a feed again after a pause.
var errResumed = &frame.Error{Code: frame.CodeMoved, Text: "the import's pause has ended"}

// awaitBudget waits until n bytes fit the monthly budget, and returns the error that ends the feed. The
// pause may last for weeks, and the stream may remove the messages that were read before it.
func awaitBudget(ctx context.Context, lane *priority.Lane, n int, retry <-chan struct{}) error {
	for ; retry != nil; retry = lane.Begin(n) {
		select {
		case <-retry:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return errResumed
}

func (e *hubSession) note(f *hubFeed, p progress) {
	e.mu.Lock()
	defer e.mu.Unlock()
	st := &f.status
	st.Through, st.Lacks = p.through, p.lacks
	if p.current {
		st.Building, st.BehindSince = false, time.Time{}
	} else if st.BehindSince.IsZero() {
		st.BehindSince = time.Now()
	}
}

// finish tells the edge why a feed has ended, unless the edge has ended it.
func (e *hubSession) finish(f *hubFeed, cause *frame.Error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running--
	if e.feeds[f.id] != f || e.s.Context().Err() != nil {
		return
	}
	if cause.Code != frame.CodeMoved {
		f.status.Error = cause.Text
		e.hub.o.Log.Debug("an edge cannot copy a stream", "edge", e.id.EdgeID, "stream", f.req.Stream, "error", cause)
	}
	e.s.Send(control(typeEnd, f.id, appendFailure(nil, cause)))
}
