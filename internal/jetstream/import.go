package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/internal/subject"
	"petiole/storage"
	"petiole/storage/wal"
)

// An import is built as a hidden stream, and then takes its name in one record. The hidden stream is
// an ordinary one, except that its name in the catalog ends with hiddenSuffix. No request can name
// it, because a stream's name is one token of the request's subject.
const hiddenSuffix = ".new"

// errNotSwapped refuses a swap whose streams have changed since it was prepared.
var errNotSwapped = api.ErrStreamOfflineReason.With("err", "the import is being repaired")

// Hidden reports whether the stream is an import that is being built, and that clients do not see.
func (s *Stream) Hidden() bool { return s.replica.Hidden() }

// HiddenImport returns the hidden stream that is being built for an import's name.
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
	if _, err := a.predecessor(account, cfg); err != nil {
		return err
	}
	return a.proposeCreate(e.accounts.Get(account), name, cfg, [16]byte(newUID()), time.Now())
}

// predecessor returns the import that a hidden one is to replace, or nil. It fails if a local stream
// has the name or the subjects. The caller holds mu.
func (a *admin) predecessor(account string, cfg *api.StreamConfig) (*Stream, error) {
	old, offline := a.streams.lookup(catalog.ID{Account: account, Name: cfg.Name})
	switch {
	case offline != nil:
		return nil, offline
	case old != nil && old.replica.Config().Import == nil:
		return nil, fmt.Errorf("this edge has a stream %q of its own, so the import waits: delete that stream", cfg.Name)
	case old != nil:
		return old, nil
	}
	for id, subjects := range a.streams.subjects {
		if id.Account == account && subject.AnyOverlap(subjects, cfg.ImportedSubjects()) {
			return nil, fmt.Errorf("this edge's stream %q has the same subjects, so the import waits: change that stream, or filter the import", id.Name)
		}
	}
	return nil, nil
}

// SetImportConfig replaces an import's configuration, unless it is the same. Its origin and filter
// must not change.
func (s *Stream) SetImportConfig(cfg *api.StreamConfig) error {
	if requests.SameConfig(s.replica.Config(), cfg) {
		return nil
	}
	b, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	return proposal.Err(s.propose((&command.SetConfig{JSON: b}).AppendTo(nil)))
}

// SwapImport gives a hidden import its name. If another import has the name, it is deleted, and its
// consumers move over. shared is the last sequence up to which both have the same history. The
// hidden import's driver must have no record in flight, and ends.
func (e *Engine) SwapImport(next *Stream, shared uint64) error {
	a := e.admin
	if err := next.replica.Checkpoint(); err != nil { // most of the writing, before clients have to wait
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	old, err := a.predecessor(next.Account(), next.replica.Config())
	if err != nil {
		return err
	}
	swap := command.StreamSwap{New: uint64(next.replica.Group)}
	if old != nil {
		swap.Old = uint64(old.replica.Group)
		old.consumersMu.Lock()
		defer old.consumersMu.Unlock()
		old.pauseDelivery(true)
		defer old.pauseDelivery(false)
	}
	if err := a.moveConsumers(old, next, shared); err != nil {
		return err
	}
	if err := next.replica.Checkpoint(); err != nil { // applySwap reopens the stream from its store
		return err
	}
	if err := proposal.Err(proposal.Wait(a.order, a.life, storage.MetaGroup, swap.AppendTo(nil))); err != nil {
		return err
	}
	if old == nil {
		next.acc.StreamAction(api.StreamCreatedSubject, next.replica.Config().Name, api.ActionCreated)
	}
	return nil
}

// pauseDelivery stops or resumes the consumers. Unlike setPaused, it lets reads continue.
func (s *Stream) pauseDelivery(paused bool) {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.Delivery.PauseLocked(paused)
	}
}

// moveConsumers gives next the consumers of old, which is paused or nil. Unlogged consumers move too,
// and become logged. Otherwise a watcher would restart after its last sequence, and would miss the
// new messages of a restored hub.
func (a *admin) moveConsumers(old, next *Stream, shared uint64) error {
	if err := a.order.Commit(); err != nil { // applies the old consumers' last records
		return err
	}
	var records [][]byte
	next.replica.Lock()
	for _, name := range next.replica.Consumers.Names() { // left by an interrupted swap
		records = append(records, (&command.ConsumerDelete{Name: name}).Append(nil))
	}
	next.replica.Unlock()
	if old != nil {
		old.replica.Lock()
		for name, c := range old.replica.Consumers.All() {
			records = append(records, (&command.ConsumerState{Name: name, State: c.Machine.Rewound(shared)}).Append(nil))
		}
		old.replica.Unlock()
	}
	for _, record := range records {
		if err := a.order.ProposeLazy(next.replica.Group, nil, record); err != nil {
			return err
		}
	}
	return a.order.Commit()
}

// applySwap replaces a hidden stream with one that has the import's name and the same store.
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
	if err != nil { // the hidden stream's next record finds the damage
		a.answers.Reject(a.tag(r), errNotSwapped)
		return nil
	}
	if oldOffline {
		a.applyDelete(&command.StreamDelete{Group: c.Old}, r)
	}
	if old == nil {
		a.catalog.Swap(&rec, 0, nil, r.LSN, 0)
	} else {
		a.catalog.Swap(&rec, c.Old, old.replica, r.LSN, old.replica.Holds())
	}
	a.remove(hidden, hidden.stop)
	err = a.add(s, nil) // before old is removed, so that requests always find the name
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

// stopReplaced is stop for an import whose consumers continue on its successor.
func (s *Stream) stopReplaced() {
	s.replica.Lock()
	if svc := s.activeLocked(); svc != nil {
		svc.Delivery.MovedLocked()
	}
	s.replica.Unlock()
	s.stop()
}
