package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/backup"
	"petiole/internal/jetstream/chunked"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// maxTransfers limits the backups and restores that an account runs on this node at the same time.
// Each needs some megabytes of memory. It is below [backup.MaxRestores], which leaves room for other accounts.
const maxTransfers = 16

var errTransfers = fmt.Errorf("the account already runs %d backups and restores: wait for one to end", maxTransfers)

// admitTransfer reports whether the account may begin a backup or a restore. If so, the caller must
// call endTransfer.
func (r *request) admitTransfer() bool {
	if r.acc.Transfers.Add(1) > maxTransfers {
		r.endTransfer()
		return false
	}
	return true
}

func (r *request) endTransfer() { r.acc.Transfers.Add(-1) }

// inBackground runs a transfer on a goroutine of its own. If the engine is stopping, the transfer
// runs here, and fails at once.
func (r *request) inBackground(run func()) {
	if !r.front.life.Go(run) {
		run()
	}
}

// announceTransfer publishes an advisory about the request's backup or restore.
func (r *request) announceTransfer(typ, subject string, e api.BackupEvent) {
	e.Stream, e.Client, e.Domain = r.args[0], r.describeClient(), r.acc.Domain()
	r.acc.Announce(typ, subject+"."+e.Stream, &e)
}

func (r *request) streamSnapshot() (any, error) {
	req, err := requests.Snapshot(r.data)
	if errors.Is(err, api.ErrBadRequest) {
		return nil, err
	}
	s, absent := r.stream()
	if absent != nil {
		return nil, absent
	}
	if err != nil {
		return nil, err
	}
	// A stream of an earlier version may have no epoch yet to share with its backup. Without one,
	// readers only read more again after a restore, so a failure does no harm.
	_, _ = s.Epochs()
	b, err := beginBackup(r.front.streams, s, req)
	if err != nil {
		return nil, err
	}
	if !r.admitTransfer() {
		return nil, api.ErrStreamSnapshot.With("err", errTransfers)
	}
	to, err := chunked.NewSender(r.front.life.Context(), r.acc.Account, s.Name(), req.DeliverSubject, req.ChunkSize, req.WindowSize)
	if err != nil {
		r.endTransfer()
		return nil, api.ErrStreamSnapshot.With("err", err)
	}
	r.answered = func() { r.inBackground(func() { r.sendBackup(s.replica.ID, b, to) }) }
	cfg := &s.Info().Config
	cfg.ImportToMirror() // nats-server refuses a mirror with some settings that an import shows
	return &api.SnapshotResponse{Config: cfg, State: b.State()}, nil
}

func (r *request) sendBackup(id accounts.StreamID, b *backup.Backup, to *chunked.Sender) {
	defer r.endTransfer()
	done := api.BackupEvent{Start: time.Now().UTC()}
	r.announceTransfer(api.SnapshotCreateType, api.SnapshotCreateSubject, api.BackupEvent{State: b.State()})
	err := to.Close(stopping(b.Send(to)))
	done.End = time.Now().UTC()
	if err != nil {
		done.Error = err.Error()
		r.front.log.Warn("a stream's backup has failed", "stream", id.String(), "err", err)
	} else {
		r.front.log.Info("a stream's backup is complete", "stream", id.String(), "took", done.End.Sub(done.Start).Round(time.Millisecond))
	}
	r.announceTransfer(api.SnapshotCompleteType, api.SnapshotCompleteSubject, done)
}

// stopping explains the error with which a transfer ends when the engine closes.
func stopping(err error) error {
	if errors.Is(err, context.Canceled) {
		return errors.New("the server is stopping")
	}
	return err
}

// RestoreRequest is like [requests.Restore], but gives an MQTT stream the configuration of this
// server, because no quota bounds such a stream.
func (e *Engine) RestoreRequest(name string, body []byte) (_ *api.StreamConfig, size uint64, _ error) {
	return e.frontend.restoreRequest(name, body)
}

func (f *frontend) restoreRequest(name string, body []byte) (*api.StreamConfig, uint64, error) {
	asked, size, err := requests.Restore(name, body)
	if err != nil || !api.IsMQTTName(name) {
		return asked, size, err
	}
	served := f.mqtt.Load()
	if served == nil {
		return nil, 0, api.ErrStreamRestore.With("err", "this stream belongs to MQTT, which the server does not serve: add an mqtt block, or remove the stream's directory from the backup")
	}
	cfg := mqttsession.RetainedConfig(f.retainedState.maxBytes.Load())
	if name == api.MQTTQueue {
		cfg, size = mqttsession.QueueConfig(served.Limits), 0
	}
	cfg.Replicas, cfg.Placement = asked.Replicas, asked.Placement
	return &cfg, size, nil
}

