package jetstream

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/internal/subject"
	"petiole/storage"
	"petiole/storage/wal"
)

// A stream that is imported from the hub is first filled under a hidden name, and then gets its
// real name through a single log record. The hidden stream is an ordinary one, except that its name
// in the catalog ends with hiddenSuffix. No API request can refer to it: the suffix contains a dot,
// and a stream's name must be one token of the request's subject.
const hiddenSuffix = ".new"

// errNotSwapped means that a hidden import could not be given its real name, because the streams
// involved have changed since SwapImport prepared that step.
var errNotSwapped = api.ErrStreamOfflineReason.With("err", "the import is being repaired")

// Hidden reports whether the stream is still being imported or restored, so that clients do not see it.
func (s *Stream) Hidden() bool { return s.replica.Hidden() }

// HiddenImport returns the hidden stream in which the import with the given name is being built.
func (e *Engine) HiddenImport(account, name string) (*Stream, bool) {
	return e.streams.find(account, name+hiddenSuffix)
}

// BuildImport creates the hidden stream of an import. cfg comes from [api.ImportConfig].
func (e *Engine) BuildImport(account string, cfg *api.StreamConfig) error {
	if !e.Serves(account) {
		return api.ErrNotEnabledForAccount
	}
	a, name := e.admin, cfg.Name+hiddenSuffix
	if err := a.removeLocal(account, name, true); err != nil && !errors.Is(err, api.ErrStreamNotFound) {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	old, err := a.predecessor(account, cfg)
	if err != nil {
		return err
	}
	acc := e.accounts.Get(account)
	// An import has no max_bytes of its own, so an account that requires it still takes imports.
	if refused := a.checkAccount(acc, cfg, old); refused != nil && !errors.Is(refused, api.ErrStreamMaxBytesRequired) {
		return fmt.Errorf("the limits of this edge's account refuse the import, so it waits: %w; raise them, or delete a stream", refused)
	}
	create := func() error { return a.proposeCreate(acc, name, cfg, [16]byte(newUID()), time.Now()) }
	if err = create(); errors.Is(err, api.ErrInsufficientResources) && old != nil && e.reclaimer.releaseFile(old) {
		err = create()
	}
	return err
}

// predecessor returns the existing imported stream that a newly built import with the configuration
// cfg will replace, or nil. It fails if one of the edge's own streams has the same name or
// overlapping subjects. The caller holds mu.
func (a *admin) predecessor(account string, cfg *api.StreamConfig) (*Stream, error) {
	old, offline := a.streams.lookup(catalog.ID{Account: account, Name: cfg.Name})
	switch {
	case offline != nil:
		return nil, offline
	case old != nil && old.replica.Config().Import == nil:
		return nil, fmt.Errorf("this edge has a stream %q of its own, so the import waits: delete that stream at the edge", cfg.Name)
	case old != nil:
		return old, nil
	}
	for id, subjects := range a.streams.subjects {
		if s := a.streams.get(id); s != nil && s.replica.Config().Metadata[api.MetaExport] != "" {
			continue // an export's stream may come before or after the import
		}
		if id.Account == account && slices.ContainsFunc(subjects, func(own string) bool { return sharesSubjects(cfg, own) }) {
			return nil, fmt.Errorf("this edge's stream %q has the same subjects, so the import waits: change that stream at the edge, or filter the import", id.Name)
		}
	}
	return nil, nil
}

// sharesSubjects reports whether the hub's stream and the filter of the import cfg both overlap pattern.
func sharesSubjects(cfg *api.StreamConfig, pattern string) bool {
	filter := cmp.Or(cfg.Mirror.FilterSubject, ">")
	return subject.Overlaps(pattern, filter) && slices.ContainsFunc(cfg.Import.Subjects, func(hubs string) bool {
		return subject.Overlaps(hubs, pattern) && subject.Overlaps(hubs, filter)
	})
}

// CheckImport returns why the hidden import s could not take its real name now, or nil.
func (e *Engine) CheckImport(s *Stream) error {
	e.admin.mu.Lock()
	defer e.admin.mu.Unlock()
	_, err := e.admin.predecessor(s.Account(), s.replica.Config())
	return err
}

// SetImportConfig replaces the configuration of an imported stream, except for its [api.ImportState].
// cfg must not change the origin stream or the subject filter. If approved is set, the import keeps its first
// subjects in [api.ImportState.Approved].
func (s *Stream) SetImportConfig(cfg *api.StreamConfig, approved bool) error {
	return s.changeImport(func(own *api.StreamConfig) {
		cfg.Import.Local = own.Import.Local
		switch local := &cfg.Import.Local; {
		case !approved:
			local.Approved = nil
		case local.Approved == nil && !s.Hidden():
			local.Approved = append([]string{}, own.Import.Subjects...)
		}
		*own = *cfg
	})
}

// changeImport lets change edit a copy of the import's configuration, and stores the result.
func (s *Stream) changeImport(change func(*api.StreamConfig)) error {
	s.consumersMu.Lock()
	defer s.consumersMu.Unlock()
	return s.changeImportLocked(change)
}

func (s *Stream) changeImportLocked(change func(*api.StreamConfig)) error {
	cfg := s.Config()
	cfg.Import = new(*cfg.Import)
	change(&cfg)
	if requests.SameConfig(s.replica.Config(), &cfg) {
		return nil
	}
	svc := s.serving()
	if svc == nil { // after a swap, the record would reach the stream that has replaced s
		return errNotSwapped
	}
	b, err := json.Marshal(&cfg)
	if err != nil {
		return err
	}
	return proposal.Err(svc.Propose((&command.SetConfig{JSON: b}).AppendTo(nil)))
}

// Continuity says how a rebuilt import relates to the one that it replaces.
type Continuity struct {
	Same   bool   // both copy the same stream of the hub, which may have been restored
	Shared uint64 // the last sequence up to which both have the same history
	// Restored says that only a restore can have taken messages from the hub's stream. It is set with
	// Same, and if a backup has replaced another stream of that name.
	Restored bool
	// Refills says that the hub's stream has sources or takes exports, which may bring back what a restore or a recreation has removed.
	Refills bool
	// Former is like Shared for each history in the old import's [api.ImportState.Former].
	Former []uint64
	// HubLost has the sequences that the hub's stream has lost to damage.
	HubLost []storage.Span
	// ExpiredBelow is the sequence below which the hub's limits have left the new import no message, or 0.
	// Unseen is the number of those messages that have not reached the old import either.
	ExpiredBelow, Unseen uint64
}

// SwapImport gives next, an import that was built under a hidden name, its real name. If an older
// import has that name, it is deleted, and its consumers move to next. The goroutine that fills next
// must have no record in flight, and is stopped.
func (e *Engine) SwapImport(next *Stream, c Continuity) error {
	a := e.admin
	if err := next.replica.Checkpoint(); err != nil { // write most of the data now, before clients have to wait for the swap
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	old, err := a.predecessor(next.Account(), next.replica.Config())
	if err != nil {
		return err
	}
	// The swap records how far mirrors and sources have come. A full one would later store the
	// messages that it holds, and so get them twice if their history returns.
	for _, other := range next.localCopies(a.streams.all()) {
		if svc := other.serving(); svc != nil {
			defer svc.Copier.Suspend(other.src)()
		}
	}
	next.consumersMu.Lock()
	defer next.consumersMu.Unlock()
	if next.replica.Config().GaveUp() {
		return api.ErrImportIncomplete
	}
	swap, lost := command.StreamSwap{New: uint64(next.replica.Group)}, uint64(0)
	if old != nil {
		swap.Old = uint64(old.replica.Group)
		old.consumersMu.Lock()
		defer old.consumersMu.Unlock()
		old.pauseDelivery(true)
		defer old.pauseDelivery(false)
	}
	if err := a.order.Commit(); err != nil { // wait until the last records of the old stream's readers are applied
		return err
	}
	if old != nil {
		lost, err = next.inherit(old, c, a.streams.all())
	} else {
		err = next.adoptCopies(a.streams.all())
	}
	if err != nil {
		return err
	}
	if err := a.moveConsumers(old, next, c); err != nil {
		return err
	}
	if err := next.replica.Checkpoint(); err != nil { // checkpoint again, because applySwap reopens the stream from its store
		return err
	}
	if err := proposal.Err(proposal.Wait(a.order, a.life, storage.MetaGroup, swap.AppendTo(nil))); err != nil {
		return err
	}
	if old == nil {
		next.acc.StreamAction(api.StreamCreatedSubject, next.replica.Config().Name, api.ActionCreated)
	}
	if lost > 0 {
		a.log.Error("an import has lost unprocessed messages, because the hub's stream was restored or recreated without them, its limits or damage took them, or the filter no longer selects them; publish them again at the hub",
			"stream", old.replica.ID.String(), "messages", lost, "after_seq", c.Shared)
	}
	return nil
}

// inherit records in a rebuilt import what it takes over from old: the identity that mirrors and
// sources know, the former histories, and the number of messages that are lost with old. The caller
// holds consumersMu.
func (s *Stream) inherit(old *Stream, c Continuity, streams map[catalog.ID]*Stream) (lost uint64, err error) {
	copies := old.localCopies(streams)
	readers := old.readers(c, copies)
	if lost, err = old.unprocessed(c, s, readers); err != nil {
		return 0, err
	}
	local := old.replica.Config().Import.Local
	damaged, err := old.lostToDamage(c, s, readers)
	if err != nil {
		return 0, err
	}
	expired, err := old.expiredMeanwhile(c, s, readers)
	if err != nil {
		return 0, err
	}
	lost, local.Damaged, local.Withheld = lost+damaged+expired, false, 0
	local.Identity, local.GaveUp, local.Partial, local.Former = "", false, false, old.formerAfter(c, copies)
	if back := returned(local.Former, c.Shared); c.Same {
		local.Identity = old.Identity()
	} else if len(back) > 0 {
		local.Identity = back[0].Identity
	}
	if was := local.Filtered; was.Through > c.Shared {
		local.Filtered = api.FilterLoss{}
	} else if was.Msgs > 0 && s.filterLoss(was.From, was.To, was.Through, readers) == was { // all are back, and no reader has passed one
		local.Lost, local.Filtered = local.Lost-min(local.Lost, was.Msgs), api.FilterLoss{}
	}
	if c.Refills && !old.replica.Config().ImportsKeys() {
		repeats, err := old.processedAfter(c.Shared, readers)
		if err != nil {
			return 0, err
		}
		if repeats > 0 {
			local.Repeats, local.RepeatsAt = repeats, time.Now().Unix()
		}
	}
	local.Forks = s.forksAfter(old, c, local.Identity)
	if lost > 0 {
		local.AddLost(lost, time.Now())
		local.Filtered = old.filterLoss(old.importFilter(), s.importFilter(), c.Shared, readers)
	}
	return lost, s.changeImportLocked(func(cfg *api.StreamConfig) { cfg.Import.Local = local })
}

// pauseDelivery stops or resumes the consumers. Unlike setPaused, it lets reads continue.
func (s *Stream) pauseDelivery(paused bool) {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.Delivery.PauseLocked(paused)
	}
}

// moveConsumers moves the consumers of old, which is paused or nil, to next. Consumers that do not
// write their state to the log move too, and write it from then on. Otherwise a client such as a
// key-value watcher would recreate its consumer after the last sequence it saw. If the hub was
// restored from a backup, that would skip new messages.
func (a *admin) moveConsumers(old, next *Stream, common Continuity) error {
	var records [][]byte
	next.replica.Lock()
	for _, name := range next.replica.Consumers.Names() { // first delete any consumers that an interrupted swap has left in next
		records = append(records, (&command.ConsumerDelete{Name: name}).Append(nil))
	}
	next.replica.Unlock()
	if old != nil {
		shared := common.Shared
		back := returned(next.replica.Config().Import.Local.Former, shared)
		if common.Same && len(back) == 0 && old.State().Last <= shared { // nothing is undone, so a consumer whose start lies ahead keeps it
			shared = math.MaxUint64 - 1
		}
		var moved []*consumer.Machine
		old.replica.Lock()
		for _, c := range old.replica.Consumers.All() {
			if !c.Machine.Config().Direct { // a mirror or a source asks for a new one, and so checks the history
				moved = append(moved, movedConsumer(c.Machine, shared, back))
			}
		}
		old.replica.Unlock()
		if err := next.repeatMissed(old, moved, old.localCopies(a.streams.all()), common.Shared); err != nil {
			return err
		}
		// No record reports the messages that next lacks. The logged state would wait for them, and
		// repeat those that a later rebuild brings back.
		if err := next.View(func(store storage.Store, _ sync.Locker) error {
			for _, m := range moved {
				m.Drop(storage.Span{Last: math.MaxUint64}, func(seq uint64) bool { return !store.Has(seq) })
				records = append(records, (&command.ConsumerState{Name: m.Name(), State: m.Snapshot()}).Append(nil))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	for _, record := range records {
		if err := a.order.ProposeLazy(next.replica.Group, nil, record); err != nil {
			return err
		}
	}
	return a.order.Commit()
}

// applySwap gives a hidden import or a restored stream its real name. It replaces the hidden Stream
// with a new one that uses the same store.
func (a *applier) applySwap(c *command.StreamSwap, r *wal.Record) error {
	hidden, old := a.groups[storage.GroupID(c.New)], a.groups[storage.GroupID(c.Old)]
	known, _ := a.catalog.Record(c.New)
	oldOffline := a.repairs.Of(storage.GroupID(c.Old)) != nil
	if hidden == nil || known == nil || !hidden.Hidden() || oldOffline && a.live || hidden.replica.Applied() > hidden.replica.Store.Applied() {
		a.answers.Reject(a.tag(r), errNotSwapped)
		return nil
	}
	rec := *known
	rec.Name = rec.Config.Name
	s, err := a.factory.newStream(&rec, hidden.replica.Store)
	if err != nil { // just refuse the swap: if the store is damaged, the hidden stream's next record will find that
		a.answers.Reject(a.tag(r), errNotSwapped)
		return nil
	}
	s.dormant.Store(hidden.dormant.Load())
	if oldOffline {
		a.applyDelete(&command.StreamDelete{Group: c.Old}, r)
	}
	if old == nil {
		a.catalog.Swap(&rec, 0, nil, r.LSN, 0)
	} else {
		a.catalog.Swap(&rec, c.Old, old.replica, r.LSN, old.replica.Holds())
	}
	a.remove(hidden, hidden.stop)
	if s.dormant.Load() { // it counts against the limits before it serves
		s.replica.Lock()
		s.replica.MeasureLocked()
		s.replica.Unlock()
	}
	err = a.add(s, nil) // add the new stream before the old one is removed, so that requests always find a stream of that name
	if old != nil {
		a.remove(old, old.stopReplaced)
		a.watchers.deleted(old.replica.Group)
	}
	if t, ok := a.tag(r).(*proposal.Call); ok {
		t.Done(proposal.Result{})
	}
	if a.live {
		a.housekeeping.Wake()
		a.watchers.changed()
	}
	return err
}

// stopReplaced permanently stops serving an imported stream that has been replaced. Unlike stop, it
// first tells the consumers that they have moved to the replacement.
func (s *Stream) stopReplaced() {
	s.replica.Lock()
	if svc := s.activeLocked(); svc != nil {
		svc.Delivery.MovedLocked()
	}
	s.replica.Unlock()
	s.stop()
}
