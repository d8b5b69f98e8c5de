package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage"
)

const (
	// heartbeat is the longest time between two commits. They show other nodes that the leader has the
	// sink, and show the leader that the position is still its own.
	heartbeat = 30 * time.Second
	// minPatience is the least time between two files that tight limits of the stream cause.
	minPatience = time.Second
)

// commitPace gives the pause after a commit, by its rows beyond the first. A lone row is written at once, and a
// steady flow costs the database twenty commits a second.
var commitPace = retry.Pace{PerItem: 10 * time.Millisecond, Most: 50 * time.Millisecond}

var (
	// errEnded ends a writer without a fault: the sink stops, or this node no longer leads the stream.
	errEnded     = errors.New("the writer has ended")
	errSecondHub = errors.New("another hub writes there, so this one has stopped: give each hub a table or a directory of its own, or delete one stream if two clusters have its name; then reload")
)

// CheckStream returns an error unless a sink can write such a stream. A sink counts each missing
// sequence as a loss, so it refuses streams in which those are normal.
func CheckStream(cfg *api.StreamConfig) error {
	const remedy = "give the sink a file stream with limits retention"
	switch m := cfg.Mirror; {
	case cfg.Storage == api.MemoryStorage:
		return fmt.Errorf("stream %s is in memory: %s", cfg.Name, remedy)
	case cfg.Bucket() != "" || cfg.IsMQTT():
		return fmt.Errorf("stream %s is a bucket, an object store or MQTT's own, and replaces its messages: %s", cfg.Name, remedy)
	case cfg.Retention != api.LimitsPolicy:
		return fmt.Errorf("stream %s removes what its consumers have read: %s", cfg.Name, remedy)
	case cfg.MaxMsgsPer == 1 && !cfg.DiscardNewPer:
		return fmt.Errorf("stream %s keeps only the last message of each subject, so a sink would miss others: raise its max_msgs_per_subject", cfg.Name)
	case m != nil && filters(m):
		return fmt.Errorf("stream %s is a mirror with a filter, which skips sequences: give the sink a stream with a filtered source", cfg.Name)
	}
	return nil
}

// checkOrigins refuses a mirror whose origin is, or mirrors, a mirror with a filter. It skips the same sequences.
func (s *Sink) checkOrigins(cfg *api.StreamConfig) error {
	seen := map[string]bool{}
	for cfg != nil && cfg.Mirror != nil && !seen[cfg.Name] {
		seen[cfg.Name] = true
		if filters(cfg.Mirror) {
			return fmt.Errorf("stream %s mirrors %s, a mirror with a filter, which skips sequences: give the sink a stream with a source", s.o.Stream, cfg.Name)
		}
		if cfg.Mirror.External != nil {
			break
		}
		cfg = s.o.Config(s.account, cfg.Mirror.Name)
	}
	return nil
}

func filters(src *api.StreamSource) bool {
	filter := src.FilterSubject
	if len(src.SubjectTransforms) > 0 { // if there are several, none selects everything
		filter = src.SubjectTransforms[0].Source
	}
	return filter != "" && filter != ">"
}

// writer copies a stream during one epoch, until the first error. Its successor reads the position again.
type writer struct {
	*Sink
	stream  *jetstream.Stream
	changed lifecycle.Signal
	deposed atomic.Bool

	limits    Limits
	position  Position // as last committed
	committed time.Time
	paused    time.Time // the end of the pause after the last commit of rows
	pending   pending
	exports   *exportPositions // may include a batch whose commit has failed, which ends the writer
	keeper    *periodWriter
	table     Table // the destination, or nil if it is none
	count     counting
	upkeep    tableWatch
	sweep     *sweep // nil unless the destination is an [Eraser]
}

// write runs a writer, and returns why it has ended.
func (s *Sink) write(ctx context.Context, st *jetstream.Stream) error {
	if s.displaced.Load() {
		return errSecondHub
	}
	if err := cmp.Or(CheckStream(st.SharedConfig()), s.checkOrigins(st.SharedConfig())); err != nil {
		return err
	}
	if st.UID() != s.claimed { // a restored stream may lack the epochs in which other nodes of this hub have written
		s.claim, s.claimed = claim{}, st.UID()
	}
	epochs, _ := st.Epochs() // they must begin even if the destination is down; history handles the error
	w := &writer{Sink: s, stream: st, limits: s.o.Destination.Limits(), changed: lifecycle.NewSignal()}
	w.table, _ = s.o.Destination.(Table)
	w.upkeep.recorder, _ = s.o.Destination.(Recorder)
	w.upkeep.indexer, _ = s.o.Destination.(Indexer)
	depose := func() {
		w.deposed.Store(true)
		w.changed.Wake()
	}
	defer st.WatchRole(depose)()
	defer st.OnDelete(depose)()
	defer st.WatchApplied(w.changed.Wake)()
	if s.unwritten == nil && s.progress.remembered().Committed.IsZero() {
		// A full stream drops messages while the sink first connects.
		_ = w.read(&w.pending) // the first step reads again, and handles the error
		w.leave(command.AppendEpochs(nil, epochs))
	}
	err := w.open(ctx)
	if err != nil {
		return err
	}
	defer w.startPeriodWriter(ctx)()
	defer w.startSweep(ctx)()
	for err == nil {
		err = w.step(ctx)
	}
	w.endCount(err)
	w.leave(w.position.State.Epochs)
	return err
}

