package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/storage"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/replay"
)

// exporter is one configured export, over all connections.
type exporter struct {
	e      *Edge
	conf   Export
	ledger *export.Ledger

	saveMu sync.Mutex // orders writes of the state
	holdMu sync.Mutex // orders what the stream is told of the hub
	// busy is a lock, held by a run and to load the state. A run lasts for days, and a
	// simulated clock would stand still for as long as a goroutine waited for a mutex.
	busy chan struct{}

	mu     sync.Mutex
	src    export.Source
	found  export.Found // if it is chosen by subject
	held   holding
	state  export.State
	loaded bool // state belongs to src
	dirty  bool // state has to be saved
	noted  bool // it has been noted since it was saved
	// checked has the former streams that this connection has drained; nil without a connection.
	checked map[[16]byte]bool
	// need counts states that have to be durable before anything is sent under
	// them, safe how many are.
	need, safe uint64
	win        *replay.Window
	active     bool
	meter      replay.Meter
	sent       uint64
	gaps       uint64
	gapped     uint64
	// damaged counts the sequences in gaps whose messages are damaged.
	damaged  uint64
	through  uint64 // how far the hub is known to be
	err      string // the last failure
	errTime  time.Time
	failing  bool // err still stands: neither has the export resumed since, nor has the connection ended
	copied   bool // err says that a copy of this store exports, which a new connection does not change
	troubles troubles
	told     bool // err has been logged, and nothing was acknowledged since
}

// errGone says that the stream was deleted, created anew, or taken out of service.
var errGone = errors.New("the stream was deleted or created anew")

// fail notes a failure in the status, and in the log if it is to be told.
func (x *exporter) fail(err error) {
	text := err.Error()
	kind := "here"
	if fe := (*frame.Error)(nil); errors.As(err, &fe) {
		kind = fe.Code.String()
	}
	now := time.Now()
	x.mu.Lock()
	x.err, x.errTime, x.failing = text, now, true
	level := slog.LevelDebug
	if x.troubles.tell(kind, now) {
		x.told, level = true, slog.LevelWarn
	}
	x.mu.Unlock()
	x.e.log.Log(context.Background(), level, "export does not proceed", "stream", x.conf.String(), "to", x.conf.To, "error", text)
}

// sentAway makes an isolated node's reason the export's, until a node accepts the export or
// its stream is gone.
func (x *exporter) sentAway(reason error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.src != nil { // without a stream it offers nothing
		x.err, x.errTime, x.failing = reason.Error(), time.Now(), true
	}
}

// load, with busy held, finds the stream and what is remembered of its export. It returns nil
// if there is no such stream.
func (x *exporter) load() (export.Source, error) {
	src, ok, err := x.find()
	if err != nil {
		return nil, err
	}
	if !ok {
		x.mu.Lock()
		x.src, x.loaded, x.failing = nil, false, false // no acceptance would end the error
		x.mu.Unlock()
		return nil, nil
	}
	uid := frame.UID(src.UID())
	x.mu.Lock()
	same := x.loaded && x.state.UID == uid
	x.src = src
	x.mu.Unlock()
	if same {
		if err := x.hold(src); err != nil { // the stream may have been changed
			return nil, err
		}
		x.followLedger(src)
		return src, x.secure()
	}
	st, fresh, err := x.remembered(uid)
	if err != nil {
		return nil, err
	}
	if fresh {
		st = x.begin(src)
	}
	if st.Only = x.only(); st.Only != nil {
		st.Moved = true // the stream may have other exports: what one hub has of it says nothing about another
	}
	adopted := !st.Noted
	if err := export.Adopt(&st, src); err != nil {
		return nil, err
	}
	x.mu.Lock()
	x.state, x.loaded, x.held = st, true, holding{}
	x.through = max(st.Base, 1) - 1
	if n := len(st.Ladder); n > 0 {
		x.through = st.Ladder[n-1].Through
	}
	x.dirty = fresh || adopted
	if x.dirty {
		x.need++
	} else {
		x.safe = x.need
	}
	x.mu.Unlock()
	if err := x.hold(src); err != nil {
		return nil, err
	}
	x.followLedger(src)
	return src, x.secure()
}

