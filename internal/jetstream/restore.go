package jetstream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"petiole/internal/compat/natsformat"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/storage"
)

// A backup is restored as an import is built:
//
//	1. A hidden stream with no subjects and no origins takes the messages, through the log.
//	2. It gets the state beside them, stops serving, gets the consumers and the real configuration, and is checkpointed.
//	3. One record gives it the real name.
//
// A start deletes every stream that has not reached step 3.

// restorer creates streams from backups.
type restorer struct {
	*admin
	reclaimer *reclaimer
	budget    *restoreBudget
	// lockName keeps a cluster from placing a stream of that name on this node.
	lockName func(catalog.ID) (unlock func())
}

// restore is one stream that is being restored.
type restore struct {
	*restorer
	acc    *tenant.Account
	cfg    *api.StreamConfig
	hidden *Stream
	usage  usage
	// disarmed counts the schedules that will not fire.
	disarmed int
	// received returns the bytes that the client has sent. It is nil for an import.
	received func() int64
}

// Restore creates a stream with the messages and consumers that from yields, on a server that is not
// part of a cluster. The stream's limits apply. When Restore returns, the stream is durable or, after
// an error, absent. If created is zero, the stream is created now.
func (e *Engine) Restore(ctx context.Context, account string, cfg *api.StreamConfig, created time.Time, from natsformat.Reader) (*Stream, error) {
	if !e.Serves(account) {
		return nil, api.ErrNotEnabledForAccount
	}
	if e.admin.cluster() != nil {
		return nil, api.ErrClusterNotLeader
	}
	if api.IsMQTTName(cfg.Name) && !cfg.IsMQTTRetained() {
		return nil, api.ErrStreamRestore.With("err", "the server keeps this name for MQTT")
	}
	if err := requests.CheckRestore(cfg); err != nil {
		return nil, err
	}
	cfg, refused := requests.Normalize(cfg)
	if refused != nil {
		return nil, refused
	}
	r, err := e.frontend.restorer.begin(e.accounts.Get(account), cfg, cmp.Or(created, time.Now()), 0)
	if err != nil {
		return nil, err
	}
	defer r.discard()
	if err := r.load(ctx, from); err != nil {
		return nil, err
	}
	return r.publish()
}

var errUnfinishedRestore = &api.Error{
	Code: api.ErrStreamNameExistRestoreFailed.Code, ErrCode: api.ErrStreamNameExistRestoreFailed.ErrCode,
	Description: "another restore of this stream is unfinished; if its client has gone, try again in 10 seconds",
}

// begin checks a normalized configuration and creates the hidden stream. size is the expected size
// in bytes, or 0. The caller must call discard.
func (a *restorer) begin(acc *tenant.Account, cfg *api.StreamConfig, created time.Time, size uint64) (*restore, error) {
	r := &restore{restorer: a, acc: acc, cfg: cfg}
	// The hidden stream has the settings that decide what is stored, and what counts against the
	// account's limits.
	staged := &api.StreamConfig{
		Name: cfg.Name + catalog.RestoreSuffix, Storage: cfg.Storage, Retention: cfg.Retention, Replicas: cfg.Replicas,
		MaxMsgs: cfg.MaxMsgs, MaxBytes: cfg.MaxBytes, MaxMsgsPer: cfg.MaxMsgsPer, MaxMsgSize: -1, MaxConsumers: -1,
		Duplicates: cfg.Duplicates, AllowMsgTTL: cfg.AllowMsgTTL, AllowMsgSchedules: cfg.AllowMsgSchedules,
	}
	if a.compresses(cfg) {
		staged.Compression = api.S2Compression
	}
	if !cfg.IsMQTT() { // only max_bytes bounds the streams of MQTT
		staged.Discard = cfg.Discard
	}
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
	if n := r.stored(size); n > 0 && (!r.withinQuota(n) || !r.messagesFit(n)) {
		return nil, api.ErrStorageResourcesExceeded
	}
	if err := a.proposeCreate(acc, staged.Name, staged, [16]byte(newUID()), created); err != nil {
		return nil, err
	}
	var offline *api.Error
	if r.hidden, offline = a.streams.lookup(r.id(staged.Name)); r.hidden == nil {
		a.life.Go(r.discard)
		return nil, cmp.Or(offline, api.ErrStreamNotFound)
	}
	return r, nil
}

