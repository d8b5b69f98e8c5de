package stream

import (
	"bytes"
	"container/heap"
	"encoding/binary"
	"math"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/cron"
	"petiole/storage"
)

const (
	// KeySchedules is the store key of the number of schedules in the timetable, a uvarint. If it is
	// missing or wrong, the machine derives the timetable from the messages.
	KeySchedules = "schedules"
	// PrefixSchedule, followed by a schedule's sequence in 8 bytes, is the store key of its
	// appointment. The value has the field fired as a uvarint, and the two due times as varints.
	PrefixSchedule = "sched/"
)

// The clocks by which a schedule can be due. It fires when either has reached its time.
const (
	byWall = iota
	byAge
)

// never is the due time on a clock that a schedule does not follow.
const never = math.MaxInt64

const (
	// overdueDelay is how long a schedule waits whose time had passed when it was published. That
	// matches nats-server, whose clients can still read or replace such a schedule.
	overdueDelay = 250 * time.Millisecond
	// maxSetBack is how far the wall clock may be set back while calendar schedules wait for it, so
	// that they do not fire twice for one time. Beyond that, their due times come from a wrong clock.
	maxSetBack = 24 * time.Hour
	// unreadableDelay is how long a schedule waits if it is withheld, or its message or time zone is unreadable.
	unreadableDelay = time.Minute
)

// appointment is a schedule's entry in the timetable. Replicas agree on fired. They need not agree on
// due, because only the leader reads it.
type appointment struct {
	seq   uint64
	fired uint64   // sequence of the message that the schedule last stored; 0: none
	due   [2]int64 // by clock
	place [2]int   // index in each clock's queue
}

// queue is a heap of all appointments, ordered by their due times on one clock.
type queue struct {
	clock int
	list  []*appointment
}

func (q *queue) Len() int { return len(q.list) }

func (q *queue) Less(i, j int) bool {
	a, b := q.list[i], q.list[j]
	return a.due[q.clock] < b.due[q.clock] || a.due[q.clock] == b.due[q.clock] && a.seq < b.seq
}

func (q *queue) Swap(i, j int) {
	q.list[i], q.list[j] = q.list[j], q.list[i]
	q.list[i].place[q.clock], q.list[j].place[q.clock] = i, j
}

func (q *queue) Push(x any) {
	a := x.(*appointment)
	a.place[q.clock], q.list = len(q.list), append(q.list, a)
}

func (q *queue) Pop() any {
	last := len(q.list) - 1
	a := q.list[last]
	q.list[last], q.list = nil, q.list[:last]
	return a
}

// first returns the earliest due time.
func (q *queue) first() int64 {
	if len(q.list) == 0 {
		return never
	}
	return q.list[0].due[q.clock]
}

// timetable lists the schedules that will fire. It may still have entries for removed messages
// and for copies, which have no effect; see [Schedules.mayFire].
type timetable struct {
	bySeq  map[uint64]*appointment
	queues [2]queue
	look   int             // index at which prune continues
	dirty  map[uint64]bool // entries changed since the last checkpoint; false for one that no checkpoint has written
	saved  []byte          // value of KeySchedules in the store
}

func (t *timetable) add(a *appointment) {
	if t.bySeq == nil {
		t.bySeq, t.dirty, t.queues[byAge].clock = map[uint64]*appointment{}, map[uint64]bool{}, byAge
	}
	t.bySeq[a.seq] = a
	if _, marked := t.dirty[a.seq]; !marked {
		t.dirty[a.seq] = false
	}
	heap.Push(&t.queues[byWall], a)
	heap.Push(&t.queues[byAge], a)
}

// changed marks an entry for the next checkpoint.
func (t *timetable) changed(seq uint64) {
	if _, marked := t.dirty[seq]; !marked {
		t.dirty[seq] = true
	}
}

func (t *timetable) set(a *appointment, due [2]int64) {
	a.due = due
	heap.Fix(&t.queues[byWall], a.place[byWall])
	heap.Fix(&t.queues[byAge], a.place[byAge])
	t.changed(a.seq)
}

// remove removes an entry. a may be nil.
func (t *timetable) remove(a *appointment) {
	if a == nil {
		return
	}
	heap.Remove(&t.queues[byWall], a.place[byWall])
	heap.Remove(&t.queues[byAge], a.place[byAge])
	delete(t.bySeq, a.seq)
	t.changed(a.seq)
	if !t.dirty[a.seq] { // a stream in memory never has a checkpoint that would clear the mark
		delete(t.dirty, a.seq)
	}
}

// prune checks a few entries, and drops those that have no effect. Called for each new entry, it
// keeps the timetable's size proportional to the number of schedules.
func (t *timetable) prune(mayFire func(uint64) bool) {
	for n := 0; n < 4 && len(t.bySeq) > 0; n++ {
		t.look = (t.look + 1) % len(t.bySeq)
		if a := t.queues[byWall].list[t.look]; !mayFire(a.seq) {
			t.remove(a)
		}
	}
}

