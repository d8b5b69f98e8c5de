package stream

import (
	"bytes"
	"errors"
	"iter"
	"maps"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// PrefixOrigin starts the keys under which the store's key-value state holds a
// [command.CopyPosition] for each mirror or source. The rest of the key is the result of
// [api.StreamSource.Key], or [AnyOrigin].
const PrefixOrigin = "origin:"

// ErrNoOrigin reports that a Copy command is for a mirror or source that is no longer in the
// stream's configuration.
var ErrNoOrigin = errors.New("the stream no longer copies this origin")

// ErrRejected reports that a Copy record has ended before a message that the stream's settings
// reject; see [command.Copy.Consumes].
var ErrRejected = errors.New("the stream's settings reject a message")

// Copies holds how far the stream has copied each of its mirror or source streams, and decides what
// it takes of their messages. A position is kept when its source is removed from the configuration,
// so a source that is added again continues where it was.
type Copies struct {
	*view
	ingested map[string]*command.Position // the machine's positions of edges' exports; read only

	epochs     epochs
	seen       seenSets
	misses     misses
	positions  map[string]command.CopyPosition
	dirty      map[string]struct{}
	configured map[string]bool // the configured mirror or sources, by api.StreamSource.Key
}

// Copies returns what the stream has copied from other streams.
func (m *Machine) Copies() *Copies { return &m.copies }

func (cs *Copies) configure() {
	cs.configured = nil
	for _, src := range cs.cfg.Origins() {
		if cs.configured == nil {
			cs.configured = map[string]bool{}
		}
		cs.configured[src.Key()] = true
	}
}

func (cs *Copies) set(key string, p command.CopyPosition) {
	if cs.positions == nil {
		cs.positions, cs.dirty = map[string]command.CopyPosition{}, map[string]struct{}{}
	}
	cs.positions[key], cs.dirty[key] = p, struct{}{}
}

// restore loads the saved position of one mirror or source from the store's key-value state.
func (cs *Copies) restore(key string, value []byte) error {
	var p command.CopyPosition
	if err := p.Decode(value); err != nil {
		return err
	}
	key = strings.Clone(key[len(PrefixOrigin):])
	cs.set(key, p)
	delete(cs.dirty, key)
	return nil
}

func (cs *Copies) changes(kvs []storage.KV) []storage.KV {
	kvs = cs.misses.changes(cs.seen.changes(cs.epochs.changes(kvs)))
	for key := range cs.dirty {
		p := cs.positions[key]
		kvs = append(kvs, storage.KV{Key: PrefixOrigin + key, Value: p.AppendTo(nil)})
	}
	return kvs
}

func (cs *Copies) touch() {
	for key := range cs.positions {
		cs.dirty[key] = struct{}{}
	}
	cs.epochs.touch()
	cs.seen.touch()
	cs.misses.dirty = true
}

func (cs *Copies) saved() {
	clear(cs.dirty)
	clear(cs.epochs.dirty)
	clear(cs.seen.dirty)
	cs.misses.dirty = false
}

// Position returns how far the stream has copied the mirror or source with the given
// [api.StreamSource.Key]. It returns the zero value if no Copy record has been applied for it.
func (cs *Copies) Position(key string) command.CopyPosition { return cs.positions[key] }

// Positions yields how far the stream has copied each mirror or source, by
// [api.StreamSource.Key], in no particular order.
func (cs *Copies) Positions() iter.Seq2[string, command.CopyPosition] {
	return maps.All(cs.positions)
}

// Steps returns each origin's [command.CopyPosition.Step], by its key.
func (cs *Copies) Steps() map[string]uint64 {
	steps := map[string]uint64{}
	for key, p := range cs.positions {
		if key != AnyOrigin {
			steps[key] = p.Step
		}
	}
	return steps
}

// RestorePosition restores the position of a mirror or source from a backup, as
// [Machine.RestorePosition] does for an export.
func (cs *Copies) RestorePosition(key string, p command.CopyPosition) bool {
	if cs.Position(key).Step >= p.Step {
		return false
	}
	cs.set(strings.Clone(key), p)
	return true
}

// check returns why a Copy record cannot be applied, or nil if it can. pos is the current
// position in the origin stream.
func (cs *Copies) check(c *command.Copy, pos *command.CopyPosition) error {
	switch {
	case !cs.configured[c.Key]:
		return ErrNoOrigin
	case cs.cfg.Sealed:
		return api.ErrStreamSealed
	case cs.cfg.GaveUp():
		return api.ErrImportIncomplete
	case c.From != *pos && c.From.Step <= pos.Step:
		// Refuse a record that does not start at the current position, unless its Step shows that
		// it starts at a later one. The leader starts each record from an applied position, so a
		// later Step means that damage has destroyed the records in between. Refusing such a record
		// would lose all later ones too.
		return command.ErrOutOfOrder
	case c.From.Stop != 0, c.To.Through > MaxFirstSeq:
		return command.ErrOutOfOrder
	}
	seq := c.From.Through
	for i := range c.Msgs {
		if c.Msgs[i].Seq <= seq || c.Msgs[i].Seq > c.To.Through {
			return command.ErrOutOfOrder
		}
		seq = c.Msgs[i].Seq
	}
	return nil
}

// prepare builds in p the message that the stream stores for one of an origin. It reports false if the
// stream's settings reject the message.
func (cs *Copies) prepare(p *prepared, c *command.Copy, in *command.CopyMsg) bool {
	mirror := cs.cfg.Mirror != nil
	*p = prepared{
		msg: storage.Message{Time: cs.stamp(c.Time), Subject: cs.mapped(in.Subject, in.Time, 1), Header: in.Header, Data: in.Data},
		cmd: command.Publish{Time: c.Time, Steady: c.Steady},
	}
	if mirror {
		p.msg.Time = max(in.Time, cs.lastTime)
	}
	if !cs.takes(&p.msg) {
		return false
	}
	cs.readHeaders(p)
	p.pattern = mirror && cs.mirrorsPatternRollup(p, in)
	return true
}

// takes reports whether a copied message has a valid subject and is within the size limits. The
// headers of sources and a hub's origin headers do not count towards the size. Otherwise a
// stream could reject a message that the origin stream has accepted under the same limit.
func (cs *Copies) takes(msg *storage.Message) bool {
	if len(msg.Subject) > storage.MaxSubject || !subject.ValidPublished(msg.Subject) {
		return false
	}
	if most := cs.cfg.MaxBytes; cs.rules >= RulesFourth && most > 0 && msg.Size() > uint64(most) { // it would wait for ever, or push out all others
		return false
	}
	most := int(cs.cfg.MaxMsgSize)
	if most < 0 || len(msg.Header)+len(msg.Data) <= most {
		return true
	}
	header := wire.WithoutHeader(nil, msg.Header, HeaderStreamSource)
	if cs.rules >= RulesFourth {
		header = wire.WithoutHeaders(nil, header, func(key []byte) bool { return command.IsOriginHeader(key) || string(key) == HeaderCopiedBy })
	}
	return len(header)+len(msg.Data) <= most
}

// readHeaders parses the headers of a copied message, and keeps those that the stream's settings
// allow.
func (cs *Copies) readHeaders(p *prepared) {
	if !bytes.Contains(p.msg.Header, natsPrefix) {
		return
	}
	h := parseHeaders(p.msg.Header)
	if cs.cfg.Duplicates > 0 {
		p.h.msgID = h.msgID
	}
	if rollup := strings.ToLower(h.rollup); cs.rollsUp() && (rollup == "sub" || rollup == "all") {
		p.h.rollup = rollup
	}
	if cs.rollsUp() && h.cancels(p.msg.Subject) { // the origin has removed the schedule too
		p.h.scheduler, p.h.scheduleNext = h.scheduler, h.scheduleNext
	}
	if cs.cfg.AllowMsgTTL && h.ttl != "" {
		p.ttl, _ = parseTTL(h.ttl) // an invalid value yields 0, which means no TTL
	}
}

// AnyOrigin is the key of the position that says up to which of its own sequences a stream's
// schedules are copies. No source has that key. As a position it is saved with checkpoints and in
// the meta database, so it survives the damage that makes the machine derive its timetable.
const AnyOrigin = "*"

// disarmSchedules runs when the stream gets allow_msg_schedules. Until then it has refused the
// schedules of clients, so all that it has are copies.
func (cs *Copies) disarmSchedules() {
	if st := cs.store.State(); st.Msgs > 0 {
		cs.set(AnyOrigin, command.CopyPosition{Through: st.Last, Step: cs.Position(AnyOrigin).Step + 1})
	}
}

// SchedulesThrough returns the sequence up to which all of the stream's schedules are copies, also
// those that it has yet to store. A backup must keep it.
func (cs *Copies) SchedulesThrough() uint64 {
	if !cs.cfg.AllowMsgSchedules && cs.exist() {
		return MaxFirstSeq
	}
	return cs.Position(AnyOrigin).Through
}

// exist reports whether the stream has taken messages from an edge, a mirror or a source.
func (cs *Copies) exist() bool { return len(cs.ingested) > 0 || len(cs.positions) > 0 }
