package backup

import (
	"cmp"
	"context"
	"io"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/chunked"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// Restore fills one stream. It is not safe for concurrent use.
type Restore struct {
	o      *Options
	budget *Budget
	acc    *tenant.Account
	cfg    *api.StreamConfig
	hidden Target
	usage  usage
	// disarmed counts the schedules that will not fire.
	disarmed int
	// received returns the bytes that the client has sent. It is nil for `storage import`.
	received func() int64
}

// name names the stream in logs.
func (r *Restore) name() string {
	return accounts.StreamID{Account: r.acc.Name(), Name: r.cfg.Name}.String()
}

// HiddenConfig returns the configuration of the hidden stream. It has the settings that decide what is
// stored, and what counts against the account's limits.
func (r *Restore) HiddenConfig() *api.StreamConfig {
	cfg := r.cfg
	staged := &api.StreamConfig{
		Name: cfg.Name + catalog.RestoreSuffix, Storage: cfg.Storage, Retention: cfg.Retention, Replicas: cfg.Replicas,
		MaxMsgs: cfg.MaxMsgs, MaxBytes: cfg.MaxBytes, MaxMsgsPer: cfg.MaxMsgsPer, MaxMsgSize: -1, MaxConsumers: -1,
		Duplicates: cfg.Duplicates, AllowMsgTTL: cfg.AllowMsgTTL, AllowMsgSchedules: cfg.AllowMsgSchedules,
	}
	if r.o.Compresses(cfg) {
		staged.Compression = api.S2Compression
	}
	if !cfg.IsMQTT() { // only max_bytes bounds the streams of MQTT
		staged.Discard = cfg.Discard
	}
	return staged
}

// Unpack is like Load for a client's backup, in either of nats-server's formats.
func (r *Restore) Unpack(ctx context.Context, from *chunked.Receiver) error {
	r.received = from.Bytes
	shared := &room{ctx: ctx, r: r, files: map[*scratch]bool{}}
	err := r.read(ctx, from, shared)
	shared.close()
	if err == nil {
		_, err = io.Copy(io.Discard, from) // only the client's last chunk commits the restore
	}
	return err
}

// read loads a backup. Its reader is garbage when it returns, and so before the turns end.
func (r *Restore) read(ctx context.Context, from io.Reader, shared *room) error {
	contents, err := natsformat.NewSnapshotReader(from, shared)
	switch {
	case err != nil:
		return err
	case r.cfg.IsMQTT():
		return r.loadMQTT(ctx, contents)
	}
	return r.Load(ctx, contents)
}

// Load fills the hidden stream with the messages, their state and the consumers, and stops it.
func (r *Restore) Load(ctx context.Context, from natsformat.Reader) error {
	loader, err := r.hidden.NewLoader()
	if err != nil {
		return err
	}
	if err := r.loadMessages(ctx, loader, from); err != nil {
		return err
	}
	if err := r.checkContents(ctx, from); err != nil {
		return err
	}
	if r.disarmed > 0 {
		r.o.Log.Warn("restored schedules will not fire, because the stream would refuse their targets: publish them again",
			"stream", r.name(), "schedules", r.disarmed)
	}
	if n := loader.Redated(); n > 0 {
		r.o.Log.Warn("restored messages were older than an earlier one, and have its time now; check the clock of the former server",
			"stream", r.name(), "messages", n)
	}
	saved := from.Stream()
	if !api.IsFleetStream(r.cfg.Name) { // positions would make the hub take the client's records for its own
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
	if err := r.o.Order.Commit(); err != nil {
		return err
	}
	if err := r.loadConsumers(ctx, from); err != nil {
		return err
	}
	return r.hidden.Save() // write most of the data now, before changes to other streams have to wait
}

func (r *Restore) loadMessages(ctx context.Context, loader *service.Loader, from natsformat.Reader) error {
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
func (r *Restore) loadMessage(ctx context.Context, loader *service.Loader, m *natsformat.Message, copied uint64) error {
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
func (r *Restore) checkContents(ctx context.Context, from natsformat.Contents) error {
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

func (r *Restore) restoredConsumers() *requests.RestoredConsumers {
	return &requests.RestoredConsumers{
		Stream: r.cfg, Limits: r.acc.ConsumerLimits(r.cfg.Replicas),
		Full: func(n int) bool { return r.acc.ConsumersFull(r.cfg.Replicas, n) },
	}
}

// largeConsumer is the number of pending and redelivered messages above which each copy of a
// consumer's state is collected before the next is made.
const largeConsumer = 1 << 17

func (r *Restore) loadConsumers(ctx context.Context, from natsformat.Reader) error {
	checked := r.restoredConsumers()
	for saved, err := range from.Consumers(natsformat.Whole) {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		cfg, err := checked.Add(saved)
		if cfg != nil {
			err = r.LoadConsumer(cfg, saved)
		}
		if err != nil {
			return err
		}
	}
	if checked.Lowered > 0 {
		r.o.Log.Warn("max_ack_pending or max_batch of restored consumers was lowered to the limit of the account or the server",
			"stream", r.name(), "consumers", checked.Lowered)
	}
	return nil
}

// LoadConsumer proposes one consumer of the backup, whose configuration is checked. It may empty saved.
func (r *Restore) LoadConsumer(cfg *api.ConsumerConfig, saved *natsformat.Consumer) error {
	requests.Detach(cfg)
	to := r.hidden.Replica()
	to.Lock()
	state := to.Consumers.FromBackup(cfg, saved, r.cfg.Mirror != nil, time.Now().UTC())
	to.Unlock()
	if len(saved.State.Pending)+len(saved.State.Redelivered) > largeConsumer {
		*saved = natsformat.Consumer{}
		r.o.ReturnMemory()
	}
	return r.o.Order.Propose(to.Group, nil, (&command.ConsumerState{Name: cfg.Name, State: state}).Append(nil))
}
