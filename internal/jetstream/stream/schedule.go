package stream

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/cron"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// A schedule is a stored message whose headers say when to store a message on another subject
// (ADR-51). It rolls up its own subject, so it is always that subject's first message. This file has
// what Apply does with schedules. timetable.go has what the leader needs to propose their firings.

// The headers of a schedule, besides HeaderSchedule.
const (
	headerScheduleTarget = "Nats-Schedule-Target"
	headerScheduleSource = "Nats-Schedule-Source"
	headerScheduleTTL    = "Nats-Schedule-TTL"
	headerScheduleRollup = "Nats-Schedule-Rollup"
	headerScheduleZone   = "Nats-Schedule-Time-Zone"
)

// nextPurge is the value of HeaderScheduleNext in a message that ends a schedule.
const nextPurge = "purge"

// Schedules checks a stream's schedules, and keeps the timetable of their firings.
type Schedules struct {
	*view
	copies    *Copies // read only; a copied schedule does not fire
	timetable timetable
}

// Schedules returns the stream's schedules.
func (m *Machine) Schedules() *Schedules { return &m.schedules }

// schedule holds the headers of a schedule.
type schedule struct {
	pattern                           cron.Pattern
	target, source, ttl, rollup, zone string
	creator                           string
	zoned                             bool
}

func headerText(block []byte, key string) string {
	value, _ := wire.HeaderValue(block, key)
	return string(value)
}

// parseSchedule reads a schedule's headers, and reports whether its pattern is valid.
func parseSchedule(block []byte) (s schedule, ok bool) {
	zone, zoned := wire.HeaderValue(block, headerScheduleZone)
	s = schedule{
		target: headerText(block, headerScheduleTarget), source: headerText(block, headerScheduleSource),
		ttl: headerText(block, headerScheduleTTL), rollup: headerText(block, headerScheduleRollup),
		zone: string(zone), zoned: zoned, creator: headerText(block, command.HeaderScheduleCreator),
	}
	s.pattern, ok = cron.Parse(headerText(block, HeaderSchedule))
	return s, ok && (!zoned || s.pattern.Kind == cron.Calendar)
}

// next returns when the schedule is due after the wall clock time t. Its result depends on the
// node's time zone data, so no record's effect may depend on it.
func (s *schedule) next(t int64) (time.Time, bool) {
	zone, ok := s.location()
	if !ok {
		return time.Time{}, false
	}
	return s.pattern.Next(time.Unix(0, t), zone)
}

func (s *schedule) location() (*time.Location, bool) {
	if !s.zoned {
		return time.UTC, true
	}
	return cron.Zone(s.zone)
}

// CheckZone returns an error if a message for a stream with schedules names an unknown time zone. The
// leader calls it before it proposes the message. Apply cannot, because nodes may know different zones.
func CheckZone(cfg *api.StreamConfig, header []byte) *api.Error {
	if !cfg.AllowMsgSchedules {
		return nil
	}
	if name, zoned := wire.HeaderValue(header, headerScheduleZone); zoned {
		if _, ok := cron.Zone(string(name)); !ok {
			return api.ErrMessageSchedulesTimeZoneInvalid
		}
	}
	return nil
}