// leave keeps the pending batch for [writer.open].
func (w *writer) leave(epochs []byte) {
	if w.pending.through > w.position.Sequence {
		w.unwritten = &unwritten{w.pending, w.position.Sequence, w.stream.Identity(), epochs}
	}
}

func (w *writer) ended() bool { return w.stopped() || !w.leads() }

func (w *writer) leads() bool { return !w.deposed.Load() && w.led() == w.stream }

// open reads the position, and commits one that belongs to this epoch.
func (w *writer) open(ctx context.Context) error {
	var pos Position
	var events []Event
	err := w.call(ctx, func(ctx context.Context) (err error) {
		pos, events, err = w.o.Destination.Open(ctx)
		return err
	})
	otherStream := pos.checkStream(w.o.Account, w.o.Stream)
	otherSink := pos.checkSink(w.o.Name, w.started, w.o.Now())
	if err := cmp.Or(err, otherStream, otherSink); err != nil {
		return err
	}
	h, err := w.history()
	switch {
	case w.ended():
		return errEnded
	case err != nil:
		return fmt.Errorf("stream %s is not ready for the sink: %w; if this lasts, see the stream in the status", w.o.Stream, err)
	case w.claim.overwritten(&pos, h):
		w.displaced.Store(true)
		w.claim = claim{} // a reload takes over
		return errSecondHub
	}
	w.progress.setPosition(&pos)
	b := resume(pos, h, w.o.Now().UTC())
	b.Position.beginCoverage(pos.exists(), w.o.Now())
	if w.limits.files() && pos.rows() < h.memo.Rows && pos.Time.Before(h.memo.Committed) {
		events = append(events, Event{Kind: Refill, Text: fmt.Sprintf("the directory was restored or replaced, so the sink writes again from sequence %d, "+
			"under other file names: in copies of the directory, take one row for each id, and keep the former files, whose rows the stream may lack", b.Position.Sequence+1)})
	}
	for _, e := range events {
		if e.Kind == Refill {
			b.Position.State.Passed = max(b.Position.State.Passed, min(e.Last, h.last))
		}
		e.Time = w.o.Now().UTC()
		if e.Kind == Missing && w.table != nil && b.Position.Sequence > 0 {
			b.suspect(e)
		} else {
			b.Report(e)
		}
	}
	if err := w.commit(ctx, b); err != nil {
		return err
	}
	if epoch := w.position.epoch(); epoch != w.claim.epoch {
		w.claim = claim{epoch, w.position.Time}
	}
	w.loadExports()
	w.pending = pending{through: w.position.Sequence, passed: w.position.State.Passed, sources: w.position.State.Sources}
	if u := w.unwritten; u != nil && u.follows(&w.position, h, w.limits) {
		w.pending = u.pending
	}
	w.unwritten = nil
	return nil
}

// loadExports takes the marks from the position, and advances them over the rows that were committed after them.
func (w *writer) loadExports() {
	w.exports = decodeExports(w.position.Exports)
	last := w.position.Sequence
	from := max(w.exports.Through, last-min(last, maxUnsavedRows))
	if from >= last {
		return
	}
	// A message that is written already must not stop the sink. Without it, a mark is only a little behind.
	_ = w.stream.View(func(store storage.Store, _ sync.Locker) error {
		return store.Range(from+1, func(m storage.Message) bool {
			if m.Seq <= last {
				m.Data = nil                       // marks need no ID
				w.exports.advance(new(NewRow(&m))) // their commits have reported what it finds
			}
			return m.Seq < last
		})
	})
}

// history describes the stream, once a majority has confirmed this leader. Call it after reading the
// position: a deposed leader would take its successor's commits for a restore.
func (w *writer) history() (*streamView, error) {
	if w.ended() {
		return nil, errEnded
	}
	confirmed := make(chan error, 1)
	w.stream.Read(func(err error) { confirmed <- err })
	select {
	case err := <-confirmed:
		if err != nil {
			return nil, err
		}
	case <-w.stopping:
		return nil, errEnded
	}
	epochs, err := w.stream.Epochs()
	if err != nil {
		return nil, err
	}
	w.sample()
	return &streamView{
		account:     w.o.Account,
		stream:      w.o.Stream,
		identity:    w.stream.Identity(),
		epochs:      epochs,
		last:        w.stream.State().Last,
		replicated:  w.stream.Replicated(),
		memo:        w.progress.remembered(),
		storedAt:    w.storedAt,
		restored:    restoredAt(w.stream, w.o.Engine.RestoredAt()),
		hotRestored: restoredAt(w.stream, w.o.Engine.HotRestoredAt()),
		exportsOnly: exportsOnly(w.stream.SharedConfig()),
		created:     w.stream.Created(),
	}, w.stream.AwaitDurable()
}

