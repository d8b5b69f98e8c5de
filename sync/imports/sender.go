package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/origin"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

const (
	// A feed's batch size adapts to the speed of the network, so that little is sent again after a
	// disconnect. The size doubles when the edge confirms a batch within the duration fast, and
	// halves when it needs longer than the duration slow.
	minBatch = 16 << 10
	maxBatch = 512 << 10
	fast     = time.Second
	slow     = 4 * time.Second
)

// errMoved ends a feed because its stream's leader has changed. The edge then requests the feed
// again.
var errMoved = &frame.Error{Code: frame.CodeMoved, Text: "the hub's stream has another leader"}

// request is an edge's request for a feed, together with facts about the edge that the hub node
// connected to it adds.
type request struct {
	want
	Account string `json:"account"`
	Edge    string `json:"edge,omitempty"` // the edge's name
	Pack    bool   `json:"pack,omitempty"` // the edge accepts compressed frames
	// MaxBatch keeps the batches small enough for the edge's monthly budget, in bytes; 0: no limit.
	MaxBatch int `json:"max_batch,omitempty"`
	// Far is set if the edge belongs to another cluster than the stream.
	Far *farEdge `json:"far,omitempty"`
	// Away and Succeeded are passed on in the grant.
	Away      auth.Absence `json:"away,omitzero"`
	Succeeded int64        `json:"succeeded,omitempty"`
	Collected bool         `json:"collected,omitempty"`
	// Former has the floors for the grant, and the time at which they held.
	Former fleet.Handover `json:"former,omitzero"`

	id *auth.Identity // only the edge's node has it; nil for the hub's own request
}

// progress says up to which sequence the edge has confirmed a feed's messages, and how many it
// still lacks.
type progress struct {
	through, lacks uint64
	current        bool
}

// output sends a feed's frames toward the edge, and records the feed's progress. frames may be
// empty. The call blocks while the connection cannot take more data.
type output func(frames []byte, p progress) error

// inbox holds what an edge has sent about a feed, until the feed's goroutine takes it.
type inbox struct {
	wake lifecycle.Signal

	mu    sync.Mutex
	haves int
	check []byte // body of the edge's pending typeCheck frame; nil if there is none
}

func newInbox() *inbox { return &inbox{wake: lifecycle.NewSignal()} }

// put adds a frame of typeHave or typeCheck. One slot is enough for typeCheck, because an edge
// waits for the response before it sends the next one.
func (in *inbox) put(t frame.Type, body []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if t == typeHave {
		in.haves = min(in.haves+1, maxWindow)
	} else {
		in.check = append([]byte{}, body...)
	}
	in.wake.Wake()
}

func (in *inbox) take() (haves int, check []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	haves, check = in.haves, in.check
	in.haves, in.check = 0, nil
	return haves, check
}

// sender sends one feed to an edge. It runs on the node that leads the stream.
type sender struct {
	*sharedStream
	hub   *Hub
	req   *request
	in    *inbox
	out   output
	query query
	// changed is raised when the stream may have something new for the edge.
	changed lifecycle.Signal
	// withholds is the result of awaitsAcceptance at the feed's start.
	withholds bool

	granted     *api.StreamConfig // the stream configuration that was last sent to the edge
	lost        [][2]uint64       // the same for grant.Lost
	unmatched   bool              // the same for grant.Unmatched
	version     uint64            // the next batch must reflect at least this version of the stream
	count       uint64            // the number of matching messages that the edge was told when it last caught up
	size        uint64            // the stream's size in bytes, as in the last batch that was sent
	owed        bool              // a batch that reaches the stream's last sequence must be sent, even if it is empty, because the edge waits for one
	unconfirmed window
	pending     uint64 // number of matching messages after the last batch read
	confirmed   progress
	stored      atomic.Uint64 // the edge needs no message up to this sequence

	toldClock, toldAt time.Time // grant.Now of the last grant, and when that was sent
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
	s := &sender{sharedStream: h.acquire(st), hub: h, req: req, in: in, out: out, changed: lifecycle.NewSignal(), owed: true}
	defer h.release(s.sharedStream)
	err := s.run(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, api.ErrClusterNotAvail) || !st.Leading() {
		return errMoved
	}
	return err
}

