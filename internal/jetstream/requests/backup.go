package requests

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/natsformat"
	"petiole/storage"
)

// Snapshot reads the body of STREAM.SNAPSHOT, and brings its sizes within their bounds.
func Snapshot(body []byte) (*api.SnapshotRequest, error) {
	if CheckEmpty(body) == nil {
		return nil, api.ErrBadRequest
	}
	var req api.SnapshotRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if !subject.ValidLiteral(req.DeliverSubject) {
		return nil, api.ErrSnapshotDeliverSubjectInvalid
	}
	req.ChunkSize = min(max(cmp.Or(req.ChunkSize, 128<<10), 1<<10), 1<<20)
	req.WindowSize = min(max(cmp.Or(req.WindowSize, 8<<20), req.ChunkSize), 32<<20)
	return &req, nil
}

// Restore reads the body of STREAM.RESTORE.<name>. The configuration is not normalized. size is the
// number of bytes that the client expects the stream to have.
func Restore(name string, body []byte) (_ *api.StreamConfig, size uint64, _ error) {
	if CheckEmpty(body) == nil {
		return nil, 0, api.ErrBadRequest
	}
	var req api.RestoreRequest
	if err := Decode(body, &req); err != nil {
		return nil, 0, err
	}
	req.Config.Name = cmp.Or(req.Config.Name, name)
	if req.Config.Name != name {
		return nil, 0, api.ErrStreamMismatch
	}
	var state natsformat.State
	_ = json.Unmarshal(req.State, &state) // the size only serves to refuse early
	req.Config.ImportToMirror()
	return &req.Config, state.Bytes, CheckRestore(&req.Config)
}

// RestoredConfig reads a stream's configuration as nats-server stores it. The result is not
// normalized.
func RestoredConfig(raw json.RawMessage) (*api.StreamConfig, error) {
	var cfg api.StreamConfig
	if err := json.Unmarshal(raw, &cfg); err != nil {
		return nil, api.ErrInvalidJSON.With("err", err)
	}
	return &cfg, nil
}

// CheckRestore rejects the streams that cannot be restored. It makes a derived stream an ordinary one,
// because a backup has only its results.
func CheckRestore(cfg *api.StreamConfig) error {
	if cfg.Storage == api.MemoryStorage {
		return api.ErrStreamRestore.With("err", `a stream cannot be restored into memory: set its storage to "file"`)
	}
	delete(cfg.Metadata, api.MetaDerived)
	return nil
}

// RestoreNameTaken returns the error for a restore whose stream exists.
func RestoreNameTaken(cfg *api.StreamConfig) *api.Error {
	taken := *api.ErrStreamNameExistRestoreFailed
	if cfg.Metadata[api.MetaIngest] == "true" {
		taken.Description += ": a hub recreates the stream while edges export to it; comment out its edges block and reload, then delete the stream and restore it"
	}
	return &taken
}

// CheckRestoredOrigins is [CheckOrigins] for a stream that has existed. Its origins may have changed
// since it was created, so only a cycle is refused.
func CheckRestoredOrigins(cfg *api.StreamConfig, find Lookup) *api.Error {
	if cfg.IsCopy() && cycles(cfg, find) {
		return Invalid("detected cycle")
	}
	return nil
}

// CheckRestoredMessage returns an error for a message that no stream can hold.
func CheckRestoredMessage(m *natsformat.Message) error {
	if len(m.Subject) > storage.MaxSubject || !subject.ValidPublished(m.Subject) {
		return fmt.Errorf("message %d has the invalid subject %.80q", m.Sequence, m.Subject)
	}
	return nil
}

// RestoredConsumers checks the consumers in a stream's backup. They exist already, so as after a
// restart the stream's limits neither change nor refuse them. The limits of the account and the server
// apply, because a tenant can forge a backup.
type RestoredConsumers struct {
	Stream *api.StreamConfig
	Limits consumer.Limits
	// Full reports whether the account allows no more than n consumers. It may be nil.
	Full func(n int) bool
	// Lowered counts the consumers whose settings were lowered to Limits.
	Lowered int

	count int
}

// Add checks the next consumer, and returns its configuration. That is nil if the consumer is not to
// be restored.
func (r *RestoredConsumers) Add(saved *natsformat.Consumer) (*api.ConsumerConfig, error) {
	stream := *r.Stream
	stream.MaxConsumers, stream.ConsumerLimits = -1, api.ConsumerLimits{}
	c := ConsumerChange{
		CreateConsumerRequest: &api.CreateConsumerRequest{}, Stream: &stream,
		Full: r.Full != nil && r.Full(r.count),
	}
	cfg := &c.Config
	err := json.Unmarshal(saved.Config, cfg)
	if err == nil && cfg.Direct {
		return nil, nil // the mirror or source that used it creates another
	}
	cfg.Name, cfg.Metadata = saved.Name, api.WithoutVersions(cfg.Metadata)
	if cfg.Replicas > stream.Replicas || stream.Retention != api.LimitsPolicy && cfg.Replicas != stream.Replicas {
		cfg.Replicas = 0 // the stream was scaled, and the consumer follows it
	}
	if err == nil {
		_, err = ConsumerName(cfg)
	}
	// Filters are not compared with each other: a forged backup could make that take hours.
	filters := cfg.FilterSubjects
	if i := slices.IndexFunc(filters, func(f string) bool { return !subject.Valid(f) }); len(filters) > 1 {
		cfg.FilterSubjects = filters[max(i, 0):][:1]
		defer func() { cfg.FilterSubjects = filters }()
	}
	if err == nil {
		_, err = c.Resolve()
	}
	if errors.Is(err, api.ErrMaximumConsumersLimit) {
		err = fmt.Errorf("%w; raise the account's max_consumers, or back up without consumers", err)
	}
	if err != nil {
		return nil, fmt.Errorf("consumer %.255q: %w", saved.Name, err)
	}
	if r.lower(cfg) {
		r.Lowered++
	}
	if !cfg.ForCopy() {
		r.count++
	}
	return cfg, nil
}

// lower brings a consumer within Limits, and reports whether that changed it.
func (r *RestoredConsumers) lower(cfg *api.ConsumerConfig) (changed bool) {
	if most := r.Limits.MaxAckPending; most > 0 && cfg.MaxAckPending > most {
		cfg.MaxAckPending, changed = most, true
	}
	if most := r.Limits.MaxRequestBatch; most > 0 && !cfg.Push() && (cfg.MaxRequestBatch == 0 || cfg.MaxRequestBatch > most) {
		cfg.MaxRequestBatch, changed = most, true
	}
	return changed
}
