package stream

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"maps"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/protocol/wire"
	"petiole/internal/subject"
	"petiole/storage"
)

// PrefixOrigin starts the keys under which the store's key-value state holds a
// [command.CopyPosition] for each mirror or source. The rest of the key is the result of
// [api.StreamSource.Key], or [AnyOrigin].
const PrefixOrigin = "origin:"

// ErrNoOrigin reports that a Copy command is for a mirror or source that is no longer in the
// stream's configuration.
var ErrNoOrigin = errors.New("the stream no longer copies this origin")

// origins holds how far the stream has copied each of its mirror or source streams. A position is
// kept when its source is removed from the configuration, so a source that is added again continues
// where it was.
type origins struct {
	positions  map[string]command.CopyPosition
	dirty      map[string]struct{}
	configured map[string]bool // the configured mirror or sources, by api.StreamSource.Key
}

func (o *origins) configure(cfg *api.StreamConfig) {
	o.configured = nil
	for _, src := range cfg.Origins() {
		if o.configured == nil {
			o.configured = map[string]bool{}
		}
		o.configured[src.Key()] = true
	}
}

func (o *origins) set(key string, p command.CopyPosition) {
	if o.positions == nil {
		o.positions, o.dirty = map[string]command.CopyPosition{}, map[string]struct{}{}
	}
	o.positions[key], o.dirty[key] = p, struct{}{}
}

// restore loads the saved position of one mirror or source from the store's key-value state.
func (o *origins) restore(key string, value []byte) error {
	var p command.CopyPosition
	if err := p.Decode(value); err != nil {
		return err
	}
	key = strings.Clone(key[len(PrefixOrigin):])
	o.set(key, p)
	delete(o.dirty, key)
	return nil
}

func (o *origins) changes(kvs []storage.KV) []storage.KV {
	for key := range o.dirty {
		p := o.positions[key]
		kvs = append(kvs, storage.KV{Key: PrefixOrigin + key, Value: p.AppendTo(nil)})
	}
	return kvs
}

func (o *origins) touch() {
	for key := range o.positions {
		o.dirty[key] = struct{}{}
	}
}

// CopyPosition returns how far the stream has copied the mirror or source with the given
// [api.StreamSource.Key]. It returns the zero value if no Copy record has been applied for it.
func (m *Machine) CopyPosition(key string) command.CopyPosition { return m.origins.positions[key] }

// CopyPositions yields how far the stream has copied each mirror or source, by
// [api.StreamSource.Key], in no particular order.
func (m *Machine) CopyPositions() iter.Seq2[string, command.CopyPosition] {
	return maps.All(m.origins.positions)
}

// RestoreCopyPosition restores the position of a mirror or source from a backup, as
// [Machine.RestorePosition] does for an export.
func (m *Machine) RestoreCopyPosition(key string, p command.CopyPosition) bool {
	if m.CopyPosition(key).Step >= p.Step {
		return false
	}
	m.origins.set(strings.Clone(key), p)
	return true
}

// copyFrom applies a Copy command. It stores the messages and advances the position in the origin
// stream, in one step.
func (m *Machine) copyFrom(c *command.Copy, r *Result) error {
	pos := m.CopyPosition(c.Key)
	if r.Err = m.checkCopy(c, &pos); r.Err != nil {
		return nil
	}
	if m.cfg.Mirror != nil && c.From != pos { // the log has lost records before this one, and their sequences become a gap
		r.Skipped = storage.Span{First: m.store.State().Last + 1, Last: c.From.Through}
		if r.Skipped.First <= r.Skipped.Last {
			if err := m.store.Skip(r.Skipped.Last); err != nil {
				return err
			}
		}
	}
	next := c.To
	next.Step, next.Skipped = c.From.Step+1, c.From.Skipped
	for i := range c.Msgs {
		if err := m.copyMsg(c, &c.Msgs[i], r); err != nil {
			return err
		}
		if r.Err != nil { // the stream is full: keep the messages before this one
			next.Through, next.Newest = c.Msgs[i].Seq-1, c.NewestOf(i, &c.From)
			break
		}
	}
	next.Skipped += r.LeftOut
	m.origins.set(c.Key, next)
	r.Copied = &next
	if len(c.Epochs) > 0 {
		m.epochs.set(c.Key, c.Epochs)
	}
	if m.cfg.Mirror == nil {
		return nil
	}
	if err := m.skipThrough(next.Through); err != nil || m.cfg.Import == nil {
		return err
	}
	return m.followRemovals(c, r)
}