// restore loads an entry of the keyed state, and reports whether it belongs to the timetable.
func (t *timetable) restore(key string, value []byte) bool {
	if key == KeySchedules {
		t.saved = bytes.Clone(value)
		return true
	}
	seq, ok := strings.CutPrefix(key, PrefixSchedule)
	if ok && len(seq) == 8 {
		r := varint.NewReader(value)
		a := &appointment{seq: binary.BigEndian.Uint64([]byte(seq)), fired: r.Uint(), due: [2]int64{r.Int(), r.Int()}}
		if !r.Failed() {
			t.add(a)
			delete(t.dirty, a.seq)
		}
	}
	return ok
}

func (t *timetable) head() []byte { return binary.AppendUvarint(nil, uint64(len(t.bySeq))) }

func (t *timetable) changes(kvs []storage.KV) []storage.KV {
	for seq := range t.dirty {
		kv := storage.KV{Key: string(binary.BigEndian.AppendUint64([]byte(PrefixSchedule), seq))}
		if a := t.bySeq[seq]; a != nil {
			kv.Value = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(nil, a.fired), a.due[byWall]), a.due[byAge])
		}
		kvs = append(kvs, kv)
	}
	if head := t.head(); !bytes.Equal(head, t.saved) {
		kvs = append(kvs, storage.KV{Key: KeySchedules, Value: head})
	}
	return kvs
}

func (t *timetable) touch() {
	for seq := range t.bySeq {
		t.dirty[seq] = true
	}
	t.saved = nil
}

func (ss *Schedules) changes(kvs []storage.KV) []storage.KV {
	if !ss.cfg.AllowMsgSchedules {
		return kvs
	}
	return ss.timetable.changes(kvs)
}

func (ss *Schedules) saved() {
	if t := &ss.timetable; ss.cfg.AllowMsgSchedules {
		clear(t.dirty)
		t.saved = t.head()
	}
}

// derive derives the timetable from the messages, unless the keyed state had all of it. It reports
// whether it has read the messages.
func (ss *Schedules) derive() (scanned bool, err error) {
	t := &ss.timetable
	if !ss.cfg.AllowMsgSchedules || bytes.Equal(t.saved, t.head()) || ss.store.State().Msgs == 0 {
		return false, nil
	}
	return true, storage.RangeIntact(ss.store, 0, func(msg storage.Message) bool {
		ss.adopt(&msg)
		return true
	})
}

// adopt updates the timetable for a stored message that was not published to this machine.
// It must see a stream's messages in order.
func (ss *Schedules) adopt(msg *storage.Message) {
	if !ss.cfg.AllowMsgSchedules {
		return
	}
	t, h := &ss.timetable, parseHeaders(msg.Header)
	switch {
	case h.schedule && !markedCopied(msg):
		if t.bySeq[msg.Seq] == nil {
			ss.add(msg, msg.Time, false)
		}
	case h.scheduler == "":
		t.remove(ss.entryOn(msg.Subject, msg.Seq))
	case h.scheduleNext == nextPurge: // a mirror or a hub may have kept a schedule that has ended
		t.remove(ss.entryOn(h.scheduler, msg.Seq))
	default:
		next, err := time.Parse(time.RFC3339, h.scheduleNext)
		if a := ss.entryOn(h.scheduler, msg.Seq); err == nil && a != nil && a.fired < msg.Seq {
			a.fired = msg.Seq
			t.set(a, [2]int64{api.UnixNano(next), never})
		}
	}
}

// skipPastFirings makes a recurring schedule that is restored at the time now wait for its next time.
// It may have fired for the earlier ones, although consumers or limits have removed those messages.
// If the backup has such a message, adopt takes the next time from that. If it has a timetable,
// loadTimetable corrects both.
func (ss *Schedules) skipPastFirings(msg *storage.Message, now int64) {
	a := ss.timetable.bySeq[msg.Seq]
	if a == nil || a.due[byWall] > now {
		return
	}
	if s, _ := parseSchedule(msg.Header); s.pattern.Kind != cron.Once {
		if next, ok := s.next(now); ok {
			ss.timetable.set(a, [2]int64{api.UnixNano(next), never})
		}
	}
}

// add enters a schedule that was stored at the wall clock time at. live is set if the
// machine knows the age clock's time at that moment.
func (ss *Schedules) add(msg *storage.Message, at int64, live bool) {
	s, ok := parseSchedule(msg.Header)
	if !ok || !subject.ValidLiteral(s.target) || len(s.target) > storage.MaxSubject || s.source != "" && !subject.ValidLiteral(s.source) { // a backup may be forged
		return
	}
	a := &appointment{seq: msg.Seq, due: [2]int64{at, never}} // if this node lacks the time zone, Firings tries again
	if next, ok := s.next(at); ok {
		switch due := api.UnixNano(next); {
		case !live:
			a.due[byWall] = due
		case due <= at:
			a.due = [2]int64{never, ss.ages.at(at) + int64(overdueDelay)}
		default:
			a.due = ss.dueTimes(s.pattern.Kind, due)
		}
	}
	ss.timetable.prune(ss.mayFire)
	ss.timetable.add(a)
}