// missing returns the error for a request whose stream is offline or does not exist.
func (h *Hub) missing(req *request) error {
	if _, offline := h.o.Engine.OfflineSpec(req.Account, req.Stream); offline {
		return frame.Errorf(frame.CodeStorage, "the hub's stream %q is offline: see `hub status`", req.Stream)
	}
	for _, bucket := range []string{"KV_" + req.Stream, "OBJ_" + req.Stream} {
		_, exists := h.o.Engine.StreamOf(req.Account, bucket)
		if c := h.o.Cluster; !exists && c != nil {
			exists = cmp.Or(c.Leader(req.Account, bucket), c.Home(req.Account, bucket)) != ""
		}
		if exists {
			return frame.Errorf(frame.CodeTarget, noStream+"%q, but a bucket: import %s in its place", req.Stream, bucket)
		}
	}
	remedy := "create it there"
	if req.Import && req.Through > 0 && req.Protected == nil {
		remedy = "restore it, or create it there; a new stream empties the edges' copies, so first save their content, or import it with `protect: true`"
	}
	return frame.Errorf(frame.CodeTarget, noStream+"%q: %s", req.Stream, remedy)
}

// confirmLeader waits until a majority has confirmed that this node leads the stream. A deposed
// leader may lack the stream's latest history, and would then wrongly reject the edge's position as
// invalid.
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

