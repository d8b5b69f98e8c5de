// Package replica is a node's copy of one stream: its store, its state machine, the saved state of
// its consumers, and its checkpoints. A replica only applies records. It proposes nothing, starts
// no goroutine or timer, and does not talk to clients.
//
// On the leader, a service attaches as the replica's [Observer] and shares its lock, so that a
// delivery takes only one lock. Exported methods take the lock themselves unless their name ends in
// Locked.
package replica

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/storage"
	"petiole/storage/metadb"
)

// Env is shared by all replicas of a node.
type Env struct {
	Log    *slog.Logger
	Dir    layout.Dir
	Meta   *metadb.DB
	Damage *repair.Counters
	// Refusals counts the publishes that streams refused. It may be nil.
	Refusals *Refusals
	// Catalog receives a copy of each stream and consumer configuration. CatalogChanged requests
	// that the catalog be saved.
	Catalog        *catalog.Catalog
	CatalogChanged func()
	// Trim asks that delivered messages leave the reserves of the storage limits. It may be nil, and must not block.
	Trim func()
	// SyncLog returns when all applied records are durable.
	SyncLog func() error
	// Rules returns the version of the replay rules by which a record was first applied.
	Rules func(storage.LSN) stream.Rules
	// LatestRules returns the version for new records. If it is nil, that is [stream.RulesCurrent].
	LatestRules func() stream.Rules
	// Skew and MaxPayload go into [consumer.Env].
	Skew       func() time.Duration
	MaxPayload int
	// LongAcks gives consumers a [consumer.Env.AckScope], which names Domain.
	LongAcks bool
	Domain   string

	SweepSlice int   // maximum number of messages that one record examines or removes
	Capacity   int64 // total file size that can be memory-mapped, in bytes; 0: no limit
	// Strict makes Apply stop when it finds damage in the stream's file, because continuing could
	// make this replica differ from the others.
	Strict bool
}

// Replica is one copy of a stream.
type Replica struct {
	// Immutable.
	ID      accounts.StreamID
	Group   storage.GroupID
	UID     [16]byte
	Lineage *command.Lineage // as when the replica was opened; not nil; see also LatestLineage
	Created time.Time
	Store   storage.Store
	Memory  bool // the stream's records bypass the log
	// Replicated is set if the LSNs are indexes of a replicated log. The stream then does not use
	// the local log.
	Replicated     bool
	Steady         time.Duration // how far the duplicate window's clock is ahead of the clock by which messages age; saved in catalog.ReplicaIdentity
	CountsAsMemory bool          // the stream counts against memory limits, even if it has a file because it is replicated
	env            *Env

	// Safe for concurrent use.
	Durable   Durable
	Repair    repair.Online
	cfg       atomic.Pointer[api.StreamConfig] // copy of the machine's configuration
	unsettled atomic.Bool                      // the log lost records, and no Skip record covers them yet
	lineage   atomic.Pointer[command.Lineage]  // set if it has changed since the replica was opened
	postponed atomic.Pointer[string]           // why compaction has to wait

	fileMu sync.Mutex // serializes checkpoints, closing and removal of the file; taken before mu

	mu           sync.Mutex // guards the fields below
	Machine      *stream.Machine
	Consumers    *Consumers
	Sessions     *mqttsession.Machine // nil unless the stream is a queue of MQTT sessions
	erasures     erasure.List
	lost         loss.Messages  // messages lost to damage
	missing      loss.Sequences // sequences that lost log records may have used
	table        checkpointer.Table
	usage        usage
	applied      storage.LSN
	dirtyFrom    storage.LSN // the first applied record that no finished or running checkpoint covers; 0: none
	frozen       frozenSet
	identity     *catalog.ReplicaIdentity          // nil for a local stream
	move         atomic.Pointer[command.MoveState] // that of identity, for readers without the lock
	accountDirty bool                              // the account name is not checkpointed yet
	torn         bool                              // a record failed halfway, so this state must never be saved
	destroyed    bool
	unreadable   []storage.KV // stored keys whose values pass their checksum but cannot be decoded
	spilled      *spillFile   // the file of records saved while the stream was offline, until a checkpoint contains them; nil: none
}

// FirstUID returns the UID that the stream got when it was created. It differs from the field UID
// in a memory stream that has restarted, as long as the catalog lists the stream.
func (r *Replica) FirstUID() [16]byte {
	if rec, ok := r.env.Catalog.Record(uint64(r.Group)); ok {
		return [16]byte(rec.UID)
	}
	return r.UID
}

// Open restores a replica from its store's last checkpoint. resized is called under the lock
// whenever the stream's size in bytes changes.
func Open(env *Env, rec *catalog.Record, store storage.Store, resized func(replicas int, delta int64)) (*Replica, error) {
	m, err := stream.New(rec.Config, [16]byte(rec.UID), store)
	if err != nil {
		return nil, err
	}
	r := &Replica{
		ID: rec.ID(), Group: storage.GroupID(rec.Group), UID: m.UID(), Lineage: m.Lineage(), Created: time.Unix(0, rec.Created).UTC(),
		Store: store, Memory: rec.InMemory(), Replicated: rec.Replicated, CountsAsMemory: rec.Config.Storage == api.MemoryStorage,
		env: env, usage: usage{report: resized}, Machine: m, applied: store.Applied(),
	}
	r.Consumers = newConsumers(env, r.Group, m, store)
	r.Consumers.replicated, r.erasures.Lasting = r.Replicated, r.Replicated
	if env.LongAcks {
		r.Consumers.ackScope = guard.AckScope(env.Domain, r.ID.Account)
	}
	m.SetRemovalBatch(env.SweepSlice)
	r.publishConfig()
	r.Durable.Set(store.State())
	if err := r.restore(); err != nil {
		return nil, err
	}
	if err := restoreIdentity(r, rec); err != nil {
		return nil, err
	}
	if r.identity != nil {
		r.Steady = r.identity.Steady
	}
	if m.Scanned() && r.applied > 0 {
		r.markDirty()
	}
	if r.Replicated {
		m.SetRules(r.savedRules())
	}
	r.UseLatestRules()
	return r, nil
}