func (r *request) streamRestore() (any, error) {
	asked, size, err := r.front.restoreRequest(r.args[0], r.data)
	if err != nil {
		return nil, err
	}
	cfg, refused := requests.Normalize(asked)
	if refused != nil {
		return nil, refused
	}
	return r.beginRestore(cfg, size, func(_ context.Context, s *Stream) (*api.StreamInfo, error) { return s.Info(), nil })
}

// Adopter makes a restored stream known to the cluster, and describes it once it has its replicas.
type Adopter func(context.Context, *Stream) (*api.StreamInfo, error)

// BeginRestore serves a STREAM.RESTORE request that a cluster has checked and placed on this node. It
// returns the response. cfg is normalized, and size comes from [requests.Restore].
func (e *Engine) BeginRestore(acc *tenant.Account, m *broker.Msg, cfg *api.StreamConfig, size uint64, adopt Adopter) (any, error) {
	r := &request{front: e.frontend, acc: acc, args: []string{cfg.Name}, client: m.Client}
	return r.beginRestore(cfg, size, adopt)
}

func (r *request) beginRestore(cfg *api.StreamConfig, size uint64, adopt Adopter) (any, error) {
	if !r.admitTransfer() {
		return nil, api.ErrStreamRestore.With("err", errTransfers)
	}
	budget := r.front.stager.restorer.Budget
	if err := budget.Admit(); err != nil {
		r.endTransfer()
		return nil, api.ErrStreamRestore.With("err", err)
	}
	to, err := r.front.stager.begin(r.acc, cfg, time.Now(), size)
	if err != nil {
		r.endRestore()
		return nil, err
	}
	from, err := chunked.NewReceiver(r.front.life.Context(), r.acc.Account, cfg.Name, &budget.Queued)
	if err != nil {
		to.discard()
		r.endRestore()
		return nil, api.ErrStreamRestore.With("err", err)
	}
	r.announceTransfer(api.RestoreCreateType, api.RestoreCreateSubject, api.BackupEvent{})
	r.inBackground(func() { r.receiveBackup(to, from, adopt) })
	return &api.RestoreResponse{DeliverSubject: from.Subject()}, nil
}

func (r *request) endRestore() {
	r.front.stager.restorer.Budget.Leave()
	r.endTransfer()
}

func (r *request) receiveBackup(to *staging, from *chunked.Receiver, adopt Adopter) {
	defer r.endRestore()
	ctx, id, start := r.front.life.Context(), to.id(to.cfg.Name), time.Now().UTC()
	res := &api.StreamCreateResponse{}
	var s *Stream
	err := to.job.Unpack(ctx, from)
	if err == nil {
		s, err = to.publish()
	}
	if err != nil {
		to.discard() // before the response, so that the client can try again
	} else if res.StreamInfo, err = adopt(ctx, s); err == nil {
		r.acc.StreamAction(api.StreamCreatedSubject, id.Name, api.ActionCreated)
		r.front.log.Info("a stream has been restored from a backup", "stream", id.String(), "took", time.Since(start).Round(time.Millisecond))
	}
	res.Type = api.TypeStreamCreate
	if err != nil {
		res.StreamInfo, res.Error = nil, restoreError(err)
		r.front.log.Warn("a stream's restore has failed", "stream", id.String(), "err", res.Error)
	}
	r.announceTransfer(api.RestoreCompleteType, api.RestoreCompleteSubject, api.BackupEvent{Start: start, End: time.Now().UTC(), Bytes: new(from.Bytes())})
	outcome, _ := json.Marshal(res) // cannot fail: only strings, numbers and times
	from.Close(outcome)
}

// restoreError returns the API's error for a failed restore.
func restoreError(err error) *api.Error {
	if refused, ok := err.(*api.Error); ok { //nolint:errorlint // a wrapped error would lose its context
		return refused
	}
	if space.IsFull(err) || errors.Is(err, api.ErrStorageResourcesExceeded) {
		return api.ErrStorageResourcesExceeded
	}
	return api.ErrStreamRestore.With("err", stopping(err))
}
