package replica

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// prefixConsumer is the key prefix under which consumers are saved in a store's key-value state.
const prefixConsumer = "c/"

// Consumer is the state of one consumer that results from the commands applied so far.
type Consumer struct {
	Machine *consumer.Machine
	logged  bool // the consumer's state is written to the log and to checkpoints
	sink    sink
}

// Consumers holds a stream's consumers and removes the messages that they no longer need. All
// methods require the replica's lock.
type Consumers struct {
	env        *Env
	group      storage.GroupID
	m          *stream.Machine
	store      storage.Store
	replicated bool
	ackScope   string // see [consumer.Env.AckScope]

	byName   map[string]*Consumer
	forCopy  map[string]bool     // the consumers that feed mirrors and sources, by name; the value is the setting Direct
	deleted  map[string]struct{} // names of consumers with saved state that were deleted since the last checkpoint
	acked    []uint64            // sequences acknowledged by the command being applied
	sweep    sweep
	observer Observer        // nil unless this node serves the stream's clients
	lasts    *consumer.Lasts // precomputed list of last messages for the consumer being created; see WithLasts
	matches  *matchSet       // nil unless a filtered import reads the stream

	// unseenFrom is the first sequence stored since the last consumer command, or 0. No consumer's
	// saved state refers to messages from that sequence on, so the consumers need not be notified
	// when such a message is removed.
	unseenFrom uint64
}

func newConsumers(env *Env, g storage.GroupID, m *stream.Machine, store storage.Store) *Consumers {
	cs := &Consumers{env: env, group: g, m: m, store: store, byName: map[string]*Consumer{}, deleted: map[string]struct{}{}}
	m.SetNeeded(cs.needed)
	return cs
}

// Get returns the consumer of that name, or nil.
func (cs *Consumers) Get(name string) *Consumer { return cs.byName[name] }

// Len returns the number of consumers.
func (cs *Consumers) Len() int { return len(cs.byName) }

// All yields the consumers in no particular order.
func (cs *Consumers) All() iter.Seq2[string, *Consumer] { return maps.All(cs.byName) }

// Names returns the sorted names.
func (cs *Consumers) Names() []string { return slices.Sorted(maps.Keys(cs.byName)) }

// Listed returns the sorted names of the consumers that clients see. That excludes consumers with
// the setting Direct.
func (cs *Consumers) Listed() []string {
	return slices.DeleteFunc(cs.Names(), func(name string) bool { return cs.forCopy[name] })
}

// NumListed returns the length of Listed.
func (cs *Consumers) NumListed() int {
	n := len(cs.byName)
	for _, direct := range cs.forCopy {
		if direct {
			n--
		}
	}
	return n
}

// NumLimited returns the number of consumers that count against limits.
func (cs *Consumers) NumLimited() int { return len(cs.byName) - len(cs.forCopy) }

// Clear drops the consumers of a deleted stream.
func (cs *Consumers) Clear() {
	clear(cs.byName)
	clear(cs.forCopy)
}

func (cs *Consumers) remove(name string) {
	delete(cs.byName, name)
	delete(cs.forCopy, name)
}

func (cs *Consumers) newConsumer() *Consumer { return &Consumer{sink: sink{discard{}, &cs.acked}} }

func (cs *Consumers) envOf(c *Consumer) consumer.Env {
	return consumer.Env{
		Sink: &c.sink, Messages: cs.messages(), Stream: cs.m.Config(), MaxPayload: cs.env.MaxPayload, Skew: cs.env.Skew, Replicated: cs.replicated,
		AckScope:      cs.ackScope,
		LegacyFilters: func() bool { return !cs.m.DropsUnneeded() },
		Expired:       func() func(*storage.Message) bool { return cs.observer.Expired() }, // only machines that serve clients call this, so the observer is never nil
	}
}

func (cs *Consumers) add(c *Consumer) {
	cs.byName[c.Machine.Name()] = c
	if cfg := c.Machine.Config(); cfg.ForCopy() { // an update cannot change whether the consumer feeds a mirror or a source
		if cs.forCopy == nil {
			cs.forCopy = map[string]bool{}
		}
		cs.forCopy[c.Machine.Name()] = cfg.Direct
	}
	cs.observe()
	if cs.observer != nil {
		cs.observer.ConsumerAdded(c)
	}
}