// open answers the edge's request with a grant frame, and reports whether batches of messages will
// follow. It blocks while it holds a protected import.
func (s *sender) open(ctx context.Context) (bool, error) {
	if err := confirmLeader(ctx, s.stream); err != nil {
		return false, err
	}
	w, st := &s.req.want, s.stream.State()
	epochs, err := s.stream.Epochs()
	if err != nil {
		return false, fmt.Errorf("stream %q: %w", w.Stream, err)
	}
	g := &grant{
		Origin:    s.stream.Identity(),
		Last:      st.Last,
		Away:      s.req.Away,
		Succeeded: s.req.Succeeded,
		Ingests:   !w.Import && s.stream.Ingests(),
	}
	inHistory := valid(w, g.Origin, epochs, &st)
	g.Valid = inHistory || (w.Import && s.importContinues(&w.position, epochs, &st))
	newest := command.CopyPoint{Seq: w.NewestSeq, Time: w.NewestTime}
	if !g.Valid && w.Origin != g.Origin && w.NewestTime != command.UnknownTime {
		if err := s.stream.Refilling(newest); err != nil {
			return false, frame.Errorf(frame.CodeTarget, "at the hub, %v", err)
		}
	}
	s.withholds = s.awaitsAcceptance()
	if g.Verdict, err = s.judge(epochs, &st); err != nil {
		return false, err
	}
	g.Created = s.stream.Created().UnixNano()
	g.Restored = len(s.stream.Lineage().Restores) > 0
	if s.req.Edge == "" {
		g.Rollback = s.stream.LatestRollback().ID
	}
	g.Refills = w.Building && (s.stream.SharedConfig().IsCopy() || len(s.stream.Positions()) > 0)
	if !w.Import {
		g.Extent = s.stream.Extent()
	}
	known := epochs.Index(w.Known)
	g.More = known >= 0
	g.Epochs = command.AppendEpochs(nil, epochs[known+1:])
	s.version = command.Version(&st)
	s.confirmed.through = w.Through
	s.query = query{
		filter:       storage.Filter{Patterns: w.Filters},
		after:        w.Through,
		size:         s.hub.o.minBatch,
		most:         min(s.hub.o.maxBatch, cmp.Or(s.req.MaxBatch, maxBatch)),
		isImport:     w.Import,
		removalsOnly: w.RemovalsOnly || s.withholds,
	}
	err = s.stream.View(func(store storage.Store, _ sync.Locker) error {
		knowsNewest := w.NewestSeq > 0 && w.NewestTime != command.UnknownTime
		if !g.Valid && !w.Import && knowsNewest && epochs.Index(w.Epoch) < 0 {
			g.Shared = sharedByTime(store, s.stream.Lineage(), newest, w.Origin == g.Origin)
			g.Valid = g.Shared == w.NewestSeq && g.Shared == w.Through && store.Has(g.Shared)
		}
		for _, floor := range s.req.Former.Floors { // a stream that was restored or recreated since then uses the sequences again
			floor.Seq = min(floor.Seq, store.SeqAtTime(s.req.Former.Seen.Add(time.Second).UnixNano())-1)
			g.Floors = append(g.Floors, floor)
		}
		switch {
		case w.Origin != "" || w.Through > 0:
		case w.StartSeq > 0:
			s.query.after = w.StartSeq - 1
		case w.StartTime != nil:
			s.query.after = store.SeqAtTime(api.UnixNano(*w.StartTime)) - 1
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	s.stored.Store(s.query.after)
	if err = s.grant(g); err == nil && g.Verdict == verdictHold {
		return false, s.hold(ctx)
	}
	return g.Valid && s.granted.Retention == api.LimitsPolicy, err
}

// grant adds the stream's current configuration to g, and sends g to the edge.
func (s *sender) grant(g *grant) error {
	s.granted = s.stream.SharedConfig()
	if s.req.Import {
		s.lost = lostSpans(s.stream)
		s.unmatched = s.filterMisses()
	}
	s.describeOrders(g)
	g.Unmatched = s.unmatched
	g.Mirrors = s.mirrors()
	g.Config = s.granted.Shown()
	g.Lost = s.lost
	g.Gaps = s.granted.Gaps()
	if im := s.granted.Import; im != nil { // a site describes head office's stream
		g.Config.Subjects = im.Subjects
	}
	bucket := g.Config.MirroredBucket()
	// Remove the settings that name other streams, subjects or servers. An edge that may read the
	// messages need not learn where they come from or go to.
	g.Config.Mirror = nil
	g.Config.Sources = nil
	g.Config.RePublish = nil
	g.Config.Placement = nil
	g.Config.SubjectTransform = nil
	if bucket != "" { // the subjects of the messages show this name anyway
		g.Config.Mirror = &api.StreamSource{Name: bucket}
	}
	return s.out(frame.Append(nil, typeGrant, mustJSON(g), s.req.Pack), s.progress())
}

// filterMisses reports whether the stream gets its messages only on subjects that the feed's filters exclude.
func (s *sender) filterMisses() bool {
	cfg := s.granted
	if len(s.req.Filters) == 0 || len(cfg.Subjects) == 0 {
		return false
	}
	getsOtherSubjects := cfg.IsCopy() || cfg.SubjectTransform != nil || cfg.Metadata[api.MetaIngest] == "true"
	if getsOtherSubjects {
		return false
	}
	return !subject.AnyOverlap(cfg.Subjects, s.req.Filters) && s.stream.FindSender(func(string) bool { return true }) == ""
}

func (s *sender) run(ctx context.Context) error {
	if ok, err := s.open(ctx); err != nil || !ok {
		if err == nil {
			<-ctx.Done() // no batches will follow; wait for the edge to end the feed, so that it reads the response first
		}
		return err
	}
	for _, filter := range s.concerns() {
		matches, cancel := s.subscribe(filter, s.changed)
		defer cancel()
		if matches != nil && len(s.req.Filters) == 1 {
			s.query.matches = matches
		}
	}
	if name := s.req.Consumer; name != "" {
		removeReader := s.stream.AddReader(func() *api.ConsumerConfig {
			return origin.LinkConsumer(name, s.req.Filters, s.stored.Load())
		})
		defer removeReader()
	}
	defer s.forgetSynced()
	var turnOver <-chan struct{}
	endTurn := func() {}
	defer func() { endTurn() }()
	var changed <-chan struct{} // signals the stream's next change once the edge has caught up; nil while more may be left to send
	for building := s.req.Building; ; {
		acceptances, err := s.watchAcceptance()
		if err != nil {
			return err
		}
		if answered, err := s.receive(); err != nil {
			return err
		} else if answered {
			changed = nil
		}
		if changed != nil || s.unconfirmed.full() {
			s.noteSynced()
			select {
			case <-changed:
				changed = nil
			case <-s.in.wake:
			case <-acceptances:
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
		s.changed.Clear()
		current, err := s.send(ctx)
		if err != nil {
			return err
		}
		if current {
			changed, building = s.changed, false
			endTurn()
		}
	}
}

// concerns returns the filters whose changes can give the feed something to send. Beyond its own, a mirror or a source
// counts what the stream has removed unseen, an import without room awaits a smaller stream, and one whose filters miss
// awaits the stream's first export.
func (s *sender) concerns() []string {
	switch {
	case !s.req.Import || len(s.req.Filters) == 0:
		return []string{everything}
	case s.req.RemovalsOnly || s.unmatched:
		return append([]string{everything}, s.req.Filters...)
	}
	return s.req.Filters
}

func closed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// receive handles the edge's confirmations of batches, and its request to compare message counts
// (typeCheck). It reports whether it answered such a request.
func (s *sender) receive() (answered bool, _ error) {
	haves, check := s.in.take()
	for range min(haves, len(s.unconfirmed.batches)) {
		b := s.unconfirmed.confirm(time.Now())
		s.confirmed = progress{through: b.through, current: b.current}
		s.stored.Store(b.through)
		switch took := time.Since(b.at); {
		case took > slow:
			s.query.size = max(s.query.size/2, s.hub.o.minBatch)
		case took < fast && !b.current:
			s.query.size = min(s.query.size*2, s.query.most)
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
	err = s.stream.View(func(store storage.Store, _ sync.Locker) error {
		return answer(store, s.query.filter, list, s.hub.o.maxListed)
	})
	if err != nil {
		return false, err
	}
	// The edge will remove the messages that this response omits. Require a fresh batch next, so
	// that it includes any newer messages that replaced them.
	st := s.stream.State()
	s.version, s.owed = command.Version(&st), true
	return true, s.out(frame.Append(nil, typeCheck, appendTallies(nil, list), s.req.Pack), s.progress())
}

// send reads the next batch, and sends it unless nothing has changed for the edge. It reports
// whether the batch reaches the stream's last sequence.
func (s *sender) send(ctx context.Context) (current bool, _ error) {
	b, err := s.read(ctx, &s.query, s.req.Pack, s.version)
	if err != nil {
		return false, fmt.Errorf("reading stream %q: %w", s.req.Stream, err)
	}
	if im := s.stream.SharedConfig().Import; im != nil && (im.Local.GaveUp || im.Local.Partial) { // the edge would remove what is missing
		return false, frame.Errorf(frame.CodeTarget, "the site's import %q is incomplete, so this copy waits: see `hub status` at the site", s.req.Stream)
	}
	// Check after reading, so that the edge learns of damage before the batch that lacks the messages.
	if s.grantOutdated() {
		if err := s.grant(&grant{Origin: s.stream.Identity(), Valid: true, More: true}); err != nil {
			return false, err
		}
	}
	same := b.count == s.count && b.pending == s.pending // an import without room is current although messages are pending
	if s.req.RemovalsOnly && b.bytes < s.size-s.size/8 { // the stream may fit now
		same = false
	}
	if !s.req.Import {
		same = b.count == 0 && b.pending == s.pending
	}
	s.query.after = b.through
	s.version = b.version
	s.pending = b.pending
	unchanged := b.current && b.msgs == 0 && same
	if unchanged && !s.owed {
		return true, nil
	}
	if b.through > s.stream.State().Last { // the stream has not reached the requested start sequence yet
		return true, nil
	}
	s.count = b.count
	s.size = b.bytes
	s.owed = !b.current
	s.unconfirmed.batches = append(s.unconfirmed.batches, sent{time.Now(), b.through, b.msgs, len(b.frames), b.current})
	return b.current, s.out(b.frames, s.progress())
}

// grantOutdated reports whether the stream has changed in something that the last grant describes.
func (s *sender) grantOutdated() bool {
	if s.stream.SharedConfig() != s.granted || s.clockWasSet() {
		return true
	}
	if s.unmatched && !s.filterMisses() {
		return true
	}
	return s.req.Import && !slices.Equal(lostSpans(s.stream), s.lost)
}

func (s *sender) progress() progress {
	p := s.confirmed
	p.lacks = s.pending
	for _, b := range s.unconfirmed.batches {
		p.lacks += uint64(b.msgs)
	}
	p.current = p.current && len(s.unconfirmed.batches) == 0 && s.pending == 0 && !s.req.RemovalsOnly
	return p
}