// exportsOnly reports whether a stream has no subjects, and copies no stream.
func exportsOnly(cfg *api.StreamConfig) bool {
	return len(cfg.Subjects)+len(cfg.Sources) == 0 && cfg.Mirror == nil
}

// storedAt implements [streamView.storedAt].
func (w *writer) storedAt(seq uint64) (at time.Time) {
	_ = w.stream.View(func(store storage.Store, _ sync.Locker) error { // without the time, an event names a longer period
		m, err := store.LoadLast(">", seq)
		if err == nil {
			at = time.Unix(0, m.Time)
		}
		return err
	})
	return at
}

// restoredAt returns when a stream last came from a backup, or the zero time. store is when the whole store did.
func restoredAt(st *jetstream.Stream, store time.Time) (latest time.Time) {
	times := []time.Time{store}
	for _, r := range st.Lineage().Restores {
		times = append(times, time.Unix(0, r.Time))
	}
	for _, t := range times {
		if t.After(latest) && !t.After(time.Now()) { // an import records a number there, and clocks go back
			latest = t.UTC()
		}
	}
	return latest
}

// step reads new messages, and then commits or waits.
func (w *writer) step(ctx context.Context) error {
	unread := w.read(&w.pending)
	nextWatch, err := w.watchTable(ctx) // no row may precede the first look for the index
	if err != nil {
		return err
	}
	if unread != nil {
		return cmp.Or(w.flush(ctx), unread) // the stream may no longer have the pending rows
	}
	if err := w.keeper.step(ctx); err != nil {
		return err
	}
	if w.pending.recopy != nil {
		return w.announceRecopy(ctx)
	}
	counts, err := w.stepCount(ctx)
	if err != nil {
		return err
	}
	sweeps, err := w.sweep.step(ctx)
	if err != nil {
		return err
	}
	wait := heartbeat - w.o.Now().Sub(w.committed)
	if w.pending.through > w.position.Sequence {
		due := w.pending.patience(w.limits.Every, w.stream.SharedConfig(), w.stream.State()) - w.sample()
		due = max(due, time.Until(w.paused))
		if due <= 0 || w.pending.full(w.limits) || w.hasNewGap() || w.keeper.hurries() {
			return w.flush(ctx)
		}
		wait = min(wait, due)
	}
	if wait <= 0 {
		b := &Batch{Position: w.position}
		w.exports.note(b, w.o.Now().UTC())
		return w.commit(ctx, b)
	}
	w.report(nil) // not earlier: a destination may take a position, and refuse rows
	if counts || sweeps {
		return nil
	}
	select {
	case <-w.changed:
	case <-w.service.placed:
	case <-time.After(min(wait, nextWatch)):
	case <-w.stopping:
	}
	return nil
}

// announceRecopy commits the pending rows, and then the event that must precede the next message.
func (w *writer) announceRecopy(ctx context.Context) error {
	r := w.pending.recopy
	if err := w.flush(ctx); err != nil {
		return err
	}
	b := &Batch{Position: w.position}
	b.recopy(r, w.o.Now().UTC())
	return cmp.Or(w.commit(ctx, b), errEnded) // the next writer starts from the lowered mark
}

// hasNewGap reports whether the check would pass although the writer has found a gap.
func (w *writer) hasNewGap() bool {
	_, rest := w.position.State.Before.split(w.pending.gap)
	return rest.count > 0 && !fails(w.position.recent(w.o.Now()), Gap)
}

