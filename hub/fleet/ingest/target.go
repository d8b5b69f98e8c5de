package ingest

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/stream"
	"petiole/sync/frame"
)

// target stores an export's batches on the node that leads the stream.
type target struct {
	opened
	targets *Targets
	stream  *jetstream.Stream
	writers *writers // shared by all exports to the stream
	other   string   // another edge that fills the stream, or ""; guarded by writing
	own     *budget
	account *accountLoad
	writing chan struct{} // a channel used as a lock; it is held during the method write, and forever once the export has ended
	stopped chan struct{} // closed once the export has ended and will propose no more commands
}

// openTarget opens an export. The export ends when ctx ends, the stream is deleted, or this node
// loses the leadership.
func (ts *Targets) openTarget(ctx context.Context, st *jetstream.Stream, r *request) (*target, error) {
	load, _ := ts.accounts.LoadOrStore(r.Account, &accountLoad{turn: make(chan struct{}, 1)})
	t := &target{
		opened: newOpened(ctx, r), targets: ts, stream: st, own: newBudget(ts.o.PerExport), account: load.(*accountLoad),
		writing: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
	if err := t.start(); err != nil {
		t.end(t.failure(err))
		return nil, context.Cause(t.ctx)
	}
	return t, nil
}

func (t *target) start() error {
	if err := t.check(); err != nil {
		return err
	}
	t.warnOfRisks()
	used := t.register()
	context.AfterFunc(t.ctx, t.stream.OnDelete(func() { t.end(t.failure(api.ErrStreamNotFound)) }))
	if t.targets.o.Cluster != nil {
		context.AfterFunc(t.ctx, t.stream.WatchRole(func() { t.end(errMoved) }))
	}
	if err := t.fence(used); err != nil {
		return err
	}
	t.renew(used)
	p, known, err := t.stream.DurablePosition(t.req.Edge, t.req.UID)
	if err != nil {
		return err
	}
	t.pos, t.known = position(p), known
	t.pos.Nested, t.pos.XXH64Of09 = t.req.Nested, true
	if err := t.stillFull(); err != nil {
		return err
	}
	if refilled := t.targets.o.Refilled; refilled != nil && p.Through < t.req.Kept {
		refilled(t.req.Account, t.req.To)
	}
	for _, r := range p.History {
		t.pos.History = append(t.pos.History, exportdata.ChainPoint{Through: r.Through, Chain: r.Chain})
	}
	for _, r := range p.Past {
		t.pos.Past = append(t.pos.Past, frame.IncarnationEnd(r))
	}
	t.pos.Others = []frame.OtherStream{}
	for uid, other := range t.stream.StoredOf(t.req.Edge) {
		if uid != t.req.UID {
			t.pos.Others = append(t.pos.Others, frame.OtherStream{UID: uid, Msgs: other.Msgs, Through: other.Through})
		}
		if uid == t.req.UID || !known {
			t.pos.Tails = append(t.pos.Tails, t.stream.SourceTails(t.req.Edge, uid)...)
		}
	}
	t.pos.Damaged = t.stream.DamagedWithPositions()
	if !known {
		t.pos.Unclaimed = t.unclaimed()
	}
	return context.Cause(t.ctx)
}

// unclaimed returns [frame.Position.Unclaimed].
func (t *target) unclaimed() uint64 {
	have := t.stream.State() // first, so that another edge's new messages do not count
	_, claimed := t.stream.Ingested(t.req.Edge)
	explained := max(t.stream.SharedConfig().FirstSeq, 1) - 1 + claimed + t.pos.Damaged
	return min(have.Msgs, have.Last-min(have.Last, explained))
}

// check returns an error if the stream does not accept the export.
func (t *target) check() error {
	switch cfg := t.stream.Config(); {
	case t.revoked():
		return errRevoked
	case t.req.IfOwn != "" && t.intrudes(&cfg):
		return &frame.Error{Code: frame.CodeDenied, Text: t.req.IfOwn}
	case copies(&cfg):
		return t.refusedCopy()
	case cfg.Sealed:
		return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q of the hub is sealed: export to another one", t.req.To)}
	}
	return nil
}

func copies(cfg *api.StreamConfig) bool { return cfg.Mirror != nil || len(cfg.Sources) > 0 }

func (t *target) refusedCopy() error {
	return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
		"stream %q of the hub has a mirror or sources, and cannot take an export: remove them, or export to another one", t.req.To)}
}

// intrudes reports whether the edge would become a new writer of a stream to which the hub's own
// clients have published. An edge that already writes to the stream may continue, so that one
// client's publish does not stop all edges.
func (t *target) intrudes(cfg *api.StreamConfig) bool {
	return cfg.Metadata[api.MetaIngest] != "true" && t.stream.Lives(t.req.Edge) == 0 && t.stream.Own()
}

