// Package stream is the state machine of one stream. It applies log records to the messages, the
// duplicate window and the positions up to which edges' exports are stored. It is deterministic:
// the same records applied to the same store give the same state and the same results. It reads no
// clock and uses no connection.
package stream

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// The keys under which the machine saves its state in the store, beside the messages.
const (
	KeyConfig   = "config"    // JSON of api.StreamConfig
	KeyUID      = "uid"       // the stream's identity, 16 bytes
	KeyLastID   = "lastid"    // message id of the last message
	KeyWindow   = "window"    // latest time of the duplicate window: varint steady clock, varint wall clock, optional uvarint lostThrough
	KeyAges     = "ages"      // the index of when messages were stored; see type ages
	KeyEnded    = "ended"     // uvarints: the fast batches that ended because one of their messages was refused
	PrefixDedup = "d/"        // followed by a message ID; value: uvarint sequence, varint time by the steady clock, optional uvarints sum and again
	PrefixPos   = "i/"        // followed by edge "/" uid in hex; value: command.Position
	PrefixPast  = "p/"        // followed by edge "/" uid in hex; value: list of command.IncarnationEnd
	maxHeader   = 64*1024 - 1 // size limit of a header block, in bytes
)

// Result is the outcome of one record.
type Result struct {
	Kind      command.Kind
	Seq       uint64     // Publish: sequence of the stored message, or of a duplicate's original
	Duplicate bool       // Publish: the message ID is in the duplicate window; Produced: the message is a repeat, and Seq is 0
	Differs   bool       // Publish: the duplicate has another payload than its original
	ReusedID  bool       // Publish, Batch: a stored message has taken the ID of an old one with another payload
	Refused   *api.Error // the command was refused; nothing changed
	Total     string     // Publish: the new total of a counter
	Before    uint64     // Batch: number of the batch's messages that precede its last one, Seq
	Removed   uint64     // DeleteMsg, Purge, Expire, Sweep: messages removed
	Begun     []uint64   // IDs of the long removals that this record started, which Sweep records continue
	Ended     []Ended    // Sweep: removals that finished
	Through   int        // Sweep: number of subjects completed, or of messages checked for a TTL
	// Skipped is a range of sequences that became a gap. Either a Skip command skipped them, or a
	// Copy command showed that a mirror has lost their records. The range is empty if First is 0 or
	// Last is below First.
	Skipped storage.Span

	// Released is the range of sequences whose messages exports no longer need. The caller must
	// remove the ones that no consumer needs. It is empty if Last is below First.
	Released storage.Span

	// Stored lists the messages that the record stored. It is filled only if the stream republishes
	// messages.
	Stored []StoredMsg

	// Position and Err are the outcome of an Ingest command. Position is how far the export is
	// stored now, or nil if none of it is. Err is nil, command.ErrStaleIncarnation,
	// command.ErrOutOfOrder, command.ErrDiverged or ErrFull.
	Position *command.Position
	Err      error
	// Copied is the position in the origin stream after a Copy command, or nil if the whole record
	// was refused with Err.
	Copied *command.CopyPosition
	// Unfinished is set if a Copy command named more messages to remove than one record may remove,
	// so that another record must repeat the request.
	Unfinished bool
	LeftOut    uint64 // Ingest, Copy: number of messages that the stream's settings rejected

	// Fatal is set if the store failed. The machine's state is then undefined, and must be
	// recovered from disk.
	Fatal error
}

// StoredMsg is a message that a record stored. A limit may have removed it since.
type StoredMsg struct {
	storage.Message
	Prev uint64 // sequence of the previous message on the same subject
}

// Observer is notified synchronously when messages are stored or removed. It must not call back
// into the machine.
type Observer interface {
	// Appended reports that a message was stored.
	Appended(seq uint64, subject string)
	// Removed reports that one message was removed.
	Removed(seq uint64, subject string)
	// Purged reports that an unspecified set of messages was removed.
	Purged()
	// RangeRemoving reports that at least one message in span, and none outside it, is about to be
	// removed. If name is not empty, they all have that subject. After the removal, RangeRemoved is
	// called instead of Purged.
	RangeRemoving(name string, span storage.Span)
	RangeRemoved(name string, span storage.Span)
}