// read adds messages to p until it is full. After an error it has added none. It does not wait for
// the log's next sync, because limits may remove the messages first.
func (w *writer) read(p *pending) error {
	if w.ended() {
		return errEnded
	}
	next, last := *p, w.stream.State().Last
	cfg := w.stream.SharedConfig()
	if err := CheckStream(cfg); err != nil || last <= next.through || next.full(w.limits) {
		return err
	}
	if len(cfg.Sources) > 0 {
		next.sources = p.sources.clone()
	}
	for _, src := range cfg.Sources {
		h := historyOf(w.stream.CopyPosition(src).Origin, w.stream.OriginEpochs(src), src.External == nil && w.o.Cluster == nil)
		p.recopy = next.sources.follow(sourceKey(src), h)
		if p.recopy != nil {
			return nil
		}
	}
	from := next.through + 1
	if from == 1 {
		w.sample()
		next.through = min(w.progress.remembered().Unused, last)
	}
	err := w.stream.View(func(store storage.Store, _ sync.Locker) error {
		return store.Range(from, func(m storage.Message) bool {
			if m.Seq > last {
				return false
			}
			next.add(&m, cfg)
			return !next.full(w.limits)
		})
	})
	switch {
	case w.ended(): // the messages may belong to the next epoch
		return errEnded
	case err != nil:
		return fmt.Errorf("the sink cannot read stream %s: %w; see the stream in the status, and check the hub's disk", w.o.Stream, err)
	case !next.full(w.limits) && next.through < last:
		next.skipTo(last)
	}
	*p = next
	return nil
}

// flush commits the pending batch, if there is one.
func (w *writer) flush(ctx context.Context) error {
	if w.pending.through == w.position.Sequence {
		return nil
	}
	w.identify(w.pending.rows)
	b := &Batch{Rows: w.pending.rows, Position: w.position}
	b.Position.Sequence = w.pending.through
	b.Position.State.Sources = w.pending.sources
	b.Position.State.Control += w.pending.control
	b.Position.State.NoEdge += w.pending.noEdge
	b.addPossibleGap(w.pending.possibleGap, "the sink has started over, and the stream no longer has", "check by the column seq whether the rows exist from before", w.o.Now().UTC())
	if w.pending.possibleGap.count > 0 {
		b.Position.State.Periods.doubt(w.o.Now())
	}
	if w.pending.gap.count > 0 {
		b.addGap(w.pending.gap, w.erasures.conditions().Has(health.SinkErasure), w.o.Now().UTC())
	}
	if err := w.warnOfReturns(ctx, b); err != nil {
		return err
	}
	w.exports.note(b, w.o.Now().UTC())
	// Read the next batch of a backlog while the database works. A file's batch is too large to hold two.
	next := pending{through: w.pending.through, passed: w.pending.passed, sources: w.pending.sources}
	var reading sync.WaitGroup
	if !w.limits.files() && w.pending.full(w.limits) {
		size := len(b.Rows)
		reading.Go(func() {
			next.rows = make([]Row, 0, size)
			_ = w.read(&next) // the next step reads again, and handles the error
		})
	}
	err := w.commit(ctx, b)
	reading.Wait()
	if refused, ok := errors.AsType[*RowError](err); ok && w.lacks(refused.Seq) {
		w.pending.drop(refused.Seq) // deleting the message is the operator's remedy
	}
	if err != nil {
		return err
	}
	w.paused = time.Now().Add(commitPace.Pause(len(w.pending.rows) - 1))
	w.pending = next
	w.timeout = minTimeout
	w.limits = w.o.Destination.Limits()
	w.report(nil)
	return nil
}

// lacks reports whether a message is certain to have left the stream.
func (w *writer) lacks(seq uint64) bool {
	found := false
	err := w.stream.View(func(store storage.Store, _ sync.Locker) error {
		return store.Range(seq, func(m storage.Message) bool {
			found = m.Seq == seq
			return false
		})
	})
	return err == nil && !found
}

func (w *writer) commit(ctx context.Context, b *Batch) error {
	if b.Position.Sequence > w.position.Sequence || len(b.Events) > 0 {
		// A power cut must not take back what the destination has. A deleted stream cannot sync.
		if err := w.stream.AwaitDurable(); err != nil && w.leads() {
			return fmt.Errorf("stream %s cannot save its messages, so their rows wait: %w; check the hub's disk", w.o.Stream, err)
		}
	}
	b.Position.Time = w.o.Now().UTC()
	b.Position.State.ExportsOnly = exportsOnly(w.stream.SharedConfig())
	if last := w.stream.DurableState().Last; w.leads() { // a sequence of the next epoch would look like a restore
		b.Position.State.Last = last
	}
	var stored Position
	err := w.call(ctx, func(ctx context.Context) (err error) {
		stored, err = w.o.Destination.Commit(ctx, b)
		return err
	})
	if err != nil {
		return err
	}
	w.position, w.committed = stored, w.o.Now()
	w.progress.setCommitted(&w.position)
	for _, e := range b.Events {
		switch e.Kind {
		case Gap, Repeats, Doubles, Clock, Refilled: // these can come with each batch
			if w.committed.Sub(w.logged[e.Kind]) < time.Minute {
				continue
			}
			w.logged[e.Kind] = w.committed
		}
		level := slog.LevelWarn
		if e.Kind == Moved || e.Kind == Refilled {
			level = slog.LevelInfo
		}
		w.o.Log.Log(ctx, level, "a sink has recorded an event", "kind", e.Kind, "event", e.Text)
	}
	return nil
}