func (r *restore) id(name string) catalog.ID { return catalog.ID{Account: r.acc.Name(), Name: name} }

// stored returns how many of a backup's bytes the stream will keep.
func (r *restore) stored(size uint64) int64 {
	if c := r.cfg; c.MaxBytes > 0 && (c.Discard != api.DiscardNew || c.IsMQTT()) {
		size = min(size, uint64(c.MaxBytes))
	}
	return int64(min(size, math.MaxInt64/8))
}

func (r *restore) taken(name string) bool {
	s, offline := r.streams.lookup(r.id(name))
	return s != nil || offline != nil
}

// check checks the stream's name, origins and subjects against the other streams. The caller holds
// placing and mu.
func (r *restore) check() (*handover, error) {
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

// withinQuota reports whether the server's and the account's limits allow n more bytes. The room of
// imports counts as free: they give it up as the messages are loaded.
func (r *restore) withinQuota(n int64) bool {
	limit, used := r.accounts.Quota.Bounds(false)
	all, own := r.reclaimer.importBytes(r.acc.Name())
	return (limit <= 0 || used-all+n <= limit) && r.acc.RoomAfter(false, r.cfg.Replicas, n-own)
}

// fitsOnDisk reports whether the disk has room for n more bytes, after imports have given way.
func (r *restore) fitsOnDisk(n int64) bool { return r.reclaimer.freeDisk(n + space.LowWater) }

// messagesFit is fitsOnDisk for n bytes of messages. It is unknown how well they will compress, so
// for a compressed stream the method account checks the disk as they arrive.
func (r *restore) messagesFit(n int64) bool {
	return r.compresses(r.cfg) && r.clusterCompresses() || r.fitsOnDisk(n)
}

// load fills the hidden stream with the messages, their state and the consumers, and stops it.
func (r *restore) load(ctx context.Context, from natsformat.Reader) error {
	svc := r.hidden.serving()
	if svc == nil {
		return r.interruption(r.hidden)
	}
	loader := svc.Intake.NewLoader(r.cfg)
	if err := r.loadMessages(ctx, loader, from); err != nil {
		return err
	}
	if err := r.checkContents(ctx, from); err != nil {
		return err
	}
	if r.disarmed > 0 {
		r.log.Warn("restored schedules will not fire, because the stream would refuse their targets: publish them again",
			"stream", r.id(r.cfg.Name).String(), "schedules", r.disarmed)
	}
	if n := loader.Redated(); n > 0 {
		r.log.Warn("restored messages were older than an earlier one, and have its time now; check the clock of the former server",
			"stream", r.id(r.cfg.Name).String(), "messages", n)
	}
	saved := from.Stream()
	if r.cfg.Name != "KV_"+api.EdgesBucket { // positions would make the hub take the client's records for its own
		err := decodePositions(saved.Extra(natsformat.ExtraExports), func(x command.LoadedExport) error { return loader.AddExport(ctx, x) })
		if err != nil {
			return err
		}
	}
	if err := loader.Finish(ctx, saved.State.LastSeq, saved.State.CopiedThrough); err != nil {
		return err
	}
	if err := r.loadState(ctx, loader, &saved); err != nil {
		return err
	}
	if err := r.noteSteps(ctx, loader); err != nil {
		return err
	}
	r.hidden.Suspend()
	if err := r.order.Commit(); err != nil {
		return err
	}
	if err := r.loadConsumers(ctx, from); err != nil {
		return err
	}
	return r.save() // write most of the data now, before changes to other streams have to wait
}

func (r *restore) loadMessages(ctx context.Context, loader *service.Loader, from natsformat.Reader) error {
	began := from.Stream().State
	for {
		m, err := from.Next()
		if err == io.EOF { //nolint:errorlint // an error that wraps io.EOF means that the input is cut short
			return nil
		}
		if err == nil {
			err = requests.CheckRestoredMessage(m)
		}
		if err == nil && m.Sequence > began.LastSeq {
			err = loader.RollUp(ctx, m.Subject, m.Header)
		}
		if err == nil {
			err = r.loadMessage(ctx, loader, m, began.CopiedThrough)
		}
		if err == nil {
			err = r.account(m)
		}
		if err != nil {
			return err
		}
	}
}

// loadMessage stores a message. The schedules up to the sequence copied never fire.
func (r *restore) loadMessage(ctx context.Context, loader *service.Loader, m *natsformat.Message, copied uint64) error {
	msg := storage.Message{Seq: m.Sequence, Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data}
	if r.received != nil && msg.Seq > copied { // a client may have forged the backup
		disarmed, err := stream.DisarmSchedule(r.cfg, &msg)
		if err != nil {
			return err
		}
		if disarmed {
			r.disarmed++
		}
	}
	return loader.Add(ctx, &msg)
}

// checkContents checks, in little memory, all that a backup has beside its messages.
func (r *restore) checkContents(ctx context.Context, from natsformat.Contents) error {
	saved := from.Stream()
	if err := decodePositions(saved.Extra(natsformat.ExtraExports), func(command.LoadedExport) error { return ctx.Err() }); err != nil {
		return err
	}
	state, err := openState(saved.Extra(natsformat.ExtraState))
	for err == nil && state != nil && !state.done() {
		_, err = state.next()
	}
	if err != nil {
		return err
	}
	checked := r.restoredConsumers()
	for c, err := range from.Consumers(natsformat.Outline) {
		if err = cmp.Or(err, ctx.Err()); err == nil {
			_, err = checked.Add(c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) restoredConsumers() *requests.RestoredConsumers {
	return &requests.RestoredConsumers{
		Stream: r.cfg, Limits: r.acc.ConsumerLimits(r.cfg.Replicas),
		Full: func(n int) bool { return r.acc.ConsumersFull(r.cfg.Replicas, n) },
	}
}

// largeConsumer is the number of pending and redelivered messages above which each copy of a
// consumer's state is collected before the next is made.
const largeConsumer = 1 << 17

func (r *restore) loadConsumers(ctx context.Context, from natsformat.Reader) error {
	checked := r.restoredConsumers()
	for saved, err := range from.Consumers(natsformat.Whole) {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		cfg, err := checked.Add(saved)
		if cfg != nil {
			err = r.loadConsumer(cfg, saved)
		}
		if err != nil {
			return err
		}
	}
	if checked.Lowered > 0 {
		r.log.Warn("max_ack_pending or max_batch of restored consumers was lowered to the limit of the account or the server",
			"stream", r.id(r.cfg.Name).String(), "consumers", checked.Lowered)
	}
	return nil
}

func (r *restore) loadConsumer(cfg *api.ConsumerConfig, saved *natsformat.Consumer) error {
	if isCopysOwn(cfg) && !isDetached(cfg) { // see Stream.detachCopies
		cfg.DeliverSubject += detachedSuffix
	}
	to := r.hidden.replica
	to.Lock()
	state := to.Consumers.FromBackup(cfg, saved, r.cfg.Mirror != nil, time.Now().UTC())
	to.Unlock()
	if len(saved.State.Pending)+len(saved.State.Redelivered) > largeConsumer {
		*saved = natsformat.Consumer{}
		r.o.returnMemory()
	}
	return r.order.Propose(to.Group, nil, (&command.ConsumerState{Name: cfg.Name, State: state}).Append(nil))
}

// save checkpoints everything that was proposed for the hidden stream.
func (r *restore) save() error {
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
func (r *restore) publish() (s *Stream, err error) {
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

func (r *restore) rename() (*Stream, error) {
	cmd, err := setConfig(r.cfg)
	if err != nil {
		return nil, err
	}
	res, err := r.hidden.propose(cmd)
	if err := proposal.Err(res, err); err != nil {
		return nil, err
	}
	if err := r.save(); err != nil {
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
func (r *restore) discard() {
	id := r.id(r.cfg.Name + catalog.RestoreSuffix)
	if s := r.streams.get(id); s == nil || r.hidden == nil || s.UID() == r.hidden.UID() { // the name may belong to a later restore
		r.removeHidden(id)
	}
}

func (a *restorer) removeHidden(id catalog.ID) {
	err := a.removeLocal(id.Account, id.Name, true)
	if err != nil && !errors.Is(err, api.ErrStreamNotFound) && !a.life.Closing() {
		a.log.Warn("an unfinished restore keeps its disk space until the next start", "stream", id.String(), "err", err)
	}
}

// removeUnfinished deletes the hidden streams of restores that a stop has interrupted.
func (a *restorer) removeUnfinished() {
	for id := range a.streams.subjects {
		if id.Restoring() {
			a.log.Warn("a restore was interrupted and its data is deleted: restore the stream again", "stream", id.String())
			a.removeHidden(id)
		}
	}
}