// revoked leaves an edge of another cluster to that cluster, which may have invited it after this one revoked it.
func (t *target) revoked() bool { return !t.req.Far && t.targets.revoked(t.req) }

// register adds the target to the open exports until it has stopped, and returns all open
// exports of the same edge.
func (t *target) register() []*target {
	s, edge := t.targets, t.req.Edge
	s.mu.Lock()
	if s.open[edge] == nil {
		s.open[edge] = map[*target]struct{}{}
	}
	s.open[edge][t] = struct{}{}
	used := slices.Collect(maps.Keys(s.open[edge]))
	if s.writers[t.stream] == nil {
		s.writers[t.stream] = &writers{names: map[string]map[string]int{}}
	}
	t.writers = s.writers[t.stream]
	twin := t.writers.add(t.req)
	s.mu.Unlock()
	if twin != "" && !t.req.Invited { // an invited edge shares its name with its collected computer
		s.log.Warn("two edges of one name fill the same stream: give each a server_name of its own, or a stream",
			"name", t.req.Name, "stream", t.req.label(), "edge", edge, "other", twin)
	}
	context.AfterFunc(t.ctx, func() {
		t.writing <- struct{}{}
		close(t.stopped)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open[edge], t)
		if len(s.open[edge]) == 0 {
			delete(s.open, edge)
		}
		t.writers.remove(t.req)
		if len(t.writers.names) == 0 {
			delete(s.writers, t.stream)
		}
	})
	return used
}

// renew marks the stored positions of an edge's open exports as recently used. That protects them,
// because a stream keeps only a limited number of positions for each edge, and evicts the least
// recently used.
func (t *target) renew(used []*target) {
	if t.stream.Lives(t.req.Edge) < stream.MaxPositions/2 {
		return
	}
	for _, x := range used {
		if x.stream != t.stream {
			continue
		}
		if err := x.stream.Keep(x.req.Edge, x.req.UID); err != nil { // this can fail on a full disk, for example; the position is then not marked as recently used
			t.targets.log.Debug("the position of an export in use is not renewed", "edge", x.req.Edge, "stream", x.req.label(), "err", err)
		}
	}
}

// position converts an export's stored position into the form that is sent to the edge as an
// acknowledgement. That form omits the history of hash values.
func position(p command.Position) frame.Position {
	return frame.Position{Incarnation: p.Incarnation, Through: p.Through, Chain: p.Chain, Gaps: p.Gaps, Msgs: p.Msgs}
}

// write implements writer.
func (t *target) write(in *command.Ingest, done func(frame.Position, error)) error {
	select {
	case t.writing <- struct{}{}:
		defer func() { <-t.writing }()
	case <-t.ctx.Done():
		return context.Cause(t.ctx)
	}
	if t.revoked() {
		t.end(errRevoked)
	} else if copies(t.stream.SharedConfig()) { // a client has added a source since the export was opened
		t.end(t.refusedCopy())
	}
	t.addOrigin(&in.Annotation)
	t.notePrefix(&in.Annotation)
	size, msgs := sizeOf(in), int64(len(in.Msgs))
	if err := takeBoth(t.ctx, t.own, t.targets.total, size, size); err != nil {
		return err
	}
	t.targets.msgs.Add(msgs)
	t.account.bytes.Add(size)
	give := func() {
		t.account.bytes.Add(-size)
		t.own.give(size)
		t.targets.total.give(size)
		t.targets.msgs.Add(-msgs)
	}
	t.account.pipelined.Add(size) // before the check, so that no other export misses this batch
	if !t.hasRoom() {
		t.account.pipelined.Add(-size)
		defer give()
		return t.writeInParts(t.ctx, in, size, done)
	}
	if t.targets.o.Cluster != nil {
		done = t.untilEnd(done)
	}
	t.propose(in, func(p command.Position, err error) {
		t.account.pipelined.Add(-size)
		give()
		if err != nil {
			done(position(p), t.refusedBatch(err))
			return
		}
		done(position(p), nil)
	})
	return nil
}

// failure converts an error into the one that is sent to the edge. If this node no longer leads the
// stream, the error concerns only this node's replica, which may be removed, damaged or closed. The
// edge then gets errMoved instead.
func (t *target) failure(err error) *frame.Error {
	fe := failure(t.req.label(), err)
	if t.targets.o.Cluster != nil && (fe.Code == frame.CodeShutdown || !t.stream.Leading()) {
		return errMoved
	}
	return fe
}
