package jetstream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// admin creates, changes and deletes streams. It checks each change against the other streams and
// the limits, then proposes it.
type admin struct {
	*resources
	streams  *streamSet
	stores   *stores
	withRoom func(create func() error) error // see reclaimer.withRoom
	// wantedHolds returns the retention holds that exports want on a stream. A hold keeps messages
	// until the hub has stored them; see Engine.OnKeep.
	wantedHolds atomic.Pointer[func(account, stream string) []command.Hold]
	planner     atomic.Pointer[Planner]           // see Engine.OnSubjects
	heir        atomic.Pointer[accounts.StreamID] // the stream that is currently taking over subjects from a capture stream (one created to store an export's subjects); see handover.go

	aroundDelete atomic.Pointer[func(uid [16]byte) (done func())] // see Engine.AroundDelete

	placing commitLock // blocks clients from creating or updating streams while Engine.Place runs; taken before mu

	mu       commitLock // serializes changes and guards the field below; held while waiting for the log
	subjects subjectIndex
}

// create creates a stream, or returns the existing one if its configuration is the same.
func (a *admin) create(acc *tenant.Account, in *api.StreamConfig) (s *Stream, created bool, err error) {
	if c := a.cluster(); c != nil {
		return a.createIn(c, acc, in)
	}
	a.placing.Lock()
	defer a.placing.Unlock()
	return a.createLocal(acc, in, a.plan)
}