// Machine is the state of one stream. It is not safe for concurrent use, but its store may be read
// concurrently.
type Machine struct {
	view
	uid [16]byte

	holds     Holds
	schedules Schedules
	copies    Copies

	lastID    string // message id of the last message stored
	subject   string // subject of the last publish, reused by Decode; not part of the state
	positions map[string]*command.Position
	past      map[string][]command.IncarnationEnd // where each export's earlier incarnations ended, under the same keys as positions; the slices are immutable

	senders   senders
	lineage   *command.Lineage // nil unless the stream was restored or imported; saved with the configuration
	ids       dedup
	producers producers
	ttls      ttls
	index     ttlIndex
	removals  removals
	removed   Removed
	unmarked  Unmarked
	unused    unused
	ended     ended
	marks     sourceTails
	repeats   repeats
	reducer   reducer
	obs       Observer // may be nil

	// The following fields track what has changed since the last checkpoint.
	dirtyConfig, dirtyLastID bool
	dirtyPos, dirtyPast      map[string]struct{}

	unreadable []string
	scanned    bool // New had to read messages to find their TTLs or schedules; see Scanned
}

// New restores a machine from the key-value state in store. It skips entries that it cannot decode;
// see [Machine.Unreadable]. It uses cfg and uid only if the store has not saved a configuration and
// a UID, which is the case before the first checkpoint.
func New(cfg api.StreamConfig, uid [16]byte, store storage.Store) (*Machine, error) {
	m := &Machine{
		cfg: cfg, store: store, rules: RulesCurrent, ages: ages{entries: make([]TimeIndexEntry, 1)},
		positions: map[string]*command.Position{}, dirtyPos: map[string]struct{}{},
		past: map[string][]command.IncarnationEnd{}, dirtyPast: map[string]struct{}{},
		uid: uid, dirtyConfig: true, removals: removals{batchSize: DefaultRemovalBatch},
	}
	m.holds = Holds{view: &m.view, ttls: &m.ttls}
	m.copies = Copies{view: &m.view, ingested: m.positions}
	m.schedules = Schedules{view: &m.view, copies: &m.copies}
	m.ids.init()
	var saved []ddEntry
	var savedProducers []*producer
	var taken, kept []byte
	err := store.KVs("", func(key string, value []byte) error {
		switch {
		case m.index.restore(key, value), m.schedules.timetable.restore(key, value), m.reducer.restore(key, value):
		case key == KeyConfig:
			var c api.StreamConfig
			if err := json.Unmarshal(value, &c); err != nil {
				m.unreadable = append(m.unreadable, key)
				break
			}
			m.cfg, m.dirtyConfig = c, false
		case key == KeyUID && len(value) == 16:
			m.uid = [16]byte(value)
		case key == KeyLineage:
			r := varint.NewReader(value)
			m.lineage = command.ReadLineage(&r)
			if r.Failed() {
				m.lineage, m.unreadable = nil, append(m.unreadable, key)
			}
		case key == KeyLastID:
			m.lastID = string(value)
		case key == KeyWindow:
			if !m.ids.decodeWindow(value) {
				m.unreadable = append(m.unreadable, key)
			}
		case key == KeyAges:
			if err := m.ages.decode(value); err != nil {
				m.unreadable = append(m.unreadable, key)
			}
		case key == KeyRemovals:
			if err := m.removals.decode(value); err != nil {
				m.unreadable = append(m.unreadable, key)
			}
		case key == KeyHolds:
			if !m.holds.decode(value) {
				m.unreadable = append(m.unreadable, key)
			}
		case key == KeyTaken:
			taken = slices.Clone(value)
		case key == KeyUnused:
			if !m.unused.decode(value) {
				m.unreadable = append(m.unreadable, key)
			}
		case key == KeyDeliveries:
			kept = slices.Clone(value)
		case key == KeyEnded:
			if !m.ended.decode(value) {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixDedup):
			if e, ok := decodeID(strings.Clone(key[len(PrefixDedup):]), value); ok {
				saved = append(saved, e)
			} else {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixPos):
			p := new(command.Position)
			if err := p.Decode(value); err != nil {
				m.unreadable = append(m.unreadable, key)
				break
			}
			m.setPosition(strings.Clone(key[len(PrefixPos):]), p)
		case strings.HasPrefix(key, PrefixOrigin):
			if m.copies.restore(key, value) != nil {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixMisses):
			if !m.copies.misses.restore(key, value) {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixSeen):
			m.copies.seen.restore(key, value)
		case strings.HasPrefix(key, PrefixEpochs):
			if !m.copies.epochs.restore(key, value) {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixProducer):
			if p := decodeProducer(key, value); p != nil {
				savedProducers = append(savedProducers, p)
			} else {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixMarks):
			if !m.marks.restore(key, value) {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixNewest), strings.HasPrefix(key, PrefixRepeats):
			if !m.repeats.restore(key, value) {
				m.unreadable = append(m.unreadable, key)
			}
		case strings.HasPrefix(key, PrefixPast):
			past, err := command.DecodeIncarnationEnds(value)
			if err != nil {
				m.unreadable = append(m.unreadable, key)
				break
			}
			m.past[strings.Clone(key[len(PrefixPast):])] = past
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the keyed state of stream %q: %w", cfg.Name, err)
	}
	if !m.holds.decodeTaken(taken) {
		m.unreadable = append(m.unreadable, KeyTaken)
	}
	if len(kept) > 0 && !m.holds.decodeDeliveries(kept) {
		m.unreadable = append(m.unreadable, KeyDeliveries)
	}
	m.ids.load(saved)
	m.producers.load(savedProducers)
	m.copies.configure()
	st := store.State()
	m.lastTime = st.LastTime
	m.ages.adopt(st.Last)
	if st.Last == 0 && m.cfg.FirstSeq > 1 {
		if err := store.Skip(m.cfg.FirstSeq - 1); err != nil {
			return nil, fmt.Errorf("setting the first sequence of stream %q: %w", cfg.Name, err)
		}
	}
	if err := m.loadTTLs(); err != nil {
		return nil, fmt.Errorf("reading the times to live of stream %q: %w", cfg.Name, err)
	}
	scanned, err := m.schedules.derive()
	if err != nil {
		return nil, fmt.Errorf("reading the schedules of stream %q: %w", cfg.Name, err)
	}
	m.scanned = m.scanned || scanned
	if err := m.setTransform(); err != nil {
		return nil, fmt.Errorf("stream %q: %w", cfg.Name, err)
	}
	return m, nil
}

// Observe sets the observer. With nil, the machine need not look up the subjects of removed
// messages.
func (m *Machine) Observe(o Observer) { m.obs = o }

// SetNeeded sets the callback that reports whether any consumer needs a message. Interest retention
// uses it. Its result must depend only on the log.
func (m *Machine) SetNeeded(needed func(seq uint64, subject string) bool) { m.holds.needed = needed }

// Config returns the current configuration. Its slices and maps are shared and must not be
// modified.
func (m *Machine) Config() *api.StreamConfig { return &m.cfg }

// UID returns the stream's identity.
func (m *Machine) UID() [16]byte { return m.uid }

// Apply applies a record. It may retain the record, because stored messages alias it.
func (m *Machine) Apply(record []byte) (r Result) {
	r.Kind = command.KindOf(record)
	var err error
	switch r.Kind {
	case command.KindPublish:
		c := command.Publish{Subject: m.subject}
		if err = c.Decode(record); err == nil {
			m.subject = c.Subject
			err = m.publish(&c, false, &r)
			m.refuseReusedID(&r)
		}
	case command.KindProduced:
		c := command.Produced{Subject: m.subject}
		if err = c.Decode(record); err == nil {
			m.subject = c.Subject
			err = m.produced(&c, &r)
		}
	case command.KindFast:
		var c command.Fast
		if err = c.Decode(record); err == nil {
			err = m.fast(&c, &r)
		}
	case command.KindBatch:
		var c command.Batch
		if err = c.Decode(record); err == nil {
			for i := range c.Msgs {
				m.detach(&c.Msgs[i].Header, &c.Msgs[i].Data)
			}
			err = m.batch(&c, &r)
		}
	case command.KindDeleteMsg:
		var deletion command.Deletion
		deletion, err = command.DecodeDeletion(record)
		if c, ok := deletion.(*command.DeleteMsg); ok { // the others concern only the replica's files
			err = m.deleteMsg(c, &r)
		}
	case command.KindPurge:
		var c command.Purge
		if err = c.Decode(record); err == nil {
			err = m.purge(&c, &r)
		}
	case command.KindSetConfig:
		var c command.SetConfig
		if err = c.Decode(record); err == nil {
			err = m.setConfig(&c, &r)
		}
	case command.KindExpire:
		var c command.Expire
		if err = c.Decode(record); err == nil {
			err = m.expire(&c, &r)
		}
	case command.KindLost:
		var c command.Lost
		if err = c.Decode(record); err == nil {
			if err = m.remove(c.Seq); err == nil {
				r.Removed, r.Seq = 1, c.Seq
			} else if errors.Is(err, storage.ErrNotFound) {
				err = nil // the damaged message was removed after this record was proposed
			}
		}
	case command.KindSkip:
		var c command.Skip
		if err = c.Decode(record); err == nil {
			last := m.store.State().Last
			r.Skipped = storage.Span{First: last + 1, Last: max(c.To, last) + c.More}
			err = m.store.Skip(r.Skipped.Last)
		}
	case command.KindAcked:
		var c command.Acked
		if err = c.Decode(record); err == nil {
			err = m.Acked(c.Seq)
		}
	case command.KindSweep: // only continue removals here; the caller removes messages that no consumer needs, because it knows the consumers
		var c command.Sweep
		if err = c.Decode(record); err == nil {
			err = m.sweep(&c, &r)
		}
	case command.KindHold:
		var c command.Hold
		if err = c.Decode(record); err == nil {
			err = m.hold(&c, &r)
		}
	case command.KindRules:
		var c command.Rules
		if err = c.Decode(record); err == nil {
			err = m.raise(&c)
		}
	case command.KindIngest, command.KindAnnotated, command.KindArrived, command.KindNested:
		c := command.NewIngest()
		if err = c.Decode(record); err == nil {
			for i := range c.Msgs {
				m.detach(&c.Msgs[i].Header, &c.Msgs[i].Data)
			}
			err = m.ingest(c, &r)
		}
		c.Release()
	case command.KindCopy:
		var c command.Copy
		if err = c.Decode(record); err == nil {
			for i := range c.Msgs {
				m.detach(&c.Msgs[i].Header, &c.Msgs[i].Data)
			}
			err = m.copyFrom(&c, &r)
		}
	case command.KindFire:
		var c command.Fire
		if err = c.Decode(record); err == nil {
			err = m.fire(&c, &r)
		}
	case command.KindLoad:
		var c command.Load
		if err = c.Decode(record); err == nil {
			err = m.load(&c, &r)
		}
	case command.KindReduced:
		var c command.Reduced
		if err = c.Decode(record); err == nil {
			err = m.reduced(&c, &r)
		}
	case command.KindEpoch:
		var c command.Epoch
		if err = c.Decode(record); err == nil {
			m.copies.epochs.begin(c)
		}
	default:
		err = command.Unknown(r.Kind, "a stream's")
	}
	if err != nil {
		r.Fatal = fmt.Errorf("stream %q: %w", m.cfg.Name, err)
	}
	m.holds.pruneConsumed()
	return r
}

// detach copies a message out of a multi-message record if the stream is in memory. Otherwise one
// remaining message would keep the whole record allocated.
func (m *Machine) detach(header, data *[]byte) {
	if m.cfg.Storage == api.MemoryStorage {
		*header, *data = append([]byte(nil), *header...), append([]byte(nil), *data...)
	}
}

func (m *Machine) setConfig(c *command.SetConfig, r *Result) error {
	var cfg api.StreamConfig
	if err := json.Unmarshal(c.JSON, &cfg); err != nil {
		return fmt.Errorf("%w: configuration: %v", command.ErrMalformed, err)
	}
	old := m.cfg
	m.cfg, m.dirtyConfig = cfg, true
	m.copies.configure()
	if err := m.setTransform(); err != nil {
		return err
	}
	// TTLs are being enabled, so scan the stored messages for TTL headers. Until now the stream has
	// refused such headers from publishers, but has accepted them from edges, mirrors and sources.
	if cfg.AllowMsgTTL && !old.AllowMsgTTL && m.copies.exist() {
		if st := m.store.State(); st.Msgs > m.removalBatch() {
			m.ttls = ttls{}
			m.index.reset()
			m.begin(r, Removal{kind: findTTLs, below: st.First, keep: st.Last})
		} else if err := m.scanTTLs(); err != nil {
			return err
		}
	}
	if cfg.AllowMsgSchedules && !old.AllowMsgSchedules {
		m.copies.disarmSchedules()
	}
	if cfg.MaxMsgsPer > 0 && (old.MaxMsgsPer <= 0 || cfg.MaxMsgsPer < old.MaxMsgsPer) {
		if err := m.enforceSubjects(r); err != nil {
			return err
		}
	}
	if old.Retention != cfg.Retention {
		if err := m.free(r); err != nil {
			return err
		}
	}
	return m.enforceTotals(0, r)
}

// setTransform builds the subject transform, which was validated with the configuration.
func (m *Machine) setTransform() (err error) {
	m.transform = nil
	if t := m.cfg.SubjectTransform; t != nil {
		m.transform, err = NewTransform(t.Source, t.Destination)
	}
	return err
}

// Window returns the latest time of the duplicate window on the steady clock and the wall clock, or
// zeros if it has none yet.
func (m *Machine) Window() (steady, wall int64) { return m.ids.at, m.ids.wall }

// Changes returns the keys and values of the machine's state that have changed since the last
// [Machine.Saved].
func (m *Machine) Changes() []storage.KV {
	var kvs []storage.KV
	if m.dirtyConfig {
		// A configuration has only strings and numbers, so marshaling cannot fail.
		b, _ := json.Marshal(&m.cfg)
		kvs = append(kvs, storage.KV{Key: KeyConfig, Value: b}, storage.KV{Key: KeyUID, Value: slices.Clone(m.uid[:])})
	}
	if m.dirtyConfig && m.lineage != nil {
		kvs = append(kvs, storage.KV{Key: KeyLineage, Value: m.lineage.AppendTo(nil)})
	}
	if m.dirtyLastID {
		kvs = append(kvs, storage.KV{Key: KeyLastID, Value: []byte(m.lastID)})
	}
	for key := range m.dirtyPos {
		kv := storage.KV{Key: PrefixPos + key}
		if p := m.positions[key]; p != nil {
			kv.Value = p.AppendTo(nil)
		}
		kvs = append(kvs, kv)
	}
	if m.removals.dirty { // save the list even if it is empty, because the counter for removal IDs is saved with it
		kvs = append(kvs, storage.KV{Key: KeyRemovals, Value: m.removals.appendTo(nil)})
	}
	kvs = m.holds.changes(kvs)
	if through := m.ages.reach(m.store.State().Last); m.ages.dirty || through != m.ages.through {
		kvs = append(kvs, storage.KV{Key: KeyAges, Value: m.ages.appendTo(nil, through)})
	}
	if m.unused.dirty {
		kvs = append(kvs, storage.KV{Key: KeyUnused, Value: binary.AppendUvarint(nil, m.unused.n)})
	}
	if m.ended.dirty {
		kvs = append(kvs, storage.KV{Key: KeyEnded, Value: m.ended.appendTo(nil)})
	}
	for key := range m.dirtyPast {
		kv := storage.KV{Key: PrefixPast + key}
		if past := m.past[key]; past != nil {
			kv.Value = command.AppendIncarnationEnds(nil, past)
		}
		kvs = append(kvs, kv)
	}
	kvs = m.marks.changes(kvs)
	kvs = m.repeats.changes(kvs)
	kvs = m.reducer.changes(kvs)
	kvs = m.schedules.changes(kvs)
	return m.ids.changes(m.index.changes(m.copies.changes(m.producers.changes(kvs)), m.ttlHead()))
}

// Touch marks the machine's whole state as changed, so that the next Changes returns all of it.
func (m *Machine) Touch() {
	m.dirtyConfig, m.dirtyLastID, m.ages.dirty, m.ended.dirty = true, true, true, len(m.ended.batches) > 0
	m.removals.dirty, m.unused.dirty = m.removals.last > 0, m.unused.n > 0
	m.holds.touch()
	for key := range m.positions {
		m.dirtyPos[key] = struct{}{}
	}
	for key := range m.past {
		m.dirtyPast[key] = struct{}{}
	}
	m.marks.touch()
	m.repeats.touch()
	m.reducer.touch()
	m.copies.touch()
	m.producers.touch()
	m.index.touch()
	m.schedules.timetable.touch()
	m.ids.fresh = m.ids.head
	m.ids.ticked = m.ids.at != 0 || m.ids.lostThrough != 0
}

// TouchConfig makes the next Changes return the configuration and the UID.
func (m *Machine) TouchConfig() { m.dirtyConfig = true }

// Unreadable returns the keys that New skipped because they did not decode, although their
// checksums were valid.
func (m *Machine) Unreadable() []string { return m.unreadable }

// Saved clears the change flags. Call it once a checkpoint has taken the result of Changes.
func (m *Machine) Saved() {
	m.dirtyConfig, m.dirtyLastID, m.ages.dirty, m.ended.dirty = false, false, false, false
	m.removals.dirty, m.unused.dirty = false, false
	m.holds.saved()
	m.ages.through = m.ages.reach(m.store.State().Last)
	clear(m.dirtyPos)
	clear(m.dirtyPast)
	clear(m.marks.dirty)
	m.repeats.saved()
	m.reducer.saved()
	m.copies.saved()
	clear(m.producers.dirty)
	m.index.saved(m.ttlHead())
	m.ids.saved()
	m.schedules.saved()
}