// checkSchedule returns why a published schedule is not valid, or nil. It makes a valid one a rollup.
func (ss *Schedules) checkSchedule(p *prepared) *api.Error {
	s, ok := parseSchedule(p.msg.Header)
	if ok {
		_, ok = s.pattern.Next(time.Unix(0, p.cmd.Time), time.UTC)
	}
	_, validTTL := parseTTL(s.ttl)
	switch {
	case !ok:
		return api.ErrMessageSchedulesPatternInvalid
	case s.ttl != "" && !validTTL:
		return api.ErrMessageSchedulesTTLInvalid
	case s.rollup != "" && s.rollup != "sub":
		return api.ErrMessageSchedulesRollupInvalid
	case s.ttl != "" && !ss.cfg.AllowMsgTTL:
		return api.ErrMessageTTLDisabled
	case !subject.ValidLiteral(s.target), s.target == p.msg.Subject, len(s.target) > storage.MaxSubject:
		return api.ErrMessageSchedulesTargetInvalid
	case s.source != "" && (!subject.ValidLiteral(s.source) || s.source == s.target || s.source == p.msg.Subject):
		return api.ErrMessageSchedulesSourceInvalid
	case !listensOn(&ss.cfg, s.target):
		return api.ErrMessageSchedulesTargetInvalid
	case s.source != "" && !listensOn(&ss.cfg, s.source):
		return api.ErrMessageSchedulesSourceInvalid
	case p.h.rollup == "":
		p.h.rollup, p.msg.Header = "sub", wire.WithHeader(nil, p.msg.Header, HeaderRollup, "sub")
	case !strings.EqualFold(p.h.rollup, "sub"):
		return api.ErrMessageSchedulesRollupInvalid
	}
	return nil
}

func listensOn(cfg *api.StreamConfig, name string) bool {
	return slices.ContainsFunc(cfg.Subjects, func(pattern string) bool { return subject.Matches(pattern, name) })
}

// DisarmSchedule marks a backup's message as a copy, so that it never fires, if it is a schedule that
// would write where no publisher of the stream can. It reports whether it did.
func DisarmSchedule(cfg *api.StreamConfig, msg *storage.Message) (bool, error) {
	if !cfg.AllowMsgSchedules || headerText(msg.Header, HeaderSchedule) == "" || markedCopied(msg) {
		return false, nil
	}
	rollup := headerText(msg.Header, headerScheduleRollup)
	if listensOn(cfg, headerText(msg.Header, headerScheduleTarget)) && (rollup == "" || rollup == "sub") {
		return false, nil
	}
	markCopied(msg, cfg.Name)
	if !markedCopied(msg) {
		return false, fmt.Errorf("message %d is a schedule with malformed headers", msg.Seq)
	}
	return true, nil
}

// checkScheduling checks the headers that create or cancel a schedule, in a stream that allows them.
func (ss *Schedules) checkScheduling(p *prepared, b *staged, r *Result) error {
	h := &p.h
	if h.schedule {
		r.Refused = ss.checkSchedule(p)
		if r.Refused != nil {
			return nil
		}
	}
	if h.scheduler == "" && h.scheduleNext == "" {
		return nil
	}
	if !h.cancels(p.msg.Subject) {
		r.Refused = api.ErrMessageSchedulesSchedulerInvalid
		return nil
	}
	last, found, err := ss.latest(h.scheduler, b)
	if _, damaged := storage.Damaged(err); damaged {
		return nil
	}
	if found && headerText(last.Header, HeaderSchedule) == "" { // cancelling must not purge other messages
		r.Refused = api.ErrMessageSchedulesSchedulerInvalid
	}
	return err
}

// trackPublished updates the timetable for a message that a client has published.
func (ss *Schedules) trackPublished(p *prepared) {
	if p.h.schedule {
		ss.add(&p.msg, p.cmd.Time, true)
	} else if p.h.scheduler == "" {
		ss.timetable.remove(ss.entryOn(p.msg.Subject, p.msg.Seq)) // an ordinary message ends its subject's schedule
	}
}

// entryOn returns the entry of the schedule on a subject, if there is one below a sequence.
func (ss *Schedules) entryOn(name string, below uint64) *appointment {
	if len(ss.timetable.bySeq) == 0 {
		return nil
	}
	if s, ok := ss.store.Subject(name); ok && s.First < below {
		return ss.timetable.bySeq[s.First]
	}
	return nil
}

// mayFire reports whether the schedule of a timetable entry exists and is not a copy.
func (ss *Schedules) mayFire(seq uint64) bool {
	return seq > ss.copies.SchedulesThrough() && ss.store.Has(seq)
}

// markCopied marks a schedule that an edge exports to a stream with schedules, so that it does not
// fire even after a restore.
func markCopied(msg *storage.Message, edge string) {
	if headerText(msg.Header, HeaderSchedule) != "" && !markedCopied(msg) {
		msg.Header = wire.WithHeader(nil, wire.WithoutHeader(nil, msg.Header, HeaderStreamSource), HeaderStreamSource, edge) // an empty header would hide the mark
	}
}

