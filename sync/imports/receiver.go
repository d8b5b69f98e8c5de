package imports

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/storage"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

const (
	// searchEvery is the minimum interval at which an import starts to search for messages that the
	// hub has removed.
	searchEvery = 5 * time.Second
	// slowSlack is a margin in bytes. An import that lags behind normally removes no old messages
	// until it has caught up. One without keys removes them once it is larger than twice the hub's stream
	// plus this margin.
	slowSlack = 1 << 20
)

// errSlowLine is reported while an import lags so far behind that it removes old messages before it
// has caught up.
var errSlowLine = errors.New("the line is too slow for the stream's changes, so the import lacks messages: filter the import, or use a faster line")

// Why a mirror or a source is paused.
var (
	errExhausted = errors.New("paused, because " + fleet.Exhausted + "; raise `monthly`, or wait for the next month")
	errTooLarge  = errors.New("paused, because " + fleet.TooLarge + "; raise `monthly`")
)

// edgeFeed is the edge's end of one feed, and implements [origin.Feed]. It has no goroutine of its
// own: the caller of Next reads the feed's lane.
type edgeFeed struct {
	edge     *Edge
	req      *origin.Request
	state    *copyState
	stream   *jetstream.Stream
	isImport bool
	priority plan.Priority
	delivers bool
	protect  bool
	orders   plan.Orders
	filter   string // the import's in the settings, as a subject of the hub's stream

	// These fields are set before the feed is requested from the hub.
	link  *edgeSession
	id    uint64
	ctx   context.Context // canceled when the feed ends
	end   context.CancelCauseFunc
	lanes chan *frame.Reader

	laneID    atomic.Pointer[uint64] // nil until the hub has opened the lane
	unmatched atomic.Bool            // see grant.Unmatched
	lane      *frame.Reader
	origin    string
	keys      api.KeyMapping    // from the hub's subjects to those of a renamed bucket
	created   int64             // see grant.Created
	restored  bool              // see grant.Restored
	refills   bool              // see grant.Refills
	gaps      api.Gaps          // see grant.Gaps
	extent    api.Extent        // see grant.Extent
	hubLost   []storage.Span    // see grant.Lost
	epochs    []command.Epoch   // the hub's list of the stream's epochs (periods in which one node served it without interruption)
	newEpochs bool              // the list in epochs differs from the stored one, and must be stored with the next batch
	batch     *changes          // the last batch, without its messages
	newest    command.CopyPoint // the last message that has arrived
	through   uint64            // the position of a filtered mirror
	refused   bool              // the hub has ended the feed with an error
	roundTrip time.Duration     // from the request until its grant

	mu        sync.Mutex // guards the fields below, which a timer uses too
	search    search
	nextStart time.Time   // earliest time for the next search for messages that the hub has removed
	searched  uint64      // the stream's version at the start of the last search
	timer     *time.Timer // starts that search; nil if none is scheduled
}

