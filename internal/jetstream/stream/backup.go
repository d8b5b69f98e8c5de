package stream

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// This file has the state that a stream's messages do not show: what a backup takes of it, and how a
// restore applies it.

// KeyLineage is the store key of a restored or imported stream's [command.Lineage].
const KeyLineage = "lineage"

// Lineage returns what the stream has inherited. The result is immutable.
func (m *Machine) Lineage() *command.Lineage { return cmp.Or(m.lineage, new(command.Lineage)) }

// Backup returns the state beside the messages and the edges' positions, without the lineage. It has
// at most the newest maxIDs entries of the duplicate window. wall and aged are the current times.
func (m *Machine) Backup(maxIDs int, wall, aged int64) *command.LoadedState {
	s := &command.LoadedState{Epochs: m.copies.Epochs(""), LastID: new(m.lastID), Arrivals: m.ages.backUp(m.store.State().Last, wall, aged)}
	for key, p := range m.copies.Positions() {
		if key != AnyOrigin {
			s.Copies = append(s.Copies, command.LoadedCopy{Key: key, Position: p, Epochs: m.copies.Epochs(key)})
		}
	}
	m.schedules.backUp(s, wall, aged)
	for _, e := range m.ids.queue[max(m.ids.head, len(m.ids.queue)-maxIDs):] {
		if !e.free {
			s.IDs = append(s.IDs, command.LoadedID{ID: e.id, Seq: e.stored(), Time: e.time - m.ids.at + m.ids.wall})
		}
	}
	for _, span := range m.holds.ConsumedIn(0) {
		for seq := span.First; seq <= span.Last; seq++ {
			s.Consumed = append(s.Consumed, seq)
		}
	}
	return s
}

// loadState applies a part of a backup's state. It drops what contradicts the messages.
func (m *Machine) loadState(c *command.Load) error {
	s, last := c.State, m.store.State().Last
	if s.Lineage != nil {
		m.lineage, m.dirtyConfig = s.Lineage, true
	}
	if s.LastID != nil {
		m.lastID, m.dirtyLastID = *s.LastID, true
	}
	if len(s.Epochs) > 0 {
		m.copies.epochs.set("", s.Epochs)
	}
	if len(s.Arrivals) > 0 {
		m.ages.load(s.Arrivals, last, m.ages.at(c.Time))
		m.scheduleTTLs()
	}
	for _, o := range s.Copies {
		m.copies.advance(o.Key, o.Position, o.Epochs)
	}
	for _, e := range s.IDs {
		if e.Seq <= last {
			m.loadID(c, e.ID, e.Seq, e.Time) // the window is sorted when the stream opens under its name
		}
	}
	for _, seq := range s.Consumed {
		if m.store.Has(seq) {
			m.holds.consume(seq)
		}
	}
	if !m.cfg.AllowMsgSchedules {
		return nil
	}
	return m.schedules.loadTimetable(s)
}

// loadID enters a message ID that was stored at the given wall clock time into the duplicate window.
func (m *Machine) loadID(c *command.Load, id string, seq uint64, stored int64) {
	if age := c.Time - min(max(stored, 0), c.Time); id != "" && age < int64(m.idWindow().length) {
		m.ids.tick(c.Steady, c.Time)
		m.ids.prune(m.idWindow())
		m.ids.add(dedupID(id), seq, c.Steady-age, 0)
	}
}

// backUp returns the index on the wall clock, or nil if the timestamps give the same ages. last is the
// stream's last sequence, and wall and aged are the current times.
func (a *ages) backUp(last uint64, wall, aged int64) (list []command.LoadedArrival) {
	ahead := aged - wall
	if a.now == 0 || a.even() && a.ahead() == ahead {
		return nil
	}
	for _, e := range a.entries {
		saved := command.LoadedArrival{First: e.First, Begin: e.Begin - ahead, Ahead: e.Ahead - ahead}
		if e.Until != 0 {
			saved.Until = max(e.Until-ahead, 1)
		}
		list = append(list, saved)
	}
	return append(list, command.LoadedArrival{First: last + 1, Begin: wall, Until: math.MaxInt64}) // a bucket's backup may have later messages
}

// load replaces the index of the messages through last with a backup's. None counts as stored after
// now, a time on the age clock.
func (a *ages) load(list []command.LoadedArrival, last uint64, now int64) {
	ahead := a.ahead()
	at := func(wall int64) int64 { return max(min(wall, now-ahead)+ahead, 1) }
	a.entries = []TimeIndexEntry{{Ahead: ahead}}
	for _, saved := range list {
		e := TimeIndexEntry{First: saved.First, Begin: at(saved.Begin), Ahead: saved.Ahead + ahead}
		if saved.Until != 0 {
			e.Until = at(saved.Until)
		}
		if e.First >= a.entries[len(a.entries)-1].First && e.First <= last {
			a.push(e)
		}
	}
	a.push(TimeIndexEntry{First: last + 1, Begin: now, Ahead: ahead})
}

// backUp adds the timetable to a backup. wall and aged are the current times.
func (ss *Schedules) backUp(s *command.LoadedState, wall, aged int64) {
	if ss.cfg.AllowMsgSchedules {
		s.SchedulesFrom = ss.store.State().Last + 1
	}
	for _, a := range ss.timetable.queues[byWall].list {
		due := a.due[byWall]
		if due == never && a.due[byAge] != never {
			due = a.due[byAge] - (aged - wall)
		}
		s.Schedules = append(s.Schedules, command.LoadedSchedule{Seq: a.seq, Fired: a.fired, Due: due})
	}
}

// loadTimetable replaces the due times that were guessed from the messages. Those stay that come from
// a firing which the backup's timetable does not know.
func (ss *Schedules) loadTimetable(s *command.LoadedState) error {
	t := &ss.timetable
	var guessed []*appointment
	if s.SchedulesFrom > 0 {
		guessed = slices.Clone(t.queues[byWall].list)
	}
	for _, a := range guessed {
		if a.fired >= s.SchedulesFrom {
			continue
		}
		t.remove(a)
		if a.seq >= s.SchedulesFrom {
			if err := ss.enter(a.seq); err != nil {
				return err
			}
		}
	}
	for _, saved := range s.Schedules {
		if t.bySeq[saved.Seq] != nil {
			continue
		}
		if err := ss.enter(saved.Seq); err != nil {
			return err
		}
		if a := t.bySeq[saved.Seq]; a != nil {
			a.fired = min(saved.Fired, ss.store.State().Last)
			t.set(a, [2]int64{max(saved.Due, 0), never})
		}
	}
	return nil
}

// enter enters the message seq into the timetable, if it is one of the stream's own schedules.
func (ss *Schedules) enter(seq uint64) error {
	msg, err := ss.store.Load(seq)
	if err == nil && !markedCopied(&msg) {
		ss.add(&msg, msg.Time, false)
	}
	if errors.Is(err, storage.ErrNotFound) {
		return nil
	}
	return err
}