// UseLatestRules makes a local stream apply the rules for new records. The caller holds the lock.
func (r *Replica) UseLatestRules() {
	switch {
	case r.Replicated: // its log says when the rules change
	case r.env.LatestRules == nil:
		r.Machine.SetRules(stream.RulesCurrent)
	default:
		r.Machine.SetRules(r.env.LatestRules())
	}
}

// restore reads the entries of the store's key-value state that do not belong to the stream's state
// machine.
func (r *Replica) restore() error {
	for _, part := range []struct {
		prefix string
		decode func([]byte) error
	}{
		{prefixConsumer, r.Consumers.restore},
		{keySweep, r.Consumers.sweep.restore},
		{erasure.Key, func(value []byte) error { return r.erasures.Restore(value, r.applied) }},
		{erasure.KeyProgress, r.erasures.RestoreProgress},
	} {
		err := r.Store.KVs(part.prefix, func(key string, value []byte) error {
			if err := part.decode(value); err != nil { // not fatal: the stream can serve without this key
				r.unreadable = append(r.unreadable, storage.KV{Key: key, Value: value})
				if name, ok := strings.CutPrefix(key, prefixConsumer); ok {
					r.env.Log.Error("a consumer's state cannot be read and is quarantined", "stream", r.ID.String(), "consumer", name, "err", err)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := r.restoreSessions(); err != nil {
		return err
	}
	if err := r.restoreAccount(); err != nil {
		return err
	}
	if err := r.Store.KVs(loss.KeyTotal, func(_ string, value []byte) error { return r.lost.RestoreTotal(value) }); err != nil {
		return err
	}
	return r.Store.KVs(loss.Prefix, func(_ string, value []byte) error { return r.lost.Restore(value) })
}

// restoreAccount checks that store and catalog name the same account.
func (r *Replica) restoreAccount() error {
	name := accounts.Global
	if err := r.Store.KVs(catalog.KeyAccount, func(key string, value []byte) error {
		if key == catalog.KeyAccount {
			name = string(value)
		}
		return nil
	}); err != nil {
		return err
	}
	if name != r.ID.Account {
		if name != accounts.Global {
			return fmt.Errorf("%w: the files of stream %q belong to account %q, but the catalog lists account %q", storage.ErrCorrupt, r.ID.Name, name, r.ID.Account)
		}
		r.accountDirty = true // the store does not name the account yet, so the next checkpoint must write it
		if r.dirtyFrom == 0 && r.applied > 0 {
			r.dirtyFrom = r.applied + 1 // the stream was moved to another account while the server was stopped, so force a checkpoint
		}
	}
	return nil
}

// Lock takes the lock that guards Machine, Consumers and the observer. Its holder must not wait
// for the log.
func (r *Replica) Lock() { r.mu.Lock() }

// Unlock releases the lock.
func (r *Replica) Unlock() { r.mu.Unlock() }

// Hidden reports whether the replica is still being built, as an import of a hub's stream or from a
// backup. It then has a temporary name, and clients do not see it.
func (r *Replica) Hidden() bool {
	return r.ID.Name != r.Config().Name && r.Config().Import != nil || catalog.Restoring(r.ID)
}

// String names the stream in logs.
func (r *Replica) String() string { return r.ID.String() }

// Config returns the current configuration, which must not be changed. It takes no lock.
func (r *Replica) Config() *api.StreamConfig { return r.cfg.Load() }

func (r *Replica) publishConfig() {
	cfg := *r.Machine.Config()
	r.cfg.Store(&cfg)
	r.usage.scale(cfg.Replicas)
}

// Growth returns how much the stream grows if it stores n more bytes. At max_bytes, new messages
// replace old ones. Beyond it, the stream keeps unsent messages, and replaces none.
func (r *Replica) Growth(n int) int {
	most := r.cfg.Load().MaxBytes
	if most <= 0 {
		return n
	}
	room := most - int64(r.Store.State().Bytes)
	if room < 0 {
		return n
	}
	return int(min(int64(n), room))
}

// Retire subtracts a deleted or offline replica from the node's totals of storage usage and
// memtable size.
func (r *Replica) Retire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Drop()
	r.usage.set(0)
}

// usage reports changes of a stream's size.
type usage struct {
	bytes    uint64
	replicas int
	report   func(replicas int, delta int64)
}

// scale is called when the stream's replica count changes. An account can have separate limits for
// each replica count, so scale moves the stream's usage to the new count.
func (u *usage) scale(replicas int) {
	if bytes := u.bytes; replicas != u.replicas {
		u.set(0)
		u.replicas = replicas
		u.set(bytes)
	}
}

func (u *usage) set(bytes uint64) {
	u.report(u.replicas, int64(bytes)-int64(u.bytes))
	u.bytes = bytes
}

// LatestLineage returns r.Lineage with the recoveries since the replica was opened. It needs no lock.
func (r *Replica) LatestLineage() *command.Lineage { return cmp.Or(r.lineage.Load(), r.Lineage) }

// AnticipateLineage shows a lineage that the leader has proposed as the first record of its term.
func (r *Replica) AnticipateLineage(l *command.Lineage) { r.lineage.Store(l) }