// open requests the feed from the hub, and reads the hub's response (the grant frame).
func (f *edgeFeed) open(ctx context.Context) error {
	e, req := f.edge, f.req
	f.stream = e.streamOf(req)
	if f.stream == nil {
		return errAgain
	}
	src, pos := req.Source, req.Position
	w := &want{
		Stream:       f.hubStream(),
		Filters:      src.Filters(),
		Import:       f.isImport,
		Building:     f.stream.Hidden() || !pos.Started(),
		position:     positionOf(pos),
		RemovalsOnly: req.RemovalsOnly,
	}
	if req.Config.RenamedImport() && src.FilterSubject != "" {
		w.Filters = []string{api.MapKeys(src.Name, w.Stream).Apply(src.FilterSubject)}
	}
	f.newest, f.through = pos.Newest, pos.Through
	if f.isImport {
		w.Consumed = len(durables(f.stream)) > 0
	} else if settings, _, _ := e.state(); settings.HubAPI {
		w.Consumer = req.ConsumerName()
	}
	if !pos.Started() {
		w.StartSeq, w.StartTime = src.OptStartSeq, src.OptStartTime
	}
	e.awaitRetry(ctx, f)
	link, err := e.awaitLink(ctx, req.Report)
	if err != nil {
		return err
	}
	if f.stream.Hidden() && time.Since(f.state.askedAt) < stoppedRetry { // each request brings the first batches
		if err := f.stream.Import().Check(); err != nil {
			return err
		}
	}
	f.state.askedAt = time.Now()
	f.state.forget()
	if !link.s.Has(frame.FeatureFeed) {
		return errOldHub
	}
	f.ctx, f.end = context.WithCancelCause(ctx)
	unwatch := context.AfterFunc(link.s.Context(), func() { f.end(errAgain) })
	context.AfterFunc(f.ctx, func() { unwatch() })
	if f.isImport {
		if err := e.admit(ctx, f, w); err != nil {
			return err
		}
	}
	known := f.stream.OriginEpochs(src)
	if len(known) > 0 {
		w.Known = known[len(known)-1].ID
	}
	f.lanes = make(chan *frame.Reader)
	link.add(f)
	if paused := f.Paused(); paused != nil { // the hub answers only after the pause
		req.Report(paused)
	}
	link.s.Send(control(typeWant, f.id, mustJSON(w)))
	select {
	case f.lane = <-f.lanes:
	case <-f.ctx.Done():
		return f.noteRefusal(context.Cause(f.ctx))
	}
	t, content, err := f.read()
	if err != nil {
		return err
	}
	if t != typeGrant {
		return malformed("the start of a feed")
	}
	g, epochs, err := decodeGrant(content, known)
	if err != nil {
		return err
	}
	f.roundTrip = time.Since(f.state.askedAt)
	f.noteOrders(g)
	if err := f.noteStorage(g); err != nil {
		return err
	}
	if err := f.awaitAcceptance(w, g); err != nil {
		return err
	}
	f.origin = g.Origin
	f.epochs = epochs
	f.newEpochs = !slices.Equal(epochs, known)
	f.created = g.Created
	f.restored = g.Restored
	f.refills = g.Refills
	f.hubLost = g.lost()
	f.gaps = g.Gaps
	f.extent = g.Extent
	if err := f.noteGrant(g); err != nil {
		return err
	}
	if g.Ingests {
		req.ReportIngests()
	}
	switch {
	case g.Config.Retention != api.LimitsPolicy:
	case !f.isImport:
		if err := checkGrant(req, known, g, epochs); err != nil {
			return err
		}
	case !g.Valid:
		return e.rebuild(f, "the hub's stream was recreated or restored")
	case f.replicated() && f.filter != src.FilterSubject:
		return e.rebuild(f, "its filter has changed")
	}
	return f.configure(g)
}

// hubStream returns the name of the stream that the feed reads.
func (f *edgeFeed) hubStream() string {
	if f.isImport {
		return f.req.Config.NameAtHub()
	}
	return f.req.Source.Name
}

// streamOf returns the local stream that req is for, or nil if that stream no longer exists.
func (e *Edge) streamOf(req *origin.Request) *jetstream.Stream {
	lookups := []func(account, name string) (*jetstream.Stream, bool){e.o.Engine.StreamOf, e.o.Engine.HiddenImport}
	for _, find := range lookups {
		if s, ok := find(req.Account.Name(), req.Config.Name); ok && s.UID() == req.UID {
			return s
		}
	}
	return nil
}

// configure checks that the hub's stream, which g describes, has limits retention. For an
// import it also updates the local stream's configuration from g.
func (f *edgeFeed) configure(g *grant) error {
	cfg := &g.Config
	f.edge.noteMirrored(f.hubStream(), g.Mirrors)
	switch limits := cfg.Retention == api.LimitsPolicy; {
	case !f.isImport && limits:
		f.req.Report(nil) // no batch follows until the hub has reached the start sequence
		return nil
	case !f.isImport:
		return origin.ErrNotServed
	case !limits:
		return unsuitable("the hub's stream %q is a work queue or an interest stream, which cannot be imported: import a limits stream, or read this one as a source", f.hubStream())
	case cfg.MirroredBucket() != "" && f.req.Source.FilterSubject != "":
		return unsuitable("the hub's bucket %q has the subjects of %q, which it mirrors, so a filter selects no key: import all of it, or a bucket made with `nats kv add NAME --source %s`",
			f.hubStream(), cfg.MirroredBucket(), strings.TrimPrefix(cfg.MirroredBucket(), plan.BucketPrefix))
	}
	if f.replicated() { // it stores nothing of the hub's configuration
		f.req.Report(nil)
		return nil
	}
	for _, subj := range cfg.Subjects {
		if err := f.checkDeny(subj); err != nil {
			return err
		}
	}
	if f.req.Config.RenamedImport() {
		f.keys = api.MapKeys(cmp.Or(cfg.MirroredBucket(), f.hubStream()), f.req.Config.Name)
	}
	f.unmatched.Store(g.Unmatched)
	defer f.edge.wake.Wake() // the subjects that take writes may change
	settings, _, _ := f.edge.state()
	im, _ := listed(settings, f.stream)
	own := api.ImportConfig(f.req.Config.Name, f.req.Source.FilterSubject, cfg).CopyOf(f.hubStream())
	own.Import.OrdersWithin = f.ordersWithin(g)
	if err := f.stream.Import().AddFloors(g.Floors); err != nil {
		return err
	}
	if err := f.stream.Import().SetConfig(own, needsApproval(settings, im)); err != nil || !f.stream.Hidden() {
		return err
	}
	return f.stream.Import().Check() // before the messages cross the line
}

