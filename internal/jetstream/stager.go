package jetstream

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/backup"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// A backup is restored as an import is built:
//
//	1. A hidden stream with no subjects and no origins takes the messages, through the log.
//	2. It gets the state beside them, stops serving, gets the consumers and the real configuration, and is checkpointed.
//	3. One record gives it the real name.
//
// A start deletes every stream that has not reached step 3.

// stager creates the hidden streams of restores, and publishes or discards them. Package backup fills them.
type stager struct {
	*admin
	restorer *backup.Restorer
	// lockName keeps a cluster from placing a stream of that name on this node.
	lockName func(accounts.StreamID) (unlock func())
}

// staging is one stream that is being restored. It implements [backup.Target].
type staging struct {
	*stager
	acc    *tenant.Account
	cfg    *api.StreamConfig
	hidden *Stream
	job    *backup.Restore
}

var errUnfinishedRestore = &api.Error{
	Code: api.ErrStreamNameExistRestoreFailed.Code, ErrCode: api.ErrStreamNameExistRestoreFailed.ErrCode,
	Description: "another restore of this stream is unfinished; if its client has gone, try again in 10 seconds",
}

// begin checks a normalized configuration and creates the hidden stream. size is the expected size
// in bytes, or 0. The caller must call discard.
func (a *stager) begin(acc *tenant.Account, cfg *api.StreamConfig, created time.Time, size uint64) (*staging, error) {
	r := &staging{stager: a, acc: acc, cfg: cfg}
	r.job = a.restorer.Begin(acc, cfg, r)
	staged := r.job.HiddenConfig()
	a.placing.Lock()
	defer a.placing.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.life.Closing() {
		return nil, ErrClosed
	}
	if r.taken(staged.Name) {
		return nil, errUnfinishedRestore
	}
	if _, err := r.check(); err != nil {
		return nil, err
	}
	if a.cluster() == nil { // a cluster has checked the limits against all its streams
		if refused := a.checkAccount(acc, cfg, nil); refused != nil {
			return nil, refused
		}
		if err := a.checkQuota(cfg, nil); err != nil {
			return nil, err
		}
	}
	if !r.job.Fits(size) {
		return nil, api.ErrStorageResourcesExceeded
	}
	if err := a.proposeCreate(acc, staged.Name, staged, [16]byte(newUID()), created); err != nil {
		return nil, err
	}
	var offline *api.Error
	r.hidden, offline = a.streams.lookup(r.id(staged.Name))
	if r.hidden == nil {
		a.life.Go(r.discard)
		return nil, cmp.Or(offline, api.ErrStreamNotFound)
	}
	return r, nil
}

func (r *staging) id(name string) accounts.StreamID {
	return accounts.StreamID{Account: r.acc.Name(), Name: name}
}

func (r *staging) taken(name string) bool {
	s, offline := r.streams.lookup(r.id(name))
	return s != nil || offline != nil
}

// check checks the stream's name, origins and subjects against the other streams. The caller holds
// placing and mu.
func (r *staging) check() (*handover, error) {
	if r.taken(r.cfg.Name) {
		return nil, requests.RestoreNameTaken(r.cfg)
	}
	if r.cluster() != nil {
		return &handover{}, nil // the cluster checks the rest when it adopts the stream
	}
	if refused := requests.CheckRestoredOrigins(r.cfg, r.streams.configOf(r.acc.Name())); refused != nil {
		return nil, refused
	}
	return r.planHandover(r.acc, r.cfg, r.plan)
}

func (r *staging) Replica() *replica.Replica { return r.hidden.replica }

func (r *staging) Suspend() { r.hidden.Suspend() }

func (r *staging) NewLoader() (*service.Loader, error) {
	svc := r.hidden.serving()
	if svc == nil {
		return nil, r.interruption(r.hidden)
	}
	return svc.Intake.NewLoader(r.cfg), nil
}

func (r *staging) Save() error {
	if err := r.order.Commit(); err != nil {
		return err
	}
	s := r.hidden
	for range 2 { // the first call may only complete an earlier checkpoint
		if err := r.fatal(s.replica.Checkpoint()); err != nil {
			return err
		}
	}
	if r.streams.get(s.replica.ID) != s || s.replica.Repairing() || len(s.Lost(0)) > 0 {
		return errors.New("the stream's new file is damaged: check the disk")
	}
	return nil
}

// publish gives the loaded stream its configuration and its name. In a cluster the stream does not
// serve until the cluster has adopted it.
func (r *staging) publish() (s *Stream, err error) {
	defer r.lockName(r.id(r.cfg.Name))()
	r.placing.Lock()
	defer r.placing.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	h, err := r.check()
	if err != nil {
		return nil, err
	}
	err = h.run(func() error {
		if s, err = r.rename(); err == nil {
			r.addHolds(s, r.cfg)
			h.hold(s)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, r.order.Sync()
}

func (r *staging) rename() (*Stream, error) {
	cmd, err := setConfig(r.cfg)
	if err != nil {
		return nil, err
	}
	res, err := r.hidden.propose(cmd)
	if err := proposal.Err(res, err); err != nil {
		return nil, err
	}
	if err := r.Save(); err != nil {
		return nil, err
	}
	if err := r.stores.saveCatalog(); err != nil { // a replay of the next record takes the name from the catalog
		return nil, err
	}
	r.hidden.dormant.Store(r.cluster() != nil || r.o.RestoreOnly)
	swap := command.StreamSwap{New: uint64(r.hidden.replica.Group)}
	if err := proposal.Err(proposal.Wait(r.order, r.life, storage.MetaGroup, swap.AppendTo(nil))); err != nil {
		return nil, err
	}
	s, offline := r.streams.lookup(r.id(r.cfg.Name))
	if s == nil {
		return nil, cmp.Or(offline, api.ErrStreamNotFound)
	}
	return s, nil
}

func setConfig(cfg *api.StreamConfig) ([]byte, error) {
	b, err := json.Marshal(cfg)
	if err != nil {
		return nil, fmt.Errorf("stream %q: %w", cfg.Name, err)
	}
	return (&command.SetConfig{JSON: b}).AppendTo(nil), nil
}

// discard deletes the hidden stream, unless it has been published.
func (r *staging) discard() {
	id := r.id(r.cfg.Name + catalog.RestoreSuffix)
	if s := r.streams.get(id); s == nil || r.hidden == nil || s.UID() == r.hidden.UID() { // the name may belong to a later restore
		r.removeHidden(id)
	}
}

func (a *stager) removeHidden(id accounts.StreamID) {
	err := a.removeLocal(id.Account, id.Name, true)
	if err != nil && !errors.Is(err, api.ErrStreamNotFound) && !a.life.Closing() {
		a.log.Warn("an unfinished restore keeps its disk space until the next start", "stream", id.String(), "err", err)
	}
}

// removeUnfinished deletes the hidden streams of restores that a stop has interrupted.
func (a *stager) removeUnfinished() {
	for id := range a.streams.subjects {
		if catalog.Restoring(id) {
			a.log.Warn("a restore was interrupted and its data is deleted: restore the stream again", "stream", id.String())
			a.removeHidden(id)
		}
	}
}
