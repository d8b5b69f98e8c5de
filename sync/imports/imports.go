package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/imports"
	"petiole/storage"
	"petiole/sync/transport"
)

// importState holds the edge's in-memory state of one import. Edge.mu guards it.
type importState struct {
	invalid [16]byte  // the UID of a local stream that can no longer follow the hub and must be rebuilt
	waits   error     // why the import's stream could not be created; nil if nothing failed
	feed    *edgeFeed // the import's open feed; nil if there is none
	equal   bool      // after the last batch, the import had the same messages as the hub's stream
	reached bool      // the last batch reached the hub's last sequence; the import may still have messages that the hub has removed
	equalAt time.Time // when the field equal was last true; zero if it has not been true since the link started
	// arriving is set while a frame of the feed is arriving. On a slow line a large message takes
	// minutes, and the import lacks it meanwhile.
	arriving  bool
	kept      uint64 // see Status.Kept
	expired   expiredPosition
	emptiness emptiness
	inMemory  bool      // the hub keeps the stream in memory, as its last grant has said
	echoAt    time.Time // when a write last returned through a remote
}

// importOf returns the state of the import with that name at the edge. The caller holds mu.
func (e *Edge) importOf(name string) *importState {
	if e.imports[name] == nil {
		e.imports[name] = &importState{}
	}
	return e.imports[name]
}

// listed returns the configured import that the local stream st belongs to, or false if the
// settings have none.
func listed(s *plan.Settings, st *jetstream.Stream) (plan.Import, bool) {
	i := slices.IndexFunc(s.Copied(), plan.ImportNamed(st.SharedConfig().Name))
	if i < 0 || st.Account() != accountOf(s) {
		return plan.Import{}, false
	}
	return s.Copied()[i], true
}

// retaining returns s, or a copy that lists the import st if the edge has refused the plan's edit of it.
func retaining(s *plan.Settings, st *jetstream.Stream) *plan.Settings {
	cfg := st.SharedConfig()
	if cfg.Import == nil || st.Hidden() || st.Account() != accountOf(s) {
		return s
	}
	im, ok := s.Retained(cfg.Name, cfg.NameAtHub(), cfg.Mirror.FilterSubject)
	if !ok {
		return s
	}
	with := *s
	with.Imports = append(slices.Clip(s.Imports), im)
	return &with
}

// denied reports whether st is an import that the plan names, and that the edge's owner has denied since. It
// gets no feed, but stays, so that its readers keep their positions.
func denied(s *plan.Settings, st *jetstream.Stream) bool {
	if _, runs := listed(s, st); runs {
		return false
	}
	isVisibleImport := st.SharedConfig().Import != nil && !st.Hidden()
	return isVisibleImport && st.Account() == accountOf(s) && s.Refuses(st.Name())
}

// usable reports whether the local stream st can keep serving as the import im: it must be an
// import with the same origin and filter, and must neither have given up or lost messages nor be marked for a rebuild.
// The caller holds mu.
func (e *Edge) usable(st *jetstream.Stream, im plan.Import) bool {
	cfg := st.SharedConfig()
	if cfg.Import != nil && cfg.Import.Local.Damaged {
		return false
	}
	if !copies(st, im.Stream) || cfg.GaveUp() || e.importOf(im.Name()).invalid == st.UID() {
		return false
	}
	// A cluster gives up its copy for another filter only when the hub has agreed; see [edgeFeed.open].
	return cfg.Mirror.FilterSubject == im.AtEdge().Subject() || cfg.IsReplicatedImport()
}

// copies reports whether st, which may be nil, is an import of the hub's stream of that name.
func copies(st *jetstream.Stream, origin string) bool {
	return st != nil && st.SharedConfig().IsImport() && st.SharedConfig().NameAtHub() == origin
}

// MaxBytes returns the max_bytes of an import, or 0.
func (e *Edge) MaxBytes(stream string) int64 {
	settings, _, _ := e.state()
	if i := slices.IndexFunc(settings.Imports, plan.ImportNamed(stream)); i >= 0 {
		return int64(settings.Imports[i].MaxBytes)
	}
	return 0
}

// DeleteImports deletes all imports of an edge that no longer has a hub.
func DeleteImports(o EdgeOptions) { NewEdge(o).prune(&plan.Settings{}) }