// checkDeny refuses subjects that the edge's owner denies. The filter of an import has been checked
// with the plan, but the name of a bucket proves nothing about its subjects.
func (f *edgeFeed) checkDeny(pattern string) error {
	if !f.isImport || f.req.Source.FilterSubject != "" {
		return nil
	}
	settings, _, _ := f.edge.state()
	if reason := settings.Denies(f.req.Config.Name, pattern); reason != "" {
		return unsuitable("the edge refuses the hub's stream: %s; filter the import", reason)
	}
	return nil
}

// read returns the next frame on the feed's lane. The caller owns the returned content.
func (f *edgeFeed) read() (frame.Type, []byte, error) {
	err := f.lane.Wait() // wait before allocating a buffer, so that an idle feed holds none
	if err == nil {
		f.edge.setArriving(f, true)
		defer f.edge.setArriving(f, false)
		var t frame.Type
		var content []byte
		if t, content, err = f.lane.Next(nil); err == nil {
			return t, content, nil
		}
	}
	_, lost := errors.AsType[*transport.Error](err)
	laneEnded := lost || errors.Is(err, io.EOF)
	if laneEnded || f.link.s.Conn().Err() != nil || f.ctx.Err() != nil {
		if !retry.Sleep(f.ctx, maxRetry) { // the lane has ended: wait for the hub's reason, which arrives separately on the control lane
			return 0, nil, context.Cause(f.ctx)
		}
	}
	return 0, nil, err
}

// Next implements [origin.Feed].
func (f *edgeFeed) Next(ctx context.Context) (*origin.Batch, error) {
	for {
		t, content, err := f.read()
		switch {
		case err != nil:
		case t == typeChanges:
			var c *changes
			c, err = decodeChanges(content)
			for i := 0; err == nil && i < len(c.msgs); i++ {
				err = f.checkDeny(c.msgs[i].Subject)
				c.msgs[i].Subject = f.keys.Apply(c.msgs[i].Subject)
			}
			if err != nil {
				break
			}
			b := f.toBatch(c)
			if err = errors.Join(f.markPartial(b), f.countHubDamage(b), f.countExpired(b)); err == nil {
				return b, nil
			}
		case t == typeGrant:
			var g *grant
			if g, _, err = decodeGrant(content, f.epochs); err == nil {
				f.hubLost, f.gaps = g.lost(), g.Gaps
				f.noteOrders(g)
				err = f.configure(g)
			}
		case t == typeCheck:
			err = f.onCheck(content)
		default:
			err = malformed(t.String() + " in a feed")
		}
		if err != nil {
			f.fail(ctx, err)
			return nil, cmp.Or(ctx.Err(), plain(err))
		}
	}
}

// local calls fn with the import's message store, while it holds f.mu.
func (f *edgeFeed) local(fn func(storage.Store) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stream.View(func(store storage.Store, _ sync.Locker) error { return fn(store) })
}

func (f *edgeFeed) onCheck(content []byte) error {
	list, err := decodeTallies(content)
	if err == nil {
		err = f.local(func(store storage.Store) error { return f.search.take(store, list) })
	}
	if errors.Is(err, errDamaged) {
		return f.edge.rebuild(f, err.Error())
	}
	return err
}