// remembered returns what is remembered of the export of a stream; fresh if that
// is nothing. What is damaged counts as nothing: what the hub has is compared with
// the stream itself, and where that proves nothing it is sent twice rather than
// never.
func (x *exporter) remembered(uid frame.UID) (st export.State, fresh bool, err error) {
	b, err := x.e.states.Get(export.Key(uid, x.conf.To))
	switch {
	case err != nil && !errors.Is(err, storage.ErrCorrupt):
		return st, false, fmt.Errorf("read export state: %w", err)
	case err == nil && b == nil:
		return st, true, nil
	case err == nil:
		if st, err = export.DecodeState(b); err == nil && st.UID != uid {
			err = fmt.Errorf("it belongs to stream %s", st.UID)
		}
	}
	if err != nil {
		x.e.log.Error("what is remembered of an export is damaged; it goes on from what the hub has, compared with the stream",
			"stream", x.conf.String(), "to", x.conf.To, "err", err)
		return export.State{}, true, nil
	}
	return st, false, nil
}

// secure saves the state if what is sent under it might otherwise be
// forgotten, also when an earlier attempt has failed.
func (x *exporter) secure() error {
	x.mu.Lock()
	safe := x.safe >= x.need
	x.mu.Unlock()
	if safe {
		return nil
	}
	return x.save(true)
}

// note is save at next to no cost, for what acknowledgements have changed: a power
// cut may take it.
func (x *exporter) note() error {
	n, ok := x.e.states.(export.Noter)
	if !ok {
		return x.save(false)
	}
	x.saveMu.Lock()
	x.mu.Lock()
	if !x.loaded || !x.dirty {
		x.mu.Unlock()
		x.saveMu.Unlock()
		return nil
	}
	x.dirty, x.noted = false, true
	key, b := export.Key(x.state.UID, x.conf.To), x.state.Encode()
	x.mu.Unlock()
	err := n.Note(key, b)
	x.saveMu.Unlock()
	if err != nil {
		return x.save(false)
	}
	return nil
}

// save stores the state if it changed, or in any case.
func (x *exporter) save(always bool) error {
	x.saveMu.Lock()
	defer x.saveMu.Unlock()
	x.mu.Lock()
	if !x.loaded || !x.dirty && !x.noted && !always {
		x.mu.Unlock()
		return nil
	}
	x.dirty, x.noted = false, false
	need := x.need
	key, b := export.Key(x.state.UID, x.conf.To), x.state.Encode()
	x.mu.Unlock()
	if err := x.e.states.Put(key, b); err != nil {
		x.mu.Lock()
		x.dirty = true
		x.mu.Unlock()
		return fmt.Errorf("store export state: %w", err)
	}
	x.mu.Lock()
	x.safe = max(x.safe, need)
	x.mu.Unlock()
	return nil
}

// copiedRetry is after how long a hub is tried again at which there is a copy of
// this edge.
const copiedRetry = time.Hour

// copied ends the connection of an edge of which a copy exports, too: both have
// the same device key, so that they would go on throwing each other out.
func copied() *frame.Error {
	return &frame.Error{
		Code: frame.CodeSuperseded, RetryAfter: uint32(copiedRetry / time.Second),
		Text: "a copy of this edge's store exports to the hub as well: this edge keeps its messages and has stopped exporting; stop the copy and restart this edge",
	}
}