// manage creates and deletes the streams of imports so that they match the settings. It runs until
// Close.
func (e *Edge) manage() {
	for retry := (<-chan time.Time)(nil); ; {
		select {
		case <-e.stop:
			return
		case <-e.wake:
		case <-retry:
		case <-e.reopen:
			e.o.Engine.SetLinkFeed(e)
		}
		settings, _, _ := e.state()
		e.routeWrites(settings)
		ok := e.prune(settings)
		saved := e.saveRemovals()
		for _, im := range settings.Imports {
			if !e.provide(accountOf(settings), im) {
				ok = false
			}
		}
		for _, im := range settings.Mirrors {
			if !e.provideMirror(accountOf(settings), im) {
				ok = false
			}
		}
		retry = nil
		if !saved {
			retry = time.After(time.Second) // a crash would forget the losses
		} else if !ok {
			retry = time.After(maxRetry)
		} else if slices.ContainsFunc(settings.Copied(), func(im plan.Import) bool { return im.Schedule != "" }) {
			retry = plan.NextMinute() // prune ends the feeds whose schedule has closed
		}
	}
}

// prune deletes the imports that the settings do not name, and reports whether it succeeded.
func (e *Edge) prune(s *plan.Settings) (ok bool) {
	ok = e.o.Mirrors == nil || e.pruneMirrors(s)
	for _, st := range e.o.Engine.Streams() {
		_, wanted := listed(retaining(s, st), st)
		keepsAll := s.PlanUnknown || (e.o.KeepUnlisted && len(s.Imports) == 0)
		if wanted || st.SharedConfig().Import == nil || keepsAll {
			continue
		}
		if denied(s, st) {
			continue
		}
		lost, _ := st.Import().Unprocessed() // a damaged import is deleted all the same
		if all := lost + recentLoss(st); all > 0 && !st.Hidden() {
			e.noteRemoval(st, all)
		}
		if err := st.Delete(); err != nil {
			e.o.Log.Warn("cannot delete an import that is no longer configured; trying again", "stream", st.Name(), "err", err)
			ok = false
		} else if lost > 0 && !st.Hidden() {
			e.o.Log.Error("deleted an import that is no longer configured, and has lost its unprocessed messages; import the stream again if the hub has them, or publish them again",
				"stream", st.Name(), "messages", lost)
		} else if !st.Hidden() {
			e.o.Log.Info("deleted an import that is no longer configured", "stream", st.Name())
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for name, state := range e.imports {
		i := slices.IndexFunc(s.Copied(), plan.ImportNamed(name))
		if i < 0 {
			delete(e.imports, name)
		}
		f := state.feed
		if f == nil {
			continue
		}
		goesOn := i >= 0 && e.usable(f.stream, s.Copied()[i]) && f.suits(s.Copied()[i])
		if !goesOn {
			f.end(errAgain)
		}
	}
	return ok
}

// suits reports whether an open feed may go on under the import's present settings. The caller holds Edge.mu.
func (f *edgeFeed) suits(im plan.Import) bool {
	sameSettings := f.priority == im.Priority && f.protect == f.edge.protects(im) && f.delivers == im.Deliver && f.orders == im.Orders
	return sameSettings && f.filter == im.Subject() && im.Schedule.Open(time.Now())
}

// streams returns two streams of an import: the one that is still being built and is hidden from
// clients, and the one that clients see under the import's name. Either may be nil.
func (e *Edge) streams(account, name string) (hidden, visible *jetstream.Stream) {
	hidden, _ = e.o.Engine.HiddenImport(account, name)
	visible, _ = e.o.Engine.StreamOf(account, name)
	return hidden, visible
}

// provide creates a hidden stream in which to build the import, unless the import already has a
// usable stream. It reports whether it succeeded.
func (e *Edge) provide(account string, im plan.Import) bool {
	e.swapping <- struct{}{}
	defer func() { <-e.swapping }()
	hidden, visible := e.streams(account, im.Name())
	e.mu.Lock()
	protected := e.protects(im)
	e.mu.Unlock()
	checked := true
	for _, st := range []*jetstream.Stream{hidden, visible} {
		if st == nil || st.SharedConfig().Import == nil {
			continue
		}
		if !e.markDamage(st) {
			checked = false
		}
		if st == visible {
			if err := st.Import().SetProtected(protected); err != nil {
				checked = false
			}
		}
		if im.MaxBytes > 0 {
			e.o.Engine.BoundImport(st, uint64(im.MaxBytes))
		}
	}
	e.mu.Lock()
	building := hidden != nil && e.usable(hidden, im)
	following := visible != nil && e.usable(visible, im)
	e.mu.Unlock()
	var err error
	switch {
	case building:
	case !following:
		cfg := api.ImportConfig(im.Name(), im.AtEdge().Subject(), &api.StreamConfig{})
		if im.PassesOrders() { // it may then replace the site's own stream of orders
			cfg.Import.OrdersWithin = im.Orders.Within.Value()
		}
		err = e.o.Engine.Importer().Build(account, cfg.CopyOf(im.Stream))
	case hidden != nil: // the visible stream is usable again because the import was changed back, so its replacement is not needed
		err = hidden.Delete()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.noteWait(im, err)
	if hidden != nil && !building {
		e.notify() // wake the visible stream's feed, which has been waiting in admit while a replacement existed
	}
	return err == nil && checked
}

// noteWait records why an import has no stream. err may be nil. The caller holds mu.
func (e *Edge) noteWait(im plan.Import, err error) {
	state := e.importOf(im.Name())
	if err != nil && (state.waits == nil || state.waits.Error() != err.Error()) {
		e.o.Log.Warn("cannot create an import", "stream", im.Stream, "err", err)
	}
	state.waits = err
}

// admit registers f as the open feed of its import, and completes the request w. If f's
// stream is outdated, a replacement is being built or the import's schedule is closed, admit
// instead waits until that may have changed, and returns errAgain.
func (e *Edge) admit(ctx context.Context, f *edgeFeed, w *want) error {
	hidden, visible := e.streams(f.stream.Account(), f.req.Config.Name)
	shown := shownPosition(visible, w.Stream)
	e.mu.Lock()
	im, wanted := listed(e.settings, f.stream)
	beingReplaced := hidden != nil && hidden != f.stream
	ok := wanted && e.usable(f.stream, im) && !beingReplaced && im.Schedule.Open(time.Now())
	if ok {
		e.importOf(im.Name()).feed = f
		f.priority, w.Priority = im.Priority, im.Priority
		f.delivers, f.filter = im.Deliver, im.Subject()
		f.askForOrders(w, im)
		if f.replicated() {
			w.Filters = (&api.StreamSource{FilterSubject: f.filter}).Filters()
		}
		f.protect = e.protects(im)
		if f.protect {
			w.Protected = shown
		}
	}
	changed := e.changed
	e.mu.Unlock()
	if ok {
		return nil
	}
	select {
	case <-changed:
	case <-ctx.Done():
	case <-plan.NextMinute():
	case <-time.After(maxRetry): // do not wait forever: the replacement stream may have disappeared just after the lookup above
	}
	return errAgain
}

// rebuild marks f's stream as invalid, so that manage builds a replacement from the start. It
// returns the error with which to end f.
func (e *Edge) rebuild(f *edgeFeed, why string) error {
	name := f.req.Config.Name
	text := "an import is read again from the start"
	if !f.replicated() {
		text += "; clients see the old copy until the new one is complete"
	}
	e.o.Log.Warn(text, "stream", name, "reason", why)
	if f.stream.Hidden() || f.replicated() { // a rebuild may have failed in turn: pause, so that a lasting cause does not lead to a busy loop
		retry.Sleep(f.ctx, minRetry)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.importOf(name).invalid = f.stream.UID()
	e.wake.Wake()
	return errAgain
}

// stored records that f's import has stored a batch. If the import's stream is still hidden, stored
// makes it visible to clients once it has caught up with the hub, so that clients never see a
// bucket with missing keys. A stream that has no keys and replaces no earlier stream becomes
// visible after its first batch.
func (e *Edge) stored(f *edgeFeed, equal bool) error {
	cfg := f.stream.SharedConfig()
	e.mu.Lock()
	state := e.importOf(cfg.Name)
	equal = equal && !f.stream.Hidden() // what clients cannot see does not count
	if state.equal || equal {
		state.equalAt = time.Now()
	}
	state.equal = equal
	state.reached = f.batch.current && !f.req.RemovalsOnly && !f.stream.Hidden()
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
	early := !f.batch.current || f.req.RemovalsOnly
	if early && !e.usefulEarly(f.stream, old, f.batch.through) {
		return nil
	}
	var common imports.Continuity
	if old != nil && old.SharedConfig().Import != nil {
		switch empties, err := f.wouldEmpty(old); {
		case err != nil:
			return err
		case empties:
			f.req.Report(errNoValues)
			return nil
		}
		var err error
		if common, err = f.continuity(old); err != nil {
			return err
		}
		if early && returning(old.SharedConfig().Import.Local.Former, common.Former, f.stream.State().Last) {
			return nil
		}
	}
	return cmp.Or(f.stream.Import().Swap(common), errAgain)
}

// usefulEarly reports whether a hidden import that has only come through the given sequence serves
// clients better than old, which may be nil.
func (e *Edge) usefulEarly(hidden, old *jetstream.Stream, through uint64) bool {
	cfg := hidden.SharedConfig()
	if old == nil {
		return !cfg.ImportsKeys() && through >= hidden.Import().AwaitedThrough()
	}
	return old.SharedConfig().GaveUp() && !cfg.ImportsKeys() && through >= old.State().Last
}

// continuity returns how much of the history of old the hidden import of f continues.
func (f *edgeFeed) continuity(old *jetstream.Stream) (c imports.Continuity, err error) {
	src := old.SharedConfig().Mirror
	pos := old.CopyPosition(src)
	shared := history.Shared(old.OriginEpochs(src).Through(pos.Through), f.epochs, f.batch.through)
	c.Shared = shared.Through
	if !shared.Related {
		err = old.View(func(was storage.Store, _ sync.Locker) error {
			return f.local(func(is storage.Store) (err error) {
				c.Shared, err = sharedMessages(was, is)
				return err
			})
		})
	}
	c.HubLost, c.Refills = f.hubLost, f.refills
	c.Same = shared.Related || c.Shared > 0 || pos.Origin == f.origin
	createdEarlier := f.created != 0 && f.created < old.State().LastTime
	c.Restored = c.Same || f.restored || createdEarlier
	formerErr := f.local(func(is storage.Store) error {
		for _, was := range old.SharedConfig().Import.Local.Former {
			c.Former = append(c.Former, sharedFormer(&was, is, f.origin, f.epochs))
		}
		return nil
	})
	err = cmp.Or(err, formerErr)
	if !copies(old, f.hubStream()) { // the operator has chosen another stream, so nothing has gone back
		c.Restored, c.Refills = false, false
		if old.SharedConfig().ImportsBucket() { // readers need all values again, also those of a bucket that returns
			c.Former = nil
		}
	}
	if shared.Related {
		f.noteExpired(&c, old, c.Shared)
	} else { // the histories may be the same beyond the messages that both streams have
		f.noteExpired(&c, old, pos.Through)
	}
	return c, err
}

// setArriving records that a frame of the feed f has begun to arrive, or has arrived.
func (e *Edge) setArriving(f *edgeFeed, arriving bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state := e.imports[f.req.Config.Name]; state != nil && state.feed == f {
		state.arriving = arriving
		if arriving && state.equal {
			state.equalAt = time.Now()
		}
	}
}

// closed unregisters a feed that has ended. If the feed failed, closed keeps the retry state for
// the next attempt.
func (e *Edge) closed(f *edgeFeed) {
	if f.dispatches() {
		e.o.Dispatchers.Ended(f.streamID())
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if state := e.imports[f.req.Config.Name]; state != nil && state.feed == f {
		if state.equal {
			state.equalAt = time.Now()
		}
		state.feed = nil
		state.equal, state.reached, state.arriving = false, false, false
	}
	if f.state.retry > 0 {
		e.copies[keyOf(f.req)] = f.state
	}
}

// State summarizes an import.
type State string

// The states of an import.
const (
	Waiting  State = "waiting"  // the import's stream cannot be created; Status.Error says why
	Building State = "building" // a stream hidden from clients is being filled; meanwhile they see the previous stream, if there is one
	Behind   State = "behind"   // the import is receiving changes and has not caught up yet
	Current  State = "current"  // the import has the same messages as the hub's stream
	Offline  State = "offline"  // the import receives nothing from the hub at the moment, but keeps its messages
	Removed  State = "removed"  // the import was deleted with unprocessed messages
)

// Status describes an import at its edge.
type Status struct {
	Stream string `json:"stream"`
	Filter string `json:"filter,omitempty"` // as in [plan.Import]
	As     string `json:"as,omitempty"`     // likewise
	State  State  `json:"state"`
	// Readable is set if clients see the import. Messages, Bytes and Through describe what they see.
	Readable bool   `json:"readable"`
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
	Through  uint64 `json:"through"` // the hub's last sequence that the import covers
	Lag      uint64 `json:"lag"`     // number of messages still to be received, as of the last batch
	// CurrentAt is when the import last had the same messages as the hub's stream. It is zero if
	// that has not happened since the link started.
	CurrentAt time.Time `json:"current_at,omitzero"`
	Error     string    `json:"error,omitempty"`  // why the import makes no progress
	Paused    string    `json:"paused,omitempty"` // the schedule or budget for which it waits
	// Lost is the number of unprocessed messages that a rebuild, a removal, damage or the hub's limits have taken within
	// the last day.
	Lost uint64 `json:"lost,omitempty"`
	// Kept is the number of messages that the import has, and that the hub has lost to damage.
	Kept     uint64 `json:"kept,omitempty"`
	Withheld uint64 `json:"withheld,omitempty"` // see [api.ImportState]
	Repeats  uint64 `json:"repeats,omitempty"`  // see [api.ImportState]; shown for a day
	Held     bool   `json:"held,omitempty"`     // see [fleet.Import]
	Emptied  bool   `json:"emptied,omitempty"`  // see [fleet.Import]
	// SwitchedAt is set for a day; see [api.ImportState].
	SwitchedAt time.Time `json:"-"`
	// Floors has those that new consumers have taken within the last day.
	Floors []api.Floor `json:"floors,omitempty"`
	// SubjectsUnknown is set while the edge cannot tell which publishes are writes to a new import.
	SubjectsUnknown bool `json:"subjects_unknown,omitempty"`

	// These fields do not leave the program.
	Cause             error     `json:"-"` // why the feed fails, if Error says that
	LostAt, RepeatsAt time.Time `json:"-"`
	HasOrders         bool      `json:"-"`
}

// lossShown is how long the status shows the messages that an import has lost.
const lossShown = health.Day

// isRecent reports whether a time in Unix seconds is within lossShown.
func isRecent(unix int64) bool { return time.Since(time.Unix(unix, 0)).Abs() < lossShown }

// recentLoss returns the number of messages that the rebuilds of an import have lost within lossShown.
func recentLoss(st *jetstream.Stream) uint64 {
	if local := st.SharedConfig().Import.Local; isRecent(local.LostAt) {
		return local.Lost
	}
	return 0
}

// Status describes the imports, in the order of the settings, then the denied ones, and then the removed
// ones that have lost messages.
func (e *Edge) Status() (list []Status) {
	settings, _, _ := e.state()
	if settings == nil {
		return nil
	}
	for _, im := range settings.Copied() {
		list = append(list, e.statusOf(accountOf(settings), im))
	}
	for _, st := range e.o.Engine.Streams() {
		if denied(settings, st) {
			has := st.State()
			im := plan.Import{Stream: st.SharedConfig().NameAtHub()}
			im.SetName(st.Name())
			list = append(list, Status{
				Stream:   im.Stream,
				As:       im.As,
				State:    Offline,
				Readable: true,
				Messages: has.Msgs,
				Bytes:    has.Bytes,
				Through:  has.Last,
				Lost:     recentLoss(st),
				LostAt:   time.Unix(st.SharedConfig().Import.Local.LostAt, 0),
				Error:    "the edge's `link { deny }` refuses it, so it gets nothing new: filter the import at the hub, or remove it there",
			})
		}
	}
	deniedOnes := list[len(settings.Copied()):]
	slices.SortFunc(deniedOnes, func(a, b Status) int { return strings.Compare(a.Stream, b.Stream) })
	return e.withRemovals(list)
}

// paused returns why the monthly budget or its schedule holds an import back, or "".
func (e *Edge) paused(im plan.Import) string {
	_, link, _ := e.state()
	if link != nil && link.s.Window().Stopped(transport.BulkUrgency(im.Priority)) != nil {
		return fleet.Exhausted
	}
	e.mu.Lock()
	feed := e.importOf(im.Name()).feed
	e.mu.Unlock()
	if feed.tooLarge() {
		return fleet.TooLarge
	}
	if !im.Schedule.Open(time.Now()) {
		return im.Schedule.Paused()
	}
	return ""
}

// incomplete describes an import that has given up messages. cause is its rebuild's error, which says
// why they do not return, or "".
func incomplete(st *jetstream.Stream, cause string) string {
	text := api.ImportGaveUp
	if n := st.Import().Starved(); n > 0 {
		text += fmt.Sprintf(", and consumers wait for them (%d; reset one to sequence %d to skip them)", n, st.State().First)
	}
	if cause == "" {
		return text + ": free some space, or read at the hub"
	}
	return text + ": " + cause
}

func (e *Edge) statusOf(account string, im plan.Import) Status {
	s := Status{Stream: im.Stream, Filter: im.Filter, As: im.As, State: Waiting, Paused: e.paused(im)}
	s.HasOrders = im.HasOrders()
	hidden, visible := e.streams(account, im.Name())
	if visible != nil && !visible.SharedConfig().IsImport() {
		visible = nil
	}
	s.SubjectsUnknown = visible == nil && e.o.Mirrors == nil && len(expectedSubjects(im, hidden)) == 0
	e.mu.Lock()
	state := *e.importOf(im.Name())
	usable := visible != nil && e.usable(visible, im)
	e.mu.Unlock()
	if visible != nil {
		st := visible.State()
		s.Readable = true
		s.Messages = st.Msgs
		s.Bytes = st.Bytes
		s.Through = st.Last
		s.Emptied = e.emptied(visible, im)
	}
	if st := cmp.Or(hidden, visible); st != nil {
		c := st.Copies()[0]
		s.Lag = c.Lag
		if c.Error != nil {
			s.Error = c.Error.Description
			s.Cause = c.Cause
			s.Held = errors.Is(c.Cause, errHeld)
		}
	}
	if visible != nil && visible.SharedConfig().Import != nil {
		if visible.SharedConfig().GaveUp() {
			s.Error = incomplete(visible, s.Error)
		} else if visible.SharedConfig().Import.Local.Damaged {
			s.Error = strings.TrimSuffix(api.ImportDamaged+"; "+s.Error, "; ")
		}
		unmatched := state.feed != nil && state.feed.unmatched.Load()
		if s.Error == "" && usable && s.Messages == 0 && unmatched {
			s.Error = fmt.Sprintf("the filter matches none of the stream's subjects, so nothing will arrive: choose one within %.200s",
				strings.Join(visible.SharedConfig().Import.Subjects, ", "))
		}
		s.Lost = recentLoss(visible)
		s.Kept = state.kept
		s.Floors = slices.DeleteFunc(slices.Clone(visible.SharedConfig().Import.Local.Floors), func(f api.Floor) bool { return f.Seq == 0 || !isRecent(f.TakenAt) })
		s.Withheld = visible.SharedConfig().Import.Local.Withheld
		if local := visible.SharedConfig().Import.Local; isRecent(local.RepeatsAt) {
			s.Repeats, s.RepeatsAt = local.Repeats, time.Unix(local.RepeatsAt, 0)
		}
		if at := visible.SharedConfig().Import.Local.SwitchedAt; isRecent(at) {
			s.SwitchedAt = time.Unix(at, 0)
		}
		if s.Lost > 0 {
			s.LostAt = time.Unix(visible.SharedConfig().Import.Local.LostAt, 0)
		}
	}
	s.CurrentAt = state.equalAt
	switch {
	case state.waits != nil:
		s.Error, s.Cause = state.waits.Error(), state.waits
	case hidden != nil || !usable:
		s.State = Building
	case s.Paused != "": // the edge does not hear of changes
		s.State = Offline
	case state.equal && !state.arriving && s.Error == "":
		s.State, s.CurrentAt = Current, time.Now()
	case state.feed != nil && s.Error == "", s.Error == errSlowLine.Error():
		s.State = Behind
	default:
		s.State = Offline
	}
	return s
}