// toBatch converts a batch received from the hub into the batch that the engine stores.
func (f *edgeFeed) toBatch(c *changes) *origin.Batch {
	b := &origin.Batch{Pending: c.pending, Size: c.bytes, Gaps: f.gaps, Extent: f.extent}
	b.Repeatable = f.orders == plan.Orders{} // a confirmed cancellation must outlast a power cut
	if f.batch == nil || !f.batch.current {  // a current feed has passed all that its filter does not select
		b.Oldest = c.first
	}
	if !f.isImport && c.count > 0 && c.count < c.first {
		b.Oldest, b.Passed = c.first, c.first-1-c.count
	}
	b.Msgs, c.msgs = c.msgs, nil
	f.batch = c
	if n := len(b.Msgs); n > 0 {
		f.newest = command.CopyPoint{Seq: b.Msgs[n-1].Seq, Time: b.Msgs[n-1].Time}
	}
	b.To = command.CopyPosition{
		Origin:  f.origin,
		Through: c.through,
		Epoch:   f.epochs[len(f.epochs)-1].ID,
		Version: c.version,
		Newest:  f.newest,
	}
	if f.req.Mirror && !f.isImport && len(f.req.Source.Filters()) > 0 {
		// A mirror cannot use a sequence that it has passed, and a restored hub may give it to a matching message.
		f.through = cmp.Or(max(f.through, f.newest.Seq), c.through)
		b.To.Through = f.through
	}
	if f.newEpochs {
		b.Epochs, f.newEpochs = f.epochs, false
	}
	if !f.isImport {
		return b
	}
	if f.keepsOldValues() {
		return b
	}
	// The hub may have removed a message because a newer one replaced it, and the newer one may not
	// have arrived yet. So old messages are removed only with a batch that reaches the hub's last
	// sequence, unless the import has no keys and would otherwise grow without bound.
	if st := f.stream.State(); c.first > st.First && (c.current || f.overgrown()) {
		b.First = min(c.first, c.through+1)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.current {
		b.Drop, f.search.drop = f.search.drop, nil
	}
	f.spare(b)
	return b
}

// keepsOldValues reports whether a bucket without room ignores the hub's removals. They would cost it
// keys, and either it is protected, or the hub's bucket would still not fit.
func (f *edgeFeed) keepsOldValues() bool {
	c, st := f.batch, f.stream.State()
	lacksRoom := f.req.RemovalsOnly && c.pending > 0
	if !lacksRoom || st.Msgs == 0 {
		return false
	}
	if f.stream.Hidden() || !f.stream.SharedConfig().ImportsBucket() {
		return false
	}
	size := c.bytes
	if f.req.Source.FilterSubject != "" {
		size = min(size, (c.count+c.pending)*(st.Bytes/st.Msgs))
	}
	return f.protect || int64(size)-int64(st.Bytes) > f.req.Room()
}

// markPartial records in the import that b removes old values before their successors have arrived.
// A reader that misses a key then gets an error.
func (f *edgeFeed) markPartial(b *origin.Batch) error {
	lacksRoom := f.req.RemovalsOnly && b.Pending > 0
	removes := b.First > 0 || len(b.Drop) > 0
	if !lacksRoom || !removes || !f.stream.SharedConfig().ImportsKeys() {
		return nil
	}
	return f.stream.Import().SetPartial(true)
}

// Alive implements [origin.Linked].
func (f *edgeFeed) Alive() bool {
	return f.ctx.Err() == nil && f.link.s.Window().Stopped(transport.BulkUrgency(f.priority)) == nil
}

// Paused implements [origin.Linked]. An import's own status shows its pauses.
func (f *edgeFeed) Paused() error {
	switch {
	case f.isImport:
	case f.link.s.Window().Stopped(transport.BulkUrgency(f.priority)) != nil:
		return errExhausted
	case f.tooLarge():
		return errTooLarge
	}
	return nil
}

// tooLarge reports whether the feed's next message does not fit the monthly budget. f may be nil.
func (f *edgeFeed) tooLarge() bool {
	if f == nil {
		return false
	}
	id := f.laneID.Load()
	return id != nil && f.link.s.Window().Refuses(*id)
}

// overgrown reports whether an import without keys lags behind and is more than twice as large as the
// hub's stream.
func (f *edgeFeed) overgrown() bool {
	hasKeys := f.stream.SharedConfig().ImportsKeys() || f.replicated()
	return !f.batch.current && !hasKeys && f.stream.State().Bytes/2 > f.batch.bytes+slowSlack/2
}

// Confirm implements [origin.Feed].
func (f *edgeFeed) Confirm(command.CopyPosition) {
	have := control(typeHave, f.id, nil)
	if f.orders == (plan.Orders{}) {
		f.link.s.Send(have)
	} else { // see orders.go
		defer f.confirmOrders(have)
	}
	var err error
	if f.isImport {
		err = f.compare()
	}
	if err == nil || errors.Is(err, errAgain) { // a lasting error keeps its growing pause
		f.state.retry = 0
	}
	if err != nil {
		f.end(err)
	}
	if f.edge.o.stored != nil {
		f.edge.o.stored(f)
	}
}

// compare compares the import's number of messages with the hub's, once a batch has reached the
// hub's last sequence. With fewer messages the import is damaged and is rebuilt. With more, it
// searches for those that the hub has removed.
func (f *edgeFeed) compare() error {
	c := f.batch
	have := f.stream.State().Msgs - f.noteKept()
	if f.overgrown() {
		f.req.Report(errSlowLine)
	}
	if c.current && have < c.count {
		return f.edge.rebuild(f, errDamaged.Error())
	}
	equal := c.current && have == c.count
	if f.keepsOldValues() {
		return nil
	}
	whole := c.current && c.pending == 0 && !f.req.RemovalsOnly // otherwise the import lacks the messages after its position
	if whole && !f.replicated() {
		if err := f.stream.Import().SetPartial(false); err != nil {
			return err
		}
	}
	if err := f.edge.stored(f, equal && whole); err != nil || !c.current {
		return err
	}
	if equal && f.dispatches() && !f.stream.Hidden() {
		f.edge.o.Dispatchers.Current(f.streamID())
	}
	return f.local(func(store storage.Store) error {
		if f.search.answered {
			f.search.advance(store)
		}
		if equal {
			f.search.queue = nil
			f.stopTimer()
			return nil
		}
		if !f.search.asked {
			f.ask(store)
		}
		if f.orders != (plan.Orders{}) && c.version != f.searched && !f.search.active() { // a cancelled order must go at once
			f.searched = c.version
			f.beginSearch(store)
		}
		if !f.search.active() && f.timer == nil {
			f.timer = time.AfterFunc(time.Until(f.nextStart), f.startSearch)
		}
		return nil
	})
}

// startSearch starts to search the import's whole range of sequences for messages that the hub has
// removed.
func (f *edgeFeed) startSearch() {
	err := f.local(func(store storage.Store) error {
		f.timer = nil
		if f.ctx.Err() == nil && !f.search.active() {
			f.beginSearch(store)
		}
		return nil
	})
	if err != nil {
		f.end(err)
	}
}

// beginSearch is the part of startSearch for which the caller holds mu.
func (f *edgeFeed) beginSearch(store storage.Store) {
	if st := store.State(); st.Msgs > 0 {
		f.nextStart = time.Now().Add(searchEvery)
		f.search.queue = split(nil, storage.Span{First: st.First, Last: st.Last})
		f.ask(store)
	}
}

// ask sends the hub the next sequence ranges whose message counts are to be compared, if any are
// left. The caller holds mu.
func (f *edgeFeed) ask(store storage.Store) {
	if list := f.search.ask(store); len(list) > 0 {
		f.link.s.Send(control(typeCheck, f.id, appendTallies(nil, list)))
	}
}

// stopTimer cancels the scheduled search for removed messages. The caller holds mu.
func (f *edgeFeed) stopTimer() {
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
}

// fail increases the delay before the feed is requested again, unless err is a normal end rather
// than a failure.
func (f *edgeFeed) fail(ctx context.Context, err error) {
	_, diverged := errors.AsType[*origin.DivergedError](err)
	if ctx.Err() == nil && !diverged && !errors.Is(err, errAgain) && !errors.Is(err, origin.ErrNotServed) {
		code, most := frame.CodeOf(err), maxRetry
		if code == frame.CodeMoved || code == frame.CodeStorage { // keep the delay short, because a cluster soon elects a new leader
			most = time.Second
		}
		f.state.retry.Next(minRetry, most)
		f.refused = code != frame.CodeNone
		f.edge.follow(f.req, f.refused && code != frame.CodeDenied)
	}
}

// Close implements [origin.Feed].
func (f *edgeFeed) Close() {
	if f.end != nil {
		f.end(errAgain)
	}
	f.mu.Lock()
	f.stopTimer()
	f.mu.Unlock()
	if f.link != nil {
		f.link.remove(f)
		f.state.last = f
		if !f.refused {
			f.state.forget()
		}
	}
	f.edge.closed(f)
}