// createLocal creates a stream on a server that is not part of a cluster. The caller holds
// a.placing.
func (a *admin) createLocal(acc *tenant.Account, in *api.StreamConfig, plan Planner) (s *Stream, created bool, err error) {
	cfg, refused := requests.Normalize(in)
	if refused != nil {
		return nil, false, refused
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.life.Closing() {
		return nil, false, ErrClosed
	}
	if err := requests.CheckCreate(cfg); err != nil {
		return nil, false, err
	}
	if refused := requests.CheckOrigins(cfg, a.streams.configOf(acc.Name())); refused != nil {
		return nil, false, refused
	}
	id := accounts.StreamID{Account: acc.Name(), Name: cfg.Name}
	s, refused = a.streams.lookup(id)
	if refused != nil {
		return nil, false, refused
	}
	if s != nil {
		if have := s.Config(); !requests.SameConfig(&have, cfg) {
			return nil, false, api.ErrStreamNameExist
		}
		return s, false, nil
	}
	h, err := a.planHandover(acc, cfg, plan)
	if err != nil {
		return nil, false, err
	}
	if refused := a.checkAccount(acc, cfg, nil); refused != nil {
		return nil, false, refused
	}
	if err := a.checkQuota(cfg, nil); err != nil {
		return nil, false, err
	}
	err = h.run(func() error {
		if err := a.proposeCreate(acc, cfg.Name, cfg, [16]byte(newUID()), time.Now()); err != nil {
			return err
		}
		s, refused = a.streams.lookup(id)
		if s == nil { // the stream was created, but has gone offline since
			return cmp.Or(refused, api.ErrStreamNotFound)
		}
		a.addHolds(s, cfg)
		h.hold(s)
		return nil
	})
	if err != nil {
		return nil, false, err
	}
	return s, true, nil
}

// proposeCreate allocates a group ID and a store for a new stream, proposes its creation, and waits
// until the stream exists. name equals cfg.Name, except for an import that is still being built
// under a hidden name.
func (a *admin) proposeCreate(acc *tenant.Account, name string, cfg *api.StreamConfig, uid [16]byte, created time.Time) error {
	if a.life.Closing() { // the directory may belong to the next engine already
		return ErrClosed
	}
	create := func() error { return a.tryCreate(acc, name, cfg, uid, created) }
	if cfg.Import != nil {
		return create()
	}
	return a.withRoom(create)
}

func (a *admin) tryCreate(acc *tenant.Account, name string, cfg *api.StreamConfig, uid [16]byte, created time.Time) error {
	b, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	group := a.catalog.Allocate()
	if err := a.stores.prepare(accounts.StreamID{Account: acc.Name(), Name: name}, group, cfg.Storage); err != nil {
		return err
	}
	cmd := command.StreamCreate{Group: uint64(group), UID: uid, Created: created.UnixNano(), Name: name, Config: b}
	if acc.Name() != a.o.Account.Name() {
		cmd.Account = acc.Name()
	}
	res, err := proposal.Wait(a.order, a.life, storage.MetaGroup, cmd.AppendTo(nil))
	if err == nil {
		return proposal.Err(res, nil)
	}
	switch store := a.stores.takePrepared(group); {
	case store == nil:
	case errors.Is(err, api.ErrInsufficientResources): // the command was refused for lack of disk space and is not in the log, so remove the unused store
		a.stores.discard(group, store)
	default: // keep the directory, because the command may be in the log; if it is not, the next start removes the directory
		err = errors.Join(err, store.Close())
	}
	return err
}

// checkOverlap refuses subjects that overlap those of another stream in the account.
func (a *admin) checkOverlap(acc *tenant.Account, cfg *api.StreamConfig) error {
	if !a.subjects.claim(a.streams, accounts.StreamID{Account: acc.Name(), Name: cfg.Name}, cfg.Intake()) {
		return api.ErrStreamSubjectOverlap
	}
	return nil
}

// checkAccount checks cfg against the account's limits. old is the stream being updated, or nil.
func (a *admin) checkAccount(acc *tenant.Account, cfg *api.StreamConfig, old *Stream) *api.Error {
	return acc.CheckStream(cfg, old == nil, a.streams.configs(func(id accounts.StreamID) bool { return id.Account == acc.Name() && id.Name != cfg.Name }))
}

// checkQuota checks cfg against the server's storage limits. old is the stream being updated, or
// nil.
func (a *admin) checkQuota(cfg *api.StreamConfig, old *Stream) error {
	return a.accounts.Quota.CheckStream(cfg, a.streams.configs(func(id accounts.StreamID) bool { return old == nil || id != old.replica.ID }))
}

// addHolds adds the retention holds that exports want on a stream with the configuration cfg. A
// hold makes the stream keep messages until the hub has stored them.
func (a *admin) addHolds(s *Stream, cfg *api.StreamConfig) {
	ask := a.wantedHolds.Load()
	if ask == nil {
		return
	}
	have := s.Holds()
	for _, h := range (*ask)(s.acc.Name(), s.Name()) {
		known := slices.ContainsFunc(have, func(o command.Hold) bool { return o.To == h.To })
		if known || cfg.Retention == api.LimitsPolicy && h.Rules == 0 {
			continue
		}
		if err := s.Hold(&h); err != nil { // not fatal: the export later adds this retention hold itself
			a.log.Warn("a stream does not keep messages for its export yet", "err", err)
		}
	}
}

// update changes a stream's configuration, and waits until the stream is within its new limits.
func (a *admin) update(acc *tenant.Account, in *api.StreamConfig, pedantic bool) (*Stream, error) {
	s, res, err := a.proposeUpdate(acc, in, pedantic)
	if err == nil {
		_, err = a.awaitRemovals(s, &res) // wait without the lock, so that other streams can be changed meanwhile
	}
	if err != nil {
		return nil, err
	}
	acc.StreamAction(api.StreamUpdatedSubject, s.Name(), api.ActionModified)
	return s, nil
}

func (a *admin) proposeUpdate(acc *tenant.Account, in *api.StreamConfig, pedantic bool) (_ *Stream, res proposal.Result, _ error) {
	a.placing.Lock()
	defer a.placing.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	s, svc, err := a.streams.serving(acc.Name(), in.Name)
	if err != nil {
		return nil, res, err
	}
	if s.replica.Config().Import != nil {
		return nil, res, api.ErrImport
	}
	if s.replica.Config().IsDerived() {
		return nil, res, api.ErrDerived
	}
	// The new configuration can change which consumers write their state to the log. So block
	// changes to consumers until the configuration is applied.
	s.consumersMu.Lock()
	defer s.consumersMu.Unlock()
	if pedantic {
		if refused := requests.CheckPedantic(in, a.streams.configOf(acc.Name())); refused != nil {
			return nil, res, refused
		}
	}
	old := s.Config()
	cfg, refused := requests.Normalize(requests.KeepMetadata(&old, in))
	if refused != nil {
		return nil, res, refused
	}
	if refused := cmp.Or(requests.CheckOrigins(cfg, a.streams.configOf(acc.Name())), requests.CheckUpdate(&old, cfg)); refused != nil {
		return nil, res, refused
	}
	cfg.FirstSeq = old.FirstSeq
	if closesCycle(s.replica, &old, cfg) {
		return nil, res, api.ErrConsumerDeliverCycle
	}
	h, err := a.planHandover(acc, cfg, a.plan)
	if err != nil {
		return nil, res, err
	}
	if err := a.checkQuota(cfg, s); err != nil {
		return nil, res, err
	}
	if refused := a.checkAccount(acc, cfg, s); refused != nil {
		return nil, res, refused
	}
	err = h.run(func() (err error) {
		h.hold(s)
		res, err = a.proposeConfig(s, svc, cfg)
		return err
	})
	return s, res, err
}

// proposeConfig proposes a stream's new configuration, which must already be validated. The caller
// holds the stream's consumersMu.
func (a *admin) proposeConfig(s *Stream, svc *service.Service, cfg *api.StreamConfig) (res proposal.Result, _ error) {
	old := s.Config()
	b, err := json.Marshal(cfg)
	if err != nil {
		return res, err
	}
	if old.Retention == api.LimitsPolicy && cfg.Retention == api.InterestPolicy {
		if err := s.keepForCopies(svc, cfg); err != nil {
			return res, err
		}
	}
	if err := svc.Delivery.LogConsumers(cfg); err != nil {
		return res, err
	}
	a.addHolds(s, cfg)
	res, err = svc.Propose((&command.SetConfig{JSON: b}).AppendTo(nil)) // propose through svc, so that this record belongs to the same leadership term as the records that LogConsumers proposed above
	if err == nil && res.Rejected != nil {
		err = res.Rejected
	}
	if err == nil && cfg.Retention != old.Retention {
		svc.Sweeper.AwaitSweep()
	}
	if err == nil && s.replica.Memory { // a memory stream writes no log records, so its new configuration is durable only in the catalog
		err = a.stores.saveCatalog()
	}
	return res, err
}

// closesCycle reports whether cfg would create a loop, in which the stream stores the messages that
// its own push consumers deliver.
func closesCycle(r *replica.Replica, old, cfg *api.StreamConfig) bool {
	r.Lock()
	defer r.Unlock()
	for _, c := range r.Consumers.All() {
		if to := c.Machine.Config(); consumer.Cycles(to, cfg) && !consumer.Cycles(to, old) {
			return true
		}
	}
	return false
}

// reconfigure changes a stream's configuration on the server's own behalf. Unlike update, which
// handles client requests, it does not check limits.
func (a *admin) reconfigure(s *Stream, change func(*api.StreamConfig)) error {
	if c := a.cluster(); c != nil {
		return a.reconfigureIn(c, s, change)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.reconfigureLocked(s, change, nil)
}

// reconfigureLocked does the work of reconfigure on a server that is not part of a cluster. plan
// may be nil.
func (a *admin) reconfigureLocked(s *Stream, change func(*api.StreamConfig), plan Planner) error {
	in := s.Config()
	change(&in)
	cfg, refused := requests.Normalize(&in)
	if refused != nil {
		return refused
	}
	h, err := a.planHandover(s.acc, cfg, plan)
	if err != nil {
		return err
	}
	b, err := json.Marshal(cfg)
	if err != nil {
		return fmt.Errorf("stream %q: %w", s.Name(), err)
	}
	return h.run(func() error {
		h.hold(s)
		return proposal.Err(s.propose((&command.SetConfig{JSON: b}).AppendTo(nil)))
	})
}

// awaitRemovals waits until the background message removals that a command started have finished.
// It returns the total number of removed messages.
func (a *admin) awaitRemovals(s *Stream, res *proposal.Result) (removed uint64, err error) {
	removed = res.Removed
	if len(res.Removals) < len(res.Begun) {
		return removed, a.unfinished(s)
	}
	for _, ch := range res.Removals {
		select {
		case n, ok := <-ch:
			if !ok {
				return removed, a.unfinished(s)
			}
			removed += n
		case <-a.life.Broken():
			return removed, storage.ErrFailed
		}
	}
	return removed, nil
}

// unfinished returns the error to send when this node stops serving a stream while a client's purge
// or lowered limit is still removing messages. In a cluster the next leader finishes the removal,
// so the request must not be retried.
func (a *admin) unfinished(s *Stream) error {
	if s.Replicated() || a.cluster() != nil {
		return ErrUnknown
	}
	return a.interruption(s)
}

// interruption returns the reason why this node stopped serving a stream while messages were still
// being removed.
func (a *admin) interruption(s *Stream) error {
	now, offline := a.streams.lookup(s.replica.ID)
	switch {
	case a.life.Closing():
		return ErrClosed
	case a.life.Failed():
		return storage.ErrFailed
	case offline != nil:
		return offline
	case now != nil && now.UID() == s.UID(): // the stream still exists: this node has become a follower, or a repair has replaced the Stream
		return api.ErrClusterNotAvail
	}
	return api.ErrStreamNotFound
}

// remove deletes exactly the stream s, and never a later stream with the same name. In a cluster,
// however, the stream is deleted by name.
func (a *admin) remove(s *Stream) error {
	if c := a.cluster(); c != nil {
		return a.bounded(func(ctx context.Context) error { return c.DeleteStream(ctx, s.Account(), s.Name()) })
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	err := proposal.Err(proposal.Wait(a.order, a.life, storage.MetaGroup, (&command.StreamDelete{Group: uint64(s.replica.Group)}).AppendTo(nil)))
	if err == nil {
		s.acc.StreamAction(api.StreamDeletedSubject, s.Name(), api.ActionDeleted)
	}
	return err
}

// AroundDelete calls fn before a client's deletion of a stream, until cancel is called. done is called
// before the client gets its response, also if the deletion fails. Both may block.
func (e *Engine) AroundDelete(fn func(uid [16]byte) (done func())) (cancel func()) {
	e.admin.aroundDelete.Store(&fn)
	return func() { e.admin.aroundDelete.CompareAndSwap(&fn, nil) }
}

// BeforeDelete calls [Options.BeforeDelete]. s may be nil.
func (s *Stream) BeforeDelete() {
	if s != nil && s.env.o.BeforeDelete != nil {
		s.env.o.BeforeDelete(s)
	}
}

// removeNamed deletes the stream with the given name, even if it is offline and cannot be repaired.
func (a *admin) removeNamed(acc *tenant.Account, name string, force bool) error {
	s, _ := a.streams.lookup(accounts.StreamID{Account: acc.Name(), Name: name})
	if fn := a.aroundDelete.Load(); fn != nil && s != nil {
		done := (*fn)(s.UID())
		defer done()
	}
	s.BeforeDelete()
	err := a.removeLocal(acc.Name(), name, force)
	if err == nil {
		acc.StreamAction(api.StreamDeletedSubject, name, api.ActionDeleted)
	}
	return err
}

// removeLocal deletes a stream of this node. Unless force is set, it refuses to delete an online
// stream that is imported from the hub, or a derived stream that is still exported.
func (a *admin) removeLocal(account, name string, force bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var group storage.GroupID
	id := accounts.StreamID{Account: account, Name: name}
	s, offline := a.streams.lookup(id)
	switch d := a.repairs.Find(id); {
	case s != nil && s.replica.Config().Import != nil && !force:
		return api.ErrImport
	case s != nil && s.replica.Config().IsDerived() && len(s.Holds()) > 0 && !force:
		return api.ErrDerived
	case s != nil: // delete it even if it is not being served: its conversion to a replica may be waiting for disk space
		group = s.replica.Group
	case d != nil:
		group = d.Group()
	default:
		return cmp.Or(offline, api.ErrStreamNotFound)
	}
	return proposal.Err(proposal.Wait(a.order, a.life, storage.MetaGroup, (&command.StreamDelete{Group: uint64(group)}).AppendTo(nil)))
}

// removeAll deletes all streams of an account.
func (a *admin) removeAll(account string) error {
	if c := a.cluster(); c != nil {
		return a.bounded(func(ctx context.Context) error { return c.PurgeAccount(ctx, account) })
	}
	online, offline := a.streams.snapshot()
	for _, id := range slices.AppendSeq(slices.Collect(maps.Keys(online)), maps.Keys(offline)) {
		if id.Account != account {
			continue
		}
		if err := a.removeNamed(a.accounts.Get(account), id.Name, true); err != nil && !errors.Is(err, api.ErrStreamNotFound) {
			return err
		}
	}
	return nil
}
