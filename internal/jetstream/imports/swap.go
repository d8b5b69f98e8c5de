package imports

import (
	"math"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/proposal"
	"petiole/storage"
)

// ErrNotSwapped means that a hidden import could not be given its real name, because the streams
// involved have changed since Swap prepared that step.
var ErrNotSwapped = api.ErrStreamOfflineReason.With("err", "the import is being repaired")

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

// Swap gives s, an import that was built under a hidden name, its real name. If an older
// import has that name, it is deleted, and its consumers move to s. The goroutine that fills s
// must have no record in flight, and is stopped.
func (s *Import) Swap(c Continuity) error {
	o := &s.importer.o
	if err := s.replica.Checkpoint(); err != nil { // write most of the data now, before clients have to wait for the swap
		return err
	}
	o.Changes.Lock()
	defer o.Changes.Unlock()
	replaced, err := s.importer.predecessor(s.replica.ID.Account, s.replica.Config())
	if err != nil {
		return err
	}
	// The swap records how far mirrors and sources have come. A full one would later store the
	// messages that it holds, and so get them twice if their history returns.
	for _, other := range s.localCopies() {
		if svc := other.stream.Serving(); svc != nil {
			defer svc.Copier.Suspend(other.src)()
		}
	}
	s.stream.ConsumersLock().Lock()
	defer s.stream.ConsumersLock().Unlock()
	if s.replica.Config().GaveUp() {
		return api.ErrImportIncomplete
	}
	swap, lost := command.StreamSwap{New: uint64(s.replica.Group)}, uint64(0)
	var old *Import
	switch {
	case replaced == nil:
	case takesOver(s.replica.Config(), replaced):
		swap.Old = uint64(replaced.Replica().Group)
		resume, err := s.takeOver(replaced)
		defer resume()
		if err != nil {
			return err
		}
	default:
		old = s.importer.Of(replaced)
		swap.Old = uint64(old.replica.Group)
		old.stream.ConsumersLock().Lock()
		defer old.stream.ConsumersLock().Unlock()
		old.pauseDelivery(true)
		defer old.pauseDelivery(false)
	}
	if err := o.Order.Commit(); err != nil { // wait until the last records of the old stream's readers are applied
		return err
	}
	if old != nil {
		lost, err = s.inherit(old, c)
	} else {
		err = s.adoptCopies()
	}
	if err != nil {
		return err
	}
	if err := s.takeEpochs(old, c); err != nil {
		return err
	}
	if err := s.takeConsumers(old, c); err != nil {
		return err
	}
	if err := s.replica.Checkpoint(); err != nil { // checkpoint again, because the applier reopens the stream from its store
		return err
	}
	if err := proposal.Err(proposal.Wait(o.Order, o.Life, storage.MetaGroup, swap.AppendTo(nil))); err != nil {
		return err
	}
	if old == nil {
		s.stream.Tenant().StreamAction(api.StreamCreatedSubject, s.replica.Config().Name, api.ActionCreated)
	}
	if lost > 0 {
		o.Log.Error("an import has lost unprocessed messages, because the hub's stream was restored or recreated without them, its limits or damage took them, or the import no longer selects them; publish them again at the hub",
			"stream", old.replica.ID.String(), "messages", lost, "after_seq", c.Shared)
	}
	return nil
}

// inherit records in a rebuilt import what it takes over from old: the identity that mirrors and
// sources know, the former histories, and the number of messages that are lost with old. The caller
// holds the consumers' lock.
func (s *Import) inherit(old *Import, c Continuity) (lost uint64, err error) {
	copies := old.localCopies()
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
	lost, local.Damaged, local.Withheld, local.SwitchedAt = lost+damaged+expired, false, 0, 0
	local.Identity, local.GaveUp, local.Partial, local.Former = "", false, false, old.formerAfter(c, copies)
	if back := returned(local.Former, c.Shared); c.Same {
		local.Identity = old.replica.Identity()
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
	if was := old.replica.Config(); was.NameAtHub() != s.replica.Config().NameAtHub() {
		local.Approved = nil
		if was.ImportsBucket() {
			local.LeftThrough, local.LeftAt = max(staleThrough(&local), old.replica.Store.State().Last), time.Now().Unix()
		}
	}
	local.Floors = slices.DeleteFunc(slices.Clone(local.Floors), func(f api.Floor) bool { return f.TakenAt == 0 && f.Seq > c.Shared })
	local.HadMessages = local.Protected && (local.HadMessages || old.replica.Store.State().Msgs > 0)
	local.Forks = s.forksAfter(old, c, local.Identity)
	local.Superseded = s.supersededAfter(old.stream)
	if lost > 0 {
		local.AddLost(lost, time.Now())
		local.Filtered = old.filterLoss(old.filter(), s.filter(), c.Shared, readers)
	}
	return lost, s.updateLocked(func(cfg *api.StreamConfig) { cfg.Import.Local = local })
}

// pauseDelivery stops or resumes the consumers. Reads continue.
func (s *Import) pauseDelivery(paused bool) {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.stream.ActiveLocked(); svc != nil {
		svc.Delivery.PauseLocked(paused)
	}
}

// takeConsumers moves the consumers of old, which is paused or nil, to s. Consumers that do not
// write their state to the log move too, and write it from then on. Otherwise a client such as a
// key-value watcher would recreate its consumer after the last sequence it saw. If the hub was
// restored from a backup, that would skip new messages.
func (s *Import) takeConsumers(old *Import, common Continuity) error {
	var records [][]byte
	s.replica.Lock()
	for _, name := range s.replica.Consumers.Names() { // first delete any consumers that an interrupted swap has left in s
		records = append(records, (&command.ConsumerDelete{Name: name}).Append(nil))
	}
	s.replica.Unlock()
	if old != nil {
		shared := common.Shared
		back := returned(s.replica.Config().Import.Local.Former, shared)
		if common.Same && len(back) == 0 && old.replica.Store.State().Last <= shared { // nothing is undone, so a consumer whose start lies ahead keeps it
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
		if err := s.repeatMissed(old, moved, old.localCopies(), common.Shared); err != nil {
			return err
		}
		// No record reports the messages that s lacks. The logged state would wait for them, and
		// repeat those that a later rebuild brings back.
		if err := s.replica.View(func(store storage.Store, _ sync.Locker) error {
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
		if err := s.importer.o.Order.ProposeLazy(s.replica.Group, nil, record); err != nil {
			return err
		}
	}
	return s.importer.o.Order.Commit()
}
