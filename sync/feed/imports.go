package feed

import (
	"cmp"
	"context"
	"slices"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/plan"
)

// importState is what the edge knows about an import beyond its streams. Edge.mu guards it.
type importState struct {
	invalid [16]byte  // the UID of a stream that cannot continue from its position
	waits   error     // why the manager cannot build the import; nil if it can
	feed    *edgeFeed // the feed that runs; nil if none
	equal   bool      // the last batch left the import equal to the hub's stream
	equalAt time.Time // when equal was last true; zero if not since the start
}

// importOf returns the state of the import of a stream. The caller holds mu.
func (e *Edge) importOf(name string) *importState {
	if e.imports[name] == nil {
		e.imports[name] = &importState{}
	}
	return e.imports[name]
}

// listed returns the settings' entry for an import's stream.
func listed(s *plan.Settings, st *jetstream.Stream) (plan.Import, bool) {
	i := slices.IndexFunc(s.Imports, func(im plan.Import) bool { return im.Stream == st.SharedConfig().Name })
	if i < 0 || st.Account() != accountOf(s) {
		return plan.Import{}, false
	}
	return s.Imports[i], true
}

// usable reports whether st is an import that can go on following the hub for im. The caller holds mu.
func (e *Edge) usable(st *jetstream.Stream, im plan.Import) bool {
	cfg := st.SharedConfig()
	return cfg.Import != nil && (cfg.Mirror.FilterSubject == im.Subject() || planted(oldFilter)) && e.importOf(im.Stream).invalid != st.UID()
}

// DeleteImports deletes all imports of an edge that no longer has a hub.
func DeleteImports(o EdgeOptions) { NewEdge(o).prune(&plan.Settings{}) }

// manage makes the imports match the settings, until Close.
func (e *Edge) manage() {
	for retry := (<-chan time.Time)(nil); ; {
		select {
		case <-e.stop:
			return
		case <-e.wake:
		case <-retry:
		}
		settings, _, _ := e.state()
		ok := e.prune(settings)
		for _, im := range settings.Imports {
			ok = e.provide(accountOf(settings), im) && ok
		}
		if retry = nil; !ok {
			retry = time.After(maxRetry)
		}
	}
}

