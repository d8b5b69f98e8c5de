package jetstream

import (
	"errors"
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// Stream returns the stream of that name in [broker.GlobalAccount].
func (e *Engine) Stream(name string) (*Stream, bool) { return e.streams.find(e.o.Account.Name(), name) }

// StreamOf returns the account's stream of that name.
func (e *Engine) StreamOf(account, name string) (*Stream, bool) { return e.streams.find(account, name) }

// Streams returns the streams of all accounts, sorted by account and name. It omits those that are
// being restored from a backup.
func (e *Engine) Streams() []*Stream {
	m := e.streams.all()
	list := make([]*Stream, 0, len(m))
	for _, name := range slices.SortedFunc(maps.Keys(m), accounts.StreamID.Compare) {
		if !catalog.Restoring(name) {
			list = append(list, m[name])
		}
	}
	return list
}

// StreamsOf returns the streams of an account, sorted by name.
func (e *Engine) StreamsOf(account string) []*Stream { return e.streams.of(e.accounts.Get(account)) }

// EnsureStream is [Engine.EnsureStreamOf] for [broker.GlobalAccount].
func (e *Engine) EnsureStream(cfg api.StreamConfig) (*Stream, error) {
	return e.EnsureStreamOf(broker.GlobalAccount, cfg)
}

// EnsureStreamOf returns the account's stream named cfg.Name. If there is none, it creates one from
// cfg, within the account's limits. It does not change an existing stream.
func (e *Engine) EnsureStreamOf(account string, cfg api.StreamConfig) (*Stream, error) {
	if s, ok := e.StreamOf(account, cfg.Name); ok {
		return s, nil
	}
	if !e.Serves(account) {
		return nil, api.ErrNotEnabledForAccount
	}
	s, _, err := e.admin.create(e.accounts.Get(account), &cfg)
	if errors.Is(err, api.ErrStreamNameExist) {
		if s, ok := e.StreamOf(account, cfg.Name); ok {
			return s, nil
		}
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// WatchStreams calls fn after a stream is created or deleted, until cancel is called. fn must not block.
func (e *Engine) WatchStreams(fn func()) (cancel func()) { return e.watchers.watchChanges(fn) }

// AwaitApplied waits until the local streams have stored all that was proposed to them.
func (e *Engine) AwaitApplied() error { return e.order.Commit() }

// ReviewStreams calls the functions of [Engine.WatchStreams], for a change elsewhere that affects what they decide.
func (e *Engine) ReviewStreams() { e.watchers.changed() }

// OnKeep registers fn, until cancel is called. fn returns the retention holds that exports want on
// a stream; a hold keeps messages until the hub has stored them. The engine calls fn when a stream
// is created or updated. fn must not call the engine.
func (e *Engine) OnKeep(fn func(account, stream string) []command.Hold) (cancel func()) {
	e.admin.wantedHolds.Store(&fn)
	return func() { e.admin.wantedHolds.CompareAndSwap(&fn, nil) }
}

// Exports reports whether a stream's export sends its messages on subj to a hub. It does not block.
func (e *Engine) Exports(account, stream string, subj []byte) bool {
	_, sent := e.admin.isExported(accounts.StreamID{Account: account, Name: stream}, subj)
	return sent
}

// HasExports reports whether [Engine.Exports] can be true.
func (e *Engine) HasExports() bool { return e.admin.exportFilter.Load() != nil }

// OnExport registers fn, until cancel is called. fn reports how a stream exports a subject to a
// hub. While the broker has an uplink to a hub, the engine calls fn for each published message; see
// [broker.Msg.Capture]. fn must not block.
func (e *Engine) OnExport(fn func(account, stream string, subject []byte) (selected, sent bool)) (cancel func()) {
	e.admin.exportFilter.Store(&fn)
	return func() { e.admin.exportFilter.CompareAndSwap(&fn, nil) }
}

// OfflineStream describes a stream that is out of service.
type OfflineStream struct {
	Account     string
	Name        string
	Group       storage.GroupID
	Quarantined bool // the stream cannot be repaired; if false, it will come back online
	Waiting     bool // the repair is waiting for disk space
	Reason      string
	Since       time.Time
}

// OfflineSpec describes a stream that is offline because its files are damaged.
func (e *Engine) OfflineSpec(account, name string) (Spec, bool) {
	d := e.repairs.Find(accounts.StreamID{Account: account, Name: name})
	if d == nil {
		return Spec{}, false
	}
	return Spec{Account: account, Config: d.Record.Config, UID: [16]byte(d.Record.UID), Created: time.Unix(0, d.Record.Created).UTC()}, true
}

// OfflineStreams returns the streams that are offline because their files are damaged, sorted by
// account and name.
func (e *Engine) OfflineStreams() []OfflineStream {
	var list []OfflineStream
	m := e.repairs.Offline.All()
	for _, id := range slices.SortedFunc(maps.Keys(m), accounts.StreamID.Compare) {
		if catalog.Restoring(id) {
			continue
		}
		d := m[id]
		list = append(list, OfflineStream{
			Account: id.Account, Name: id.Name, Group: d.Group(), Quarantined: d.Quarantined(), Waiting: d.Waiting(), Reason: d.Reason(), Since: d.Since,
		})
	}
	return list
}