// load restores c's state from a snapshot, and marks c as a consumer whose state is written to the
// log.
func (cs *Consumers) load(c *Consumer, snapshot []byte) error {
	m, err := consumer.Restore(snapshot, cs.envOf(c))
	if err == nil {
		c.Machine, c.logged = m, true
	}
	return err
}

// restore adds a consumer from a checkpoint.
func (cs *Consumers) restore(snapshot []byte) error {
	c := cs.newConsumer()
	if err := cs.load(c, snapshot); err != nil {
		return err
	}
	cs.add(c)
	return nil
}

// apply runs a consumer command.
func (cs *Consumers) apply(cmd []byte) (refused *api.Error, err error) {
	cs.unseenFrom = 0
	switch command.KindOf(cmd) {
	case command.KindConsumerCreate:
		return nil, cs.applyCreate(cmd)
	case command.KindConsumerState:
		return nil, cs.applyState(cmd)
	case command.KindConsumerDelete:
		return cs.applyDelete(cmd)
	}
	return nil, cs.applyEvent(cmd)
}

func (cs *Consumers) applyCreate(cmd []byte) error {
	var c command.ConsumerCreate
	if err := c.Decode(cmd); err != nil {
		return err
	}
	var cfg api.ConsumerConfig
	if err := json.Unmarshal(c.Config, &cfg); err != nil {
		return fmt.Errorf("%w: configuration of consumer %q: %v", command.ErrMalformed, c.Name, err)
	}
	refiltered := cs.put(c.Name, &cfg, time.Unix(0, c.Created).UTC())
	cs.updateCatalog(c.Name)
	if refiltered {
		return cs.loseInterest()
	}
	return nil
}

// put creates or updates a consumer. It reports whether an update changed the filters.
func (cs *Consumers) put(name string, cfg *api.ConsumerConfig, created time.Time) (refiltered bool) {
	c := cs.byName[name]
	if c == nil {
		c = cs.newConsumer()
		m := consumer.NewFrom(cs.lasts, name, cfg, created, cs.envOf(c))
		c.Machine, c.logged = m, m.Durable()
		if c.logged || !cs.replicated || cs.observer != nil { // a follower does not add a consumer whose state is not in the log, because it would never learn of the deletion
			cs.add(c)
		}
		return false
	}
	refiltered = !slices.Equal(c.Machine.Config().Filters(), cfg.Filters())
	if cs.drives(c) {
		c.Machine.Update(time.Time{}, cfg) // the zero time is enough: only a machine that serves clients uses it
	}
	if cs.observer != nil {
		cs.observer.ConsumerUpdated(name, cfg)
	}
	return refiltered
}

// recreate creates a consumer again from its configuration, after its saved state was lost.
func (cs *Consumers) recreate(name string, cfg *api.ConsumerConfig, created time.Time) {
	c := cs.newConsumer()
	m := consumer.New(name, cfg, created, cs.envOf(c))
	m.Keep()
	c.Machine, c.logged = m, true
	cs.add(c)
}

// WithLasts calls apply, which must apply one command that is not written to the log. If that
// command creates a last-per-subject consumer and lasts is not nil, the consumer takes each
// subject's last message from lasts instead of searching the stream.
func (cs *Consumers) WithLasts(lasts *consumer.Lasts, apply func()) {
	cs.lasts = lasts
	defer func() { cs.lasts = nil }()
	apply()
}

// Draft returns the initial snapshot of a new consumer, for use in a ConsumerState command.
func (cs *Consumers) Draft(lasts *consumer.Lasts, name string, cfg *api.ConsumerConfig, created time.Time) []byte {
	return consumer.NewFrom(lasts, name, cfg, created, cs.envOf(cs.newConsumer())).Snapshot()
}

// FromBackup is like Draft for a consumer in a stream's backup.
func (cs *Consumers) FromBackup(cfg *api.ConsumerConfig, saved *natsformat.Consumer, mirror bool, now time.Time) []byte {
	return consumer.FromBackup(cfg, saved, mirror, now, cs.envOf(cs.newConsumer())).Snapshot()
}

// applyState applies a ConsumerState command. It creates a consumer from a snapshot, or starts
// writing an existing consumer's state to the log. If the consumer already serves clients, the
// machine that serves them stays in use.
func (cs *Consumers) applyState(cmd []byte) error {
	var state command.ConsumerState
	if err := state.Decode(cmd); err != nil {
		return err
	}
	c, known := cs.byName[state.Name]
	if !known { // the consumer is new, or it existed only in the memory of another node or of an earlier leadership term
		c = cs.newConsumer()
	}
	if c.logged {
		return nil
	}
	if err := cs.load(c, state.State); err != nil {
		return err
	}
	c.Machine.MarkDirty()
	if !known {
		cs.add(c)
	}
	cs.updateCatalog(state.Name)
	return nil
}