// prune deletes the imports that the settings do not name, and reports whether it succeeded.
func (e *Edge) prune(s *plan.Settings) (ok bool) {
	ok = true
	for _, st := range e.o.Engine.Streams() {
		if _, wanted := listed(s, st); wanted || st.SharedConfig().Import == nil || e.o.KeepUnlisted && len(s.Imports) == 0 {
			continue
		}
		if err := st.Delete(); err != nil {
			e.o.Log.Warn("cannot delete an import that is no longer configured; trying again", "stream", st.Name(), "err", err)
			ok = false
		} else if !st.Hidden() {
			e.o.Log.Info("deleted an import that is no longer configured", "stream", st.Name())
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for name, state := range e.imports {
		i := slices.IndexFunc(s.Imports, func(im plan.Import) bool { return im.Stream == name })
		if i < 0 {
			delete(e.imports, name)
		}
		if f := state.feed; f != nil && (i < 0 || !e.usable(f.stream, s.Imports[i]) || f.priority != s.Imports[i].Priority) {
			f.end(errAgain)
		}
	}
	return ok
}

// streams returns an import's hidden stream, and the stream that has its name. Each may be nil.
func (e *Edge) streams(account, name string) (hidden, visible *jetstream.Stream) {
	hidden, _ = e.o.Engine.HiddenImport(account, name)
	visible, _ = e.o.Engine.StreamOf(account, name)
	return hidden, visible
}

// provide starts to build an import unless it has a usable stream, and reports whether it succeeded.
func (e *Edge) provide(account string, im plan.Import) bool {
	e.swapping <- struct{}{}
	defer func() { <-e.swapping }()
	hidden, visible := e.streams(account, im.Stream)
	e.mu.Lock()
	building, following := hidden != nil && e.usable(hidden, im), visible != nil && e.usable(visible, im)
	e.mu.Unlock()
	var err error
	switch {
	case building:
	case !following:
		err = e.o.Engine.BuildImport(account, api.ImportConfig(im.Stream, im.Subject(), &api.StreamConfig{}))
	case hidden != nil: // the filter was changed back
		err = hidden.Delete()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	state := e.importOf(im.Stream)
	if err != nil && (state.waits == nil || state.waits.Error() != err.Error()) {
		e.o.Log.Warn("cannot create an import", "stream", im.Stream, "err", err)
	}
	if state.waits = err; hidden != nil && !building {
		e.notify() // the visible stream may continue
	}
	return err == nil
}

// admit makes f the feed of its import, and completes its want. If another stream is to follow the
// hub instead, admit waits until that may have changed, and returns errAgain.
func (e *Edge) admit(ctx context.Context, f *edgeFeed, w *want) error {
	hidden, _ := e.streams(f.stream.Account(), w.Stream)
	e.mu.Lock()
	im, ok := listed(e.settings, f.stream)
	if ok = ok && e.usable(f.stream, im) && (hidden == nil || hidden == f.stream); ok {
		e.importOf(w.Stream).feed, f.priority, w.Priority = f, im.Priority, im.Priority
	}
	changed := e.changed
	e.mu.Unlock()
	if ok {
		return nil
	}
	select {
	case <-changed:
	case <-ctx.Done():
	case <-time.After(maxRetry): // the hidden stream may have gone since it was looked up
	}
	return errAgain
}

// rebuild has the manager replace f's stream, and returns the error that ends f.
func (e *Edge) rebuild(f *edgeFeed, why string) error {
	name := f.req.Config.Name
	e.o.Log.Warn("an import is read again from the start; clients see the old copy until the new one is complete", "stream", name, "reason", why)
	if f.stream.Hidden() { // pause, in case the cause remains
		select {
		case <-time.After(minRetry):
		case <-f.ctx.Done():
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.importOf(name).invalid = f.stream.UID()
	signal(e.wake)
	return errAgain
}

// stored records that f's import has stored a batch. It shows a hidden stream to clients once it is
// current, so that no key is missing. A plain stream without a predecessor shows at once.
func (e *Edge) stored(f *edgeFeed, equal bool) error {
	cfg := f.stream.SharedConfig()
	e.mu.Lock()
	state := e.importOf(cfg.Name)
	if state.equal || equal {
		state.equalAt = time.Now()
	}
	state.equal = equal && !f.stream.Hidden()
	e.mu.Unlock()
	if !f.stream.Hidden() {
		return nil
	}
	select {
	case e.swapping <- struct{}{}:
		defer func() { <-e.swapping }()
	case <-f.ctx.Done():
		return context.Cause(f.ctx)
	}
	_, old := e.streams(f.stream.Account(), cfg.Name)
	if !f.batch.current && (old != nil || cfg.Bucket() != "") {
		return nil
	}
	var common uint64
	if old != nil && old.SharedConfig().Import != nil {
		src := old.SharedConfig().Mirror
		common = shared(old.OriginEpochs(src), old.CopyPosition(src).Through, f.epochs, f.batch.through)
	}
	return cmp.Or(e.o.Engine.SwapImport(f.stream, common), errAgain)
}

// closed forgets a feed, and keeps what its copy needs for the next one.
func (e *Edge) closed(f *edgeFeed) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state := e.imports[f.req.Config.Name]; state != nil && state.feed == f {
		if state.equal {
			state.equalAt = time.Now()
		}
		state.feed, state.equal = nil, false
	}
	if f.state.retry > 0 {
		e.copies[keyOf(f.req)] = f.state
	}
}

// State summarizes an import.
type State string

// The states of an import.
const (
	Waiting  State = "waiting"  // no stream can be created for it; see Error
	Building State = "building" // a hidden stream is being filled; clients see the previous one, if any
	Behind   State = "behind"   // it receives changes
	Current  State = "current"  // it equals the hub's stream
	Offline  State = "offline"  // it has no feed, and keeps its messages
)

// Status describes an import at its edge.
type Status struct {
	Stream string `json:"stream"`
	Filter string `json:"filter,omitempty"` // as in [plan.Import]
	State  State  `json:"state"`
	// Readable is set if clients see the import. Messages, Bytes and Through describe what they see.
	Readable bool   `json:"readable"`
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
	Through  uint64 `json:"through"` // the hub's last sequence that the import covers
	Lag      uint64 `json:"lag"`     // messages still to come, as of the last batch
	// CurrentAt is when the import last equalled the hub's stream. It is zero if it has not since the
	// link started.
	CurrentAt time.Time `json:"current_at,omitzero"`
	Error     string    `json:"error,omitempty"` // why it makes no progress
}

// Status describes the imports, in the order of the settings.
func (e *Edge) Status() (list []Status) {
	settings, _, _ := e.state()
	if settings == nil {
		return nil
	}
	for _, im := range settings.Imports {
		list = append(list, e.statusOf(accountOf(settings), im))
	}
	return list
}

func (e *Edge) statusOf(account string, im plan.Import) Status {
	s := Status{Stream: im.Stream, Filter: im.Filter, State: Waiting}
	hidden, visible := e.streams(account, im.Stream)
	if visible != nil && visible.SharedConfig().Import == nil {
		visible = nil
	}
	e.mu.Lock()
	state := *e.importOf(im.Stream)
	usable := visible != nil && e.usable(visible, im)
	e.mu.Unlock()
	if visible != nil {
		st := visible.State()
		s.Readable, s.Messages, s.Bytes, s.Through = true, st.Msgs, st.Bytes, st.Last
	}
	if st := cmp.Or(hidden, visible); st != nil {
		c := st.Copies()[0]
		if s.Lag = c.Lag; c.Error != nil {
			s.Error = c.Error.Description
		}
	}
	switch s.CurrentAt = state.equalAt; {
	case state.waits != nil:
		s.Error = state.waits.Error()
	case hidden != nil || !usable:
		s.State = Building
	case state.equal:
		s.State, s.CurrentAt = Current, time.Now()
	case state.feed != nil && s.Error == "" || s.Error == errSlowLine.Error():
		s.State = Behind
	default:
		s.State = Offline
	}
	return s
}