// dueTimes returns the due times of a schedule whose next firing is at the given wall clock time. An
// interval follows the age clock, so that no jump of the wall clock changes it. A calendar follows the
// wall clock, and the age clock only notices that the wall clock has been set far back.
func (ss *Schedules) dueTimes(kind cron.Kind, wall int64) [2]int64 {
	aged := api.UnixNano(time.Unix(0, wall).Add(time.Duration(ss.ages.ahead())))
	switch kind {
	case cron.Interval:
		return [2]int64{never, aged}
	case cron.Calendar:
		return [2]int64{wall, aged}
	}
	return [2]int64{wall, never}
}

// NextFiring returns the earliest due times of the schedules on the wall clock and on the age clock.
// Either is math.MaxInt64 if no schedule waits for that clock.
func (ss *Schedules) NextFiring() (wall, aged int64) {
	if ss.cfg.Sealed {
		return never, never
	}
	return ss.timetable.queues[byWall].first(), ss.timetable.queues[byAge].first()
}

// The limits of one call of Firings. They bound how long other streams wait for its records.
const (
	maxFirings     = 128
	maxFiringBytes = 1 << 20
)

// Firing is the record for a schedule that is due.
type Firing struct {
	command.Fire
	Size int // about how many bytes the record will store
	Due  Due
}

// Due describes a schedule that is about to fire.
type Due struct {
	Subject, Source, Target string // as its message names them; Source may be empty
	Stored                  string // Target after the stream's subject transform
	Creator                 string // the value of [command.HeaderScheduleCreator]
}

// Firings returns the records for the next few schedules that are due. wall and aged are the current
// times. The schedules stay due until the records are applied. One waits while
// withholds, which may be nil, reports true.
func (ss *Schedules) Firings(wall, aged int64, withholds func(Due) bool) (list []Firing) {
	t, now, size := &ss.timetable, [2]int64{wall, aged}, 0
	var taken []appointment
	for n := 0; n < maxFirings && size < maxFiringBytes; n++ {
		dueWall, dueAged := ss.NextFiring()
		if dueWall > wall && dueAged > aged {
			break
		}
		clock := byWall // take the schedule that has waited longest, so that neither clock's schedules starve
		if dueWall > wall || dueAged <= aged && dueAged-aged < dueWall-wall {
			clock = byAge
		}
		a := t.queues[clock].list[0]
		if f, ok := ss.plan(a, now, withholds); ok {
			list, size, taken = append(list, f), size+f.Size, append(taken, *a)
			t.set(a, [2]int64{never, never}) // uncovers the next entry
		}
	}
	for _, a := range taken {
		t.set(t.bySeq[a.seq], a.due)
	}
	return list
}

// plan returns the record for an appointment that is due. If the schedule is not to fire now, plan
// moves or removes the appointment.
func (ss *Schedules) plan(a *appointment, now [2]int64, withholds func(Due) bool) (f Firing, ok bool) {
	t, wall := &ss.timetable, now[byWall]
	if !ss.mayFire(a.seq) {
		t.remove(a)
		return f, false
	}
	if early := a.due[byWall] - wall; a.due[byWall] > wall && a.due[byWall] != never && early <= int64(maxSetBack) {
		t.set(a, [2]int64{a.due[byWall], now[byAge] + early})
		return f, false
	}
	var p prepared
	s, err := ss.compose(&p, a.seq, "")
	due := Due{Subject: p.h.scheduler, Source: s.source, Target: s.target, Stored: p.msg.Subject, Creator: s.creator}
	if _, known := s.location(); err != nil || !known || withholds != nil && withholds(due) {
		t.set(a, [2]int64{never, now[byAge] + int64(unreadableDelay)})
		return f, false
	}
	f.Due, f.Fire = due, command.Fire{Time: wall, Aged: now[byAge], Schedule: a.seq, Previous: a.fired}
	if s.pattern.Kind != cron.Once {
		was := wall // the due time, from which an interval continues without drifting
		if s.pattern.Kind == cron.Interval {
			was = min(a.due[byWall], wall+min(a.due[byAge], now[byAge])-now[byAge])
		}
		next, more := s.next(was)
		if more && api.UnixNano(next) <= wall { // firings that were missed are not made up for
			next, more = s.next(wall)
		}
		if more {
			f.Next = next.Format(time.RFC3339Nano)
		}
	}
	f.Size = int(p.msg.Size())
	return f, true
}