func markedCopied(msg *storage.Message) bool { return headerText(msg.Header, HeaderStreamSource) != "" }

// fire applies a Fire command.
func (m *Machine) fire(c *command.Fire, r *Result) error {
	m.ages.tick(c.Time, c.Aged, m.store.State().Last+1, m.lastTime)
	a := m.schedules.pending(c)
	if a == nil {
		return nil
	}
	p := prepared{cmd: command.Publish{Time: c.Time}}
	s, err := m.schedules.compose(&p, a.seq, c.Next)
	if _, damaged := storage.Damaged(err); damaged {
		r.Refused = api.ErrStreamStoreFailed.With("err", "the schedule is damaged")
		return nil
	} else if err != nil {
		return err
	}
	// No retry can help a message that is too large, so the schedule moves on without it.
	r.Refused = m.checkSize(&p.msg)
	if r.Refused == nil {
		if err := m.makeRoom(&p, nil, r); err != nil || r.Refused != nil {
			return err
		}
		if err := m.put(&p, r); err != nil {
			return err
		}
	}
	m.schedules.advance(a, p.msg.Seq, s.pattern.Kind, c.Next)
	return nil
}

// pending returns the appointment that a Fire command is for, or nil if the command has no effect.
func (ss *Schedules) pending(c *command.Fire) *appointment {
	a := ss.timetable.bySeq[c.Schedule]
	if a == nil || a.fired > c.Previous || ss.cfg.Sealed || !ss.mayFire(a.seq) {
		return nil
	}
	return a
}

// advance moves an appointment to the time next, or ends it if there is none. stored is the sequence
// of the message that the firing has stored, or 0.
func (ss *Schedules) advance(a *appointment, stored uint64, kind cron.Kind, next string) {
	a.fired = cmp.Or(stored, a.fired)
	if at, err := time.Parse(time.RFC3339, next); err == nil {
		ss.timetable.set(a, ss.dueTimes(kind, api.UnixNano(at)))
	} else {
		ss.timetable.remove(a)
	}
}

// compose builds the message that the schedule at sequence seq stores. next is [command.Fire.Next].
func (ss *Schedules) compose(p *prepared, seq uint64, next string) (schedule, error) {
	own, err := ss.store.Load(seq)
	if err != nil {
		return schedule{}, err
	}
	s, _ := parseSchedule(own.Header)
	content := own
	if s.source != "" {
		last, found, err := ss.latest(s.source, nil)
		if _, damaged := storage.Damaged(err); err != nil && !damaged {
			return s, err
		}
		if found {
			content = last
		}
	}
	if next == "" {
		next = nextPurge
	}
	added := []string{HeaderScheduler, own.Subject, HeaderScheduleNext, next}
	if s.ttl != "" {
		added = append(added, HeaderTTL, s.ttl)
	}
	if s.rollup != "" {
		added = append(added, HeaderRollup, s.rollup)
	}
	p.msg = storage.Message{
		Time: ss.stamp(p.cmd.Time), Subject: ss.mapped(s.target, p.cmd.Time, 1),
		Header: wire.WithHeader(nil, wire.WithoutHeaders(nil, content.Header, notInherited), added...),
		Data:   bytes.Clone(content.Data),
	}
	p.h = headers{rollup: s.rollup, scheduler: own.Subject, scheduleNext: next}
	if ss.cfg.AllowMsgTTL {
		p.ttl, _ = parseTTL(s.ttl)
		ss.outliveMarker(p)
	}
	return s, nil
}

// notInherited reports whether a firing drops a header of the message whose content it takes.
func notInherited(key []byte) bool {
	switch string(key) {
	case HeaderMsgID, HeaderTTL, HeaderRollup:
		return true
	}
	return bytes.HasPrefix(key, []byte(HeaderSchedule)) || bytes.HasPrefix(key, []byte("Nats-Expected-"))
}