func (cs *Consumers) applyDelete(cmd []byte) (refused *api.Error, err error) {
	var del command.ConsumerDelete
	if err := del.Decode(cmd); err != nil {
		return nil, err
	}
	c := cs.byName[del.Name]
	if c == nil || del.Created != 0 && c.Machine.Created().UnixNano() != del.Created {
		return api.ErrConsumerNotFound, nil
	}
	if cs.observer != nil {
		cs.observer.ConsumerDeleted(del.Name)
	}
	cs.remove(del.Name)
	if c.Machine.Durable() {
		cs.deleted[del.Name] = struct{}{}
		cs.updateCatalog(del.Name)
	}
	cs.observe()
	return nil, cs.beginSweep()
}

// applyEvent applies a delivery, an acknowledgement or a reset. Only resets are also passed to the
// machine that serves clients: that machine emitted the other records itself.
func (cs *Consumers) applyEvent(cmd []byte) error {
	name, err := command.ConsumerName(cmd)
	if err != nil {
		return err
	}
	c := cs.byName[string(name)]
	if c == nil {
		return nil // the consumer was deleted after this record was proposed
	}
	reset := command.KindOf(cmd) == command.KindConsumerReset
	if !reset && !c.Machine.Durable() {
		return nil // c writes no records, so this one belongs to a deleted consumer of the same name
	}
	if !reset || cs.drives(c) {
		err = c.Machine.Apply(cmd)
	}
	if err == nil && reset && cs.observer != nil {
		err = cs.observer.ConsumerReset(string(name), cmd)
	}
	if err != nil {
		return err
	}
	for _, seq := range cs.acked {
		if err := cs.dropUnwanted(seq, seq); err != nil {
			return err
		}
	}
	cs.acked = cs.acked[:0]
	cs.advanced(c)
	if reset { // the reset may have skipped messages, so remove those that no consumer needs any more
		return cs.loseInterest()
	}
	return nil
}

// List adds the consumers whose state is written to the log to the catalog, if they are missing
// there.
func (cs *Consumers) List() {
	known := cs.env.Catalog.ConsumersOf(uint64(cs.group))
	for name := range cs.byName {
		if known[name] == nil {
			cs.updateCatalog(name)
		}
	}
}

// updateCatalog copies a consumer's configuration, or its deletion, to the catalog. The catalog
// lists only consumers whose state is written to the log.
func (cs *Consumers) updateCatalog(name string) {
	var r *catalog.Consumer
	if c := cs.byName[name]; c != nil {
		if !c.Machine.Durable() {
			return
		}
		r = &catalog.Consumer{Config: *c.Machine.Config(), Created: c.Machine.Created().UnixNano()}
	}
	cs.env.Catalog.PutConsumer(uint64(cs.group), name, r)
	cs.env.CatalogChanged()
}

// changes appends to kvs the state of each consumer that changed since the last checkpoint. undo
// marks these consumers as changed again.
func (cs *Consumers) changes(kvs []storage.KV) (_ []storage.KV, undo func()) {
	var taken []*consumer.Machine
	for _, name := range cs.Names() {
		if c := cs.byName[name]; c.logged && c.Machine.Dirty() {
			kvs = append(kvs, storage.KV{Key: prefixConsumer + name, Value: c.Machine.Snapshot()})
			taken = append(taken, c.Machine)
		}
	}
	for name := range cs.deleted {
		if c, again := cs.byName[name]; !again || !c.Machine.Durable() {
			kvs = append(kvs, storage.KV{Key: prefixConsumer + name})
		}
	}
	return kvs, func() {
		for _, m := range taken {
			m.MarkDirty()
		}
	}
}

// saved clears the change flags after a checkpoint has taken the changes.
func (cs *Consumers) saved() {
	clear(cs.deleted)
	cs.sweep.dirty = false
}

// touch marks the state of all consumers as changed, so that the next checkpoint writes it.
func (cs *Consumers) touch() {
	cs.sweep.dirty = true
	for _, c := range cs.byName {
		c.Machine.MarkDirty()
	}
}
