package feed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/sync/frame"
)

const (
	// window is the number of batches that may be unconfirmed.
	window = 4
	// A feed's batch size follows its line, so that a cut loses little. It doubles when a batch is
	// confirmed within fast, and halves when that takes more than slow.
	minBatch = 16 << 10
	maxBatch = 512 << 10
	fast     = time.Second
	slow     = 4 * time.Second
)

// errMoved ends a feed that the edge must ask for again at once.
var errMoved = &frame.Error{Code: frame.CodeMoved, Text: "the hub's stream has another leader"}

// request is a want, and what the edge's node knows about the edge.
type request struct {
	want
	Account string `json:"account"`
	Pack    bool   `json:"pack,omitempty"` // the edge takes compressed frames
}

// progress says how far an edge has confirmed a feed.
type progress struct {
	through, lacks uint64
	current        bool
}

// output takes a feed's frames for the edge, which may be none, and its progress. It blocks while
// the line is busy.
type output func(frames []byte, p progress) error

// inbox holds what an edge has sent about a feed, until the feed's goroutine takes it.
type inbox struct {
	wake chan struct{}

	mu    sync.Mutex
	haves int
	check []byte // nil: none
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// put adds a frame of typeHave or typeCheck. An edge has one check under way at most.
func (in *inbox) put(t frame.Type, body []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if t == typeHave {
		in.haves = min(in.haves+1, window)
	} else {
		in.check = append([]byte{}, body...)
	}
	signal(in.wake)
}

func (in *inbox) take() (haves int, check []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	haves, check, in.haves, in.check = in.haves, in.check, 0, nil
	return haves, check
}

// sender serves one feed on the stream's leader.
type sender struct {
	*source
	hub   *Hub
	req   *request
	in    *inbox
	out   output
	query query

	granted     *api.StreamConfig // the configuration of the last grant
	version     uint64            // no batch may be older than this
	count       uint64            // the count of the last current batch
	owed        bool              // the edge waits for a current batch, even one without changes
	unconfirmed []sent
	pending     uint64 // messages after the last batch
	confirmed   progress
}

// sent describes a batch that the edge has yet to confirm.
type sent struct {
	at      time.Time
	through uint64
	msgs    int
	current bool
}

// lead serves a feed of a stream that this node leads, and returns why the feed ended.
func (h *Hub) lead(ctx context.Context, req *request, in *inbox, out output) error {
	st, ok := h.o.Engine.StreamOf(req.Account, req.Stream)
	switch {
	case !ok && h.o.Cluster == nil:
		return h.missing(req)
	case !ok:
		return errMoved
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	follow := func() {
		if !st.Leading() {
			end(errMoved)
		}
	}
	defer st.WatchRole(follow)()
	follow()
	s := &sender{source: h.acquire(st), hub: h, req: req, in: in, out: out, owed: true}
	defer h.release(s.source)
	err := s.run(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, api.ErrClusterNotAvail) || !st.Leading() {
		return errMoved
	}
	return err
}

// missing explains why a single hub has no online stream for a request.
func (h *Hub) missing(req *request) error {
	if _, offline := h.o.Engine.OfflineSpec(req.Account, req.Stream); offline {
		return frame.Errorf(frame.CodeStorage, "the hub's stream %q is offline: see `hub status`", req.Stream)
	}
	return frame.Errorf(frame.CodeTarget, "the hub has no stream %q: create it there", req.Stream)
}

// confirmLeader waits until a majority has confirmed that this node leads the stream. A deposed
// leader would not know the newest epoch, and would call a good position invalid.
func confirmLeader(ctx context.Context, st *jetstream.Stream) error {
	done := make(chan error, 1)
	st.Read(func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// open sends the first grant, and reports whether changes follow.
func (s *sender) open(ctx context.Context) (bool, error) {
	if err := confirmLeader(ctx, s.stream); err != nil {
		return false, err
	}
	w, st := &s.req.want, s.stream.State()
	epochs, err := s.stream.Epochs()
	if err != nil {
		return false, fmt.Errorf("stream %q: %w", w.Stream, err)
	}
	g := &grant{Origin: s.stream.Identity(), Last: st.Last}
	g.Valid = valid(w, g.Origin, epochs, &st)
	known := indexOf(epochs, w.Known)
	g.More, g.Epochs = known >= 0, command.AppendEpochs(nil, epochs[known+1:])
	s.version, s.confirmed.through = command.Version(&st), w.Through
	s.query = query{filter: storage.Filter{Patterns: w.Filters}, after: w.Through, size: s.hub.o.minBatch, isImport: w.Import}
	if err := s.stream.View(func(store storage.Store, _ sync.Locker) error {
		switch {
		case w.Origin != "" || w.Through > 0:
		case w.StartSeq > 0:
			s.query.after = w.StartSeq - 1
		case w.StartTime != nil:
			s.query.after = store.SeqAtTime(api.UnixNano(*w.StartTime)) - 1
		}
		return nil
	}); err != nil {
		return false, err
	}
	err = s.grant(g)
	return g.Valid && s.granted.Retention == api.LimitsPolicy, err
}

// grant sends g with the stream's current configuration.
func (s *sender) grant(g *grant) error {
	s.granted = s.stream.SharedConfig()
	g.Config = *s.granted
	// An edge may read the messages, but need not learn where they come from or go to.
	g.Config.Mirror, g.Config.Sources, g.Config.RePublish, g.Config.Placement, g.Config.SubjectTransform = nil, nil, nil, nil, nil
	return s.out(frame.Append(nil, typeGrant, mustJSON(g), s.req.Pack), s.progress())
}

func (s *sender) run(ctx context.Context) error {
	if ok, err := s.open(ctx); err != nil || !ok {
		if err == nil {
			<-ctx.Done() // the edge ends the feed when it has read the grant
		}
		return err
	}
	var turnOver <-chan struct{}
	endTurn := func() {}
	defer func() { endTurn() }()
	var changed <-chan struct{} // nil while the stream may have more for the edge
	for building := s.req.Building; ; {
		if answered, err := s.receive(); err != nil {
			return err
		} else if answered {
			changed = nil
		}
		if changed != nil || len(s.unconfirmed) == window {
			select {
			case <-changed:
				changed = nil
			case <-s.in.wake:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			continue
		}
		if building && (turnOver == nil || closed(turnOver)) {
			over, end, err := s.takeTurn(ctx)
			if err != nil {
				return err
			}
			turnOver, endTurn = over, end
		}
		next := s.watch()
		current, err := s.send(ctx)
		if err != nil {
			return err
		}
		if current {
			changed, building = next, false
			endTurn()
		}
	}
}

func closed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// receive handles the edge's confirmations and its check, and reports whether it answered a check.
func (s *sender) receive() (answered bool, _ error) {
	haves, check := s.in.take()
	for _, b := range s.unconfirmed[:min(haves, len(s.unconfirmed))] {
		s.unconfirmed, s.confirmed = s.unconfirmed[1:], progress{through: b.through, current: b.current}
		switch took := time.Since(b.at); {
		case took > slow:
			s.query.size = max(s.query.size/2, s.hub.o.minBatch)
		case took < fast && !b.current:
			s.query.size = min(s.query.size*2, s.hub.o.maxBatch)
		}
	}
	if check == nil {
		if haves == 0 {
			return false, nil
		}
		return false, s.out(nil, s.progress())
	}
	list, err := decodeTallies(check)
	if err != nil {
		return false, err
	}
	if err := s.stream.View(func(store storage.Store, _ sync.Locker) error {
		return answer(store, s.query.filter, list, s.hub.o.maxListed)
	}); err != nil {
		return false, err
	}
	// The batch that follows must have the messages that replaced the unlisted ones.
	st := s.stream.State()
	s.version, s.owed = command.Version(&st), true
	return true, s.out(frame.Append(nil, typeCheck, appendTallies(nil, list), s.req.Pack), s.progress())
}

// send reads the next batch, and sends it unless nothing has changed for the edge. It reports
// whether the batch is current.
func (s *sender) send(ctx context.Context) (current bool, _ error) {
	if s.stream.SharedConfig() != s.granted {
		if err := s.grant(&grant{Origin: s.stream.Identity(), Valid: true, More: true}); err != nil {
			return false, err
		}
	}
	b, err := s.read(ctx, &s.query, s.req.Pack, s.version)
	if err != nil {
		return false, fmt.Errorf("reading stream %q: %w", s.req.Stream, err)
	}
	s.query.after, s.version, s.pending = b.through, b.version, b.pending
	if b.current && b.msgs == 0 && b.count == s.count && !s.owed || b.through > s.stream.State().Last { // or the start is yet to come
		return true, nil
	}
	s.count, s.owed = b.count, !b.current
	s.unconfirmed = append(s.unconfirmed, sent{time.Now(), b.through, b.msgs, b.current})
	return b.current, s.out(b.frames, s.progress())
}

func (s *sender) progress() progress {
	p := s.confirmed
	p.lacks = s.pending
	for _, b := range s.unconfirmed {
		p.lacks += uint64(b.msgs)
	}
	p.current = p.current && len(s.unconfirmed) == 0
	return p
}