// run is one offer of an export on a connection.
type run struct {
	x      *exporter
	s      *session
	id     uint32
	accept chan frame.Accept
	room   chan struct{} // an acknowledgement came: for the sender
	acked  chan struct{} // the same, for the encoder
	large  turn          // to send messages beyond a frame
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// settledAfter is how long an export has to run before what ends it is new trouble: a
// hub that is full may take some of each attempt.
const settledAfter = time.Minute

// drive offers the export to the hub and replays it, until the session ends.
func (x *exporter) drive(s *session) error {
	var backoff time.Duration
	x.mu.Lock()
	x.checked = map[[16]byte]bool{}
	x.mu.Unlock()
	defer func() {
		// What the hub of this connection refused may be no trouble to the
		// next one.
		x.mu.Lock()
		x.failing, x.checked = false, nil
		x.mu.Unlock()
	}()
	for s.ctx.Err() == nil {
		changed := x.e.streamsChanged()
		progress, settled := false, false
		x.busy <- struct{}{}
		src, err := x.load()
		if err == nil && src != nil {
			began := time.Now()
			progress, err = x.once(s, src)
			settled = progress && time.Since(began) >= settledAfter
		}
		<-x.busy
		if err == nil && src == nil {
			select {
			case <-s.ctx.Done():
			case <-changed:
			}
			continue
		}
		if s.ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errGone) {
			continue
		}
		if codeOf(err) == frame.CodeSuperseded {
			x.mu.Lock()
			x.copied = true
			x.mu.Unlock()
			x.fail(err)
			return err
		}
		if progress {
			backoff = 0
		}
		if settled {
			x.mu.Lock()
			clear(x.troubles)
			x.mu.Unlock()
		}
		if codeOf(err) == frame.CodeMoved { // routine in a cluster
			backoff = x.e.conf.Timing.RetryMin / 100
		} else {
			x.fail(err)
			backoff = x.wait(err, backoff)
		}
		timer := time.NewTimer(backoff)
		select {
		case <-s.ctx.Done():
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
	return nil
}

// codeOf returns the code of a [*frame.Error], and CodeNone for other errors.
func codeOf(err error) frame.Code {
	if fe := (*frame.Error)(nil); errors.As(err, &fe) {
		return fe.Code
	}
	return frame.CodeNone
}

// wait returns how long to wait after a failure, given how long it was before.
func (x *exporter) wait(err error, last time.Duration) time.Duration {
	t := &x.e.conf.Timing
	least := t.RetryMin
	var fe *frame.Error
	if errors.Is(err, replay.ErrAck) {
		least = t.RetryMin / 100
	}
	if errors.As(err, &fe) {
		switch fe.Code {
		case frame.CodeOrder, frame.CodeDiverged, frame.CodeStale, frame.CodeNone:
			// Asking the hub anew where it stands is all that it takes.
			least = t.RetryMin / 100
		}
		least = max(least, time.Duration(fe.RetryAfter)*time.Second)
		if fe.Code == frame.CodeStorage && fe.RetryAfter > 0 {
			// The hub is as it should be but for room, and says when to look again.
			return time.Duration(fe.RetryAfter) * time.Second
		}
	}
	return max(least, min(2*last, t.RetryMax))
}

// checkMarks refuses a prefix or origin that the hub would ignore. Other offers leave with
// the hello; these wait for the welcome, which lists the hub's features.
func (x *exporter) checkMarks(s *session) error {
	if x.conf.Prefix == "" && !x.conf.Origin {
		return nil
	}
	select {
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	case <-s.ready:
	}
	if s.welcome.Features&frame.FeatureMark == 0 {
		return errors.New("this version of the hub adds neither prefix nor origin to messages: update the hub, or take them out of the export")
	}
	return nil
}

// once makes one offer and replays until something ends it. It reports whether
// the hub acknowledged anything.
func (x *exporter) once(s *session, src export.Source) (progress bool, err error) {
	if err := x.checkMarks(s); err != nil {
		return false, err
	}
	x.mu.Lock()
	st := x.state
	x.mu.Unlock()
	have := src.DurableState()
	r := &run{x: x, s: s, accept: make(chan frame.Accept, 1), room: make(chan struct{}, 1), acked: make(chan struct{}, 1)}
	r.large.of = s.large
	defer r.large.acked(math.MaxUint64)
	r.ctx, r.cancel = context.WithCancelCause(s.ctx)
	defer r.cancel(nil)
	if err := s.offer(r, frame.Offer{
		Account: x.conf.Account, Stream: x.stream(), To: x.conf.To, UID: st.UID,
		Incarnation: st.Incarnation, Base: st.Base, First: have.First, Last: have.Last,
		Prefix: x.conf.Prefix, Origin: x.conf.Origin,
	}); err != nil {
		return false, err
	}
	defer func() {
		s.mu.Lock()
		delete(s.runs, r.id)
		s.mu.Unlock()
		x.mu.Lock()
		x.win, x.active = nil, false
		x.mu.Unlock()
		x.ledger.Pause()
	}()
	var a frame.Accept
	select {
	case <-r.ctx.Done():
		return false, context.Cause(r.ctx)
	case a = <-r.accept:
	}
	if a.Error.Code != frame.CodeNone {
		return false, &a.Error
	}
	d, err := export.Resume(st, src, a.Position, a.Known)
	if errors.Is(err, export.ErrCopied) {
		return false, copied()
	}
	if err == nil && len(d.Runs) > 0 {
		err = src.NoteRuns(d.Runs...)
	}
	if err != nil {
		return false, fmt.Errorf("decide where to resume: %w", err)
	}
	x.mu.Lock()
	x.state, x.dirty = d.State, true
	if len(d.Runs) > 0 {
		x.need++
	}
	x.through = d.Next - 1
	told := x.told
	x.mu.Unlock()
	x.ledger.Resume(&a.Position, a.Known, &d)
	x.e.saveLedgers(time.Now())
	if err := x.confirm(); err != nil {
		return false, err
	}
	if err := x.secure(); err != nil {
		return false, err
	}
	level := slog.LevelInfo
	switch {
	case d.Action == export.Renew:
		level = slog.LevelWarn
	case told: // it may fail again at once
		level = slog.LevelDebug
	}
	x.e.log.Log(context.Background(), level, "export resumes", "stream", x.conf.String(), "to", x.conf.To, "how", d.Action.String(),
		"from", d.Next, "last", have.Last, "incarnation", frame.Generation(d.State.Incarnation), "verified", d.Verified, "reason", d.Reason)
	return r.replay(src, &d)
}

// chunk is about how many bytes the encoder reads ahead in one go.
const chunk = 512 << 10

func (r *run) replay(src export.Source, d *export.Decision) (progress bool, err error) {
	x := r.x
	stream, err := r.s.d.conn.OpenUniStreamSync(r.ctx)
	if err != nil {
		r.cancel(fmt.Errorf("open export stream: %w", err))
		return false, context.Cause(r.ctx) // the hub's reason, if it has ended the offer
	}
	x.mu.Lock()
	limit := x.e.limiter()
	if w := r.s.welcome.Window; w > 0 {
		limit = replay.Capped{Limiter: limit, Bound: int64(min(w, 1<<40))}
	}
	win := replay.NewWindow(d.Next-1, limit)
	x.win, x.active, x.failing, x.copied = win, true, false, false
	sentBefore := x.sent + x.gapped
	x.mu.Unlock()

	if _, err := stream.Write(frame.AppendOpen(nil, r.id)); err != nil {
		return false, fmt.Errorf("write export stream: %w", err)
	}
	batches := make(chan []*export.Batch, 1)
	var wg sync.WaitGroup
	wg.Add(1)
	go func() {
		defer wg.Done()
		if err := r.encode(src, d, batches); err != nil {
			r.cancel(err)
		}
	}()
	err = r.send(stream, win, batches)
	if err != nil {
		var se *quic.StreamError
		if errors.As(err, &se) && se.Remote {
			// The hub's reason is on its way on the control stream.
			select {
			case <-r.ctx.Done():
			case <-time.After(time.Second):
			}
		}
		r.cancel(err)
	}
	stream.CancelWrite(quic.StreamErrorCode(frame.CodeNone))
	wg.Wait()
	x.mu.Lock()
	progress = x.sent+x.gapped != sentBefore
	x.mu.Unlock()
	return progress, context.Cause(r.ctx)
}

// encode builds batches ahead of the sender, until the run ends.
func (r *run) encode(src export.Source, d *export.Decision, out chan<- []*export.Batch) error {
	grew := make(chan struct{}, 1)
	unwatch := src.Watch(func() {
		select {
		case grew <- struct{}{}:
		default:
		}
	})
	defer unwatch()
	w := &r.s.welcome
	c := export.NewCursor(src, r.id, d, w.Features&frame.FeatureS2 != 0 && !r.x.e.conf.NoCompression, int(min(w.MaxMessage, 1<<40)))
	c.SetBrief(w.Features&frame.FeatureBrief != 0)
	c.SetLiteral(w.Features&frame.FeatureTokens == 0)
	if h, ok := src.(export.Holder); ok {
		c.SetLost(func() uint64 { n, _ := h.LostBy(r.x.conf.To); return n })
	}
	var looked <-chan struct{}
	for {
		changed := r.x.e.streamsChanged()
		if changed != looked {
			now, ok, err := r.x.find()
			if err != nil {
				return err
			}
			if !ok || now != src {
				return errGone
			}
			if looked != nil { // consumers may decide now what the stream keeps
				if err := errors.Join(r.x.hold(src), r.x.confirm()); err != nil {
					return err
				}
			}
			looked = changed
		}
		if !r.linger(src, c.Ahead()) {
			return nil
		}
		r.x.ledger.Reading()
		bs, err := c.Read(nil, chunk)
		r.x.ledger.Read(bs, c.Ahead()-1)
		if len(bs) > 0 {
			select {
			case out <- bs:
			case <-r.ctx.Done():
				return nil
			}
		}
		if err != nil {
			// What was read before the failure goes out all the same.
			return r.drain(c.Next()-1, err)
		}
		if len(bs) > 0 {
			continue
		}
		if r.x.leaves() {
			err := r.drain(c.Next()-1, errGone)
			if err != nil {
				err = errors.Join(err, r.x.leave(src, c.Ahead()-1))
			}
			return err
		}
		select {
		case <-grew:
		case <-changed:
		case <-r.ctx.Done():
			return nil
		}
	}
}

// manyWaiting is from how many messages on none waits for others.
const manyWaiting = 256

// linger lets messages gather if only a few wait from next on. It returns false if the run
// ends first.
func (r *run) linger(src export.Source, next uint64) bool {
	d := r.x.e.conf.Linger
	last := src.DurableState().Last
	if d <= 0 || last < next || last-next+1 >= manyWaiting {
		return true
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-r.ctx.Done():
		return false
	}
}

// drain waits until the hub has acknowledged what was sent, then returns err.
func (r *run) drain(through uint64, err error) error {
	for {
		r.x.mu.Lock()
		done := r.x.through >= through
		r.x.mu.Unlock()
		if done {
			return err
		}
		select {
		case <-r.ctx.Done():
			return nil
		case <-r.acked:
		}
	}
}

// send writes batches as the window allows, until the run ends.
func (r *run) send(stream *quic.SendStream, win *replay.Window, in <-chan []*export.Batch) error {
	stop := context.AfterFunc(r.ctx, func() { stream.CancelWrite(quic.StreamErrorCode(frame.CodeNone)) })
	defer stop()
	for {
		var bs []*export.Batch
		select {
		case <-r.ctx.Done():
			return nil
		case bs = <-in:
		}
		for _, b := range bs {
			if frame.Continued(b.Frames) && !r.large.take(b.Rung.Through, r.room, r.ctx.Done()) {
				return nil
			}
			it := replay.Item{
				Rung: b.Rung, Wire: int64(len(b.Frames)), Bytes: b.Bytes, Msgs: b.Msgs,
				Gaps: b.Gaps, Missing: b.Missing, Damaged: b.Damaged,
			}
			for {
				r.x.mu.Lock()
				room := win.Room() > 0 && !r.x.e.closing.Load()
				if room {
					it.Sent = time.Now()
					win.Sent(it)
				}
				r.x.mu.Unlock()
				if room {
					break
				}
				select {
				case <-r.ctx.Done():
					return nil
				case <-r.room:
				}
			}
			r.s.wrote()
			if _, err := stream.Write(b.Frames); err != nil {
				return fmt.Errorf("write export stream: %w", err)
			}
			b.Release()
		}
	}
}

// brief takes the hub's position in its brief form.
func (r *run) brief(a frame.Ack) {
	x := r.x
	x.mu.Lock()
	var rung frame.Rung
	known := true
	if x.win != nil && a.Through > x.win.Through() {
		rung, known = x.win.Rung(a.Through)
		known = known && [len(a.Tag)]byte(rung.Chain[:]) == a.Tag
	}
	x.mu.Unlock()
	if !known {
		r.cancel(fmt.Errorf("position %d: %w", a.Through, replay.ErrAck))
		return
	}
	r.ack(frame.Position{Through: rung.Through, Chain: rung.Chain}, nil)
}

// ack takes the hub's position. stored is its count of messages, which a brief one lacks.
func (r *run) ack(p frame.Position, stored *uint64) {
	x := r.x
	now := time.Now()
	x.mu.Lock()
	var err error
	var damaged []uint64
	again := false
	if x.win != nil && r.ctx.Err() == nil {
		again, x.told = x.told && p.Through > x.through, x.told && p.Through <= x.through
		sent, through := x.sent, x.through
		err = x.win.Ack(p.Through, p.Chain, now, func(it replay.Item) {
			x.state.Acknowledge(it.Rung)
			x.sent += it.Msgs
			x.gaps += it.Gaps
			x.gapped += it.Missing
			x.damaged += uint64(len(it.Damaged))
			damaged = append(damaged, it.Damaged...)
			x.meter.Add(now, it.Msgs, uint64(it.Bytes))
			x.through = it.Rung.Through
			x.dirty = true
		})
		if x.through > through {
			x.ledger.Acknowledged(x.through, x.sent-sent, stored)
		}
	}
	x.mu.Unlock()
	if again {
		x.e.log.Info("export proceeds again", "stream", x.conf.String(), "to", x.conf.To, "hub_has", p.Through)
	}
	if n := len(damaged); n > 0 {
		x.e.log.Error("messages are damaged on disk and were not exported, the hub has been told of a gap; check the disk, and delete them to be rid of them",
			"stream", x.conf.String(), "to", x.conf.To, "messages", n, "first_seq", damaged[0], "last_seq", damaged[n-1])
	}
	if err != nil {
		r.cancel(err)
		return
	}
	r.large.acked(p.Through)
	for _, ch := range []chan struct{}{r.room, r.acked, x.e.saver, x.e.acked} {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// status returns a snapshot without the ledger.
func (x *exporter) status(now time.Time) ExportStatus {
	x.mu.Lock()
	src := x.src
	st := ExportStatus{
		Account: x.conf.Account, Stream: cmp.Or(x.conf.Stream, x.found.Stream), Subjects: x.conf.Subjects, Overlaps: x.found.Overlaps,
		To: x.conf.To, Active: x.active, Through: x.through,
		Incarnation: frame.Generation(x.state.Incarnation), Base: x.state.Base, Regressions: x.state.Regressions,
		Sent: x.sent, Gaps: x.gaps, GapMsgs: x.gapped, DamagedMsgs: x.damaged, Failing: x.failing || x.copied, LastError: x.err, LastErrorTime: x.errTime,
	}
	if x.win != nil {
		st.InFlight, _ = x.win.InFlight()
	}
	st.MsgRate, st.ByteRate = x.meter.Rate(now)
	x.mu.Unlock()
	if src == nil {
		if len(st.Overlaps) > 0 {
			st.Failing, st.LastError = true, overlap(st.Overlaps, "")
		}
		return st
	}
	have := src.DurableState()
	st.First, st.Last, st.Advice = have.First, have.Last, x.advice(src, st.Through)
	return st
}