// checkCopy returns why a Copy record cannot be applied, or nil if it can. pos is the current
// position in the origin stream.
func (m *Machine) checkCopy(c *command.Copy, pos *command.CopyPosition) error {
	switch {
	case !m.origins.configured[c.Key]:
		return ErrNoOrigin
	case m.cfg.Sealed:
		return api.ErrStreamSealed
	case m.cfg.GaveUp():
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

// copyMsg stores one message of an origin, subject to the stream's settings. It counts a rejected
// message in r.LeftOut, and sets r.Err if the stream is full.
func (m *Machine) copyMsg(c *command.Copy, in *command.CopyMsg, r *Result) error {
	mirror := m.cfg.Mirror != nil
	if mirror && in.Seq <= m.store.State().Last { // skip the message: a purge or a repair has already moved the mirror past its sequence
		return nil
	}
	p := prepared{
		msg: storage.Message{Time: c.Time, Subject: m.mapped(in.Subject, in.Time, 1), Header: in.Header, Data: in.Data},
		cmd: command.Publish{Time: c.Time, Steady: c.Steady},
	}
	if mirror {
		p.msg.Time = in.Time
	}
	p.msg.Time = max(p.msg.Time, m.lastTime)
	if !m.takes(&p.msg) {
		r.LeftOut++
		return nil
	}
	m.copiedHeaders(&p)
	p.pattern = mirror && m.mirrorsPatternRollup(&p, in)
	if p.h.msgID != "" {
		if _, known := m.original(&p); known && !mirror {
			return nil
		}
	}
	if m.cfg.AllowMsgCounter {
		if counted, err := m.addSourced(&p.msg); !counted {
			r.LeftOut++
			return err
		}
	}
	if len(m.holds.list) > 0 {
		if err := m.yieldCopies(&p, nil); err != nil {
			return err
		}
	}
	switch exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil); {
	case err != nil:
		return err
	case exceeded == maxMsgsPer:
		r.LeftOut++
		return nil
	case exceeded != "":
		r.Err = fmt.Errorf("%w: %s", ErrFull, exceeded)
		return nil
	}
	if mirror {
		if err := m.skipThrough(in.Seq - 1); err != nil {
			return err
		}
	}
	if err := m.put(&p, r); err != nil || m.cfg.Import == nil { // the message's age counts from p.cmd.Time, when it arrived in this stream
		return err
	}
	return m.raiseFloor(p.msg.Subject, min(in.Floor, in.Seq))
}

// takes reports whether a copied message has a valid subject and is within the size limits. The
// header Nats-Stream-Source does not count towards the size. Otherwise a stream could reject a
// message that the origin stream has accepted under the same limit.
func (m *Machine) takes(msg *storage.Message) bool {
	if len(msg.Subject) > storage.MaxSubject || !subject.ValidPublished(msg.Subject) {
		return false
	}
	most := int(m.cfg.MaxMsgSize)
	return most < 0 || len(msg.Header)+len(msg.Data) <= most ||
		len(wire.WithoutHeader(nil, msg.Header, HeaderStreamSource))+len(msg.Data) <= most
}

// copiedHeaders parses the headers of a copied message, and keeps those that the stream's settings
// allow.
func (m *Machine) copiedHeaders(p *prepared) {
	if !bytes.Contains(p.msg.Header, natsPrefix) {
		return
	}
	h := parseHeaders(p.msg.Header)
	if m.cfg.Duplicates > 0 {
		p.h.msgID = h.msgID
	}
	if rollup := strings.ToLower(h.rollup); m.rollsUp() && (rollup == "sub" || rollup == "all") {
		p.h.rollup = rollup
	}
	if m.rollsUp() && h.cancels(p.msg.Subject) { // the origin has removed the schedule too
		p.h.scheduler, p.h.scheduleNext = h.scheduler, h.scheduleNext
	}
	if m.cfg.AllowMsgTTL && h.ttl != "" {
		p.ttl, _ = parseTTL(h.ttl) // an invalid value yields 0, which means no TTL
	}
}

// FitsCopy reports whether the stream would store or skip a copied message now, rather than return
// ErrFull.
func (m *Machine) FitsCopy(in *command.CopyMsg) bool {
	p := prepared{msg: storage.Message{Subject: m.mapped(in.Subject, in.Time, 1), Header: in.Header, Data: in.Data}}
	m.copiedHeaders(&p)
	exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil)
	return err != nil || exceeded == "" || exceeded == maxMsgsPer // leave any error for Apply to handle
}
