package tracker

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/hours"
)

// timetable returns the calendar and the pause of an edge.
func (t *Tracker) timetable(name string) (table completeness.Timetable) {
	if t.o.Calendar != nil {
		table.Calendar = t.o.Calendar(name)
	}
	if t.o.Profiles != nil {
		table.Profile = t.o.Profiles()[name]
	}
	return table
}

// followTimetable sets an edge's profile and hours.
func (t *Tracker) followTimetable(now time.Time, e *fleet.Edge) {
	table := t.timetable(e.Name)
	var away fleet.Absence
	if table.Calendar != nil && !e.Online {
		away = t.logs.absence(e, table.Calendar)
	}
	e.Profile = table.Profile.At(now)
	e.FollowHours(now, table.Calendar, table.Profile, away)
}

// absence joins what the completeness logs of all streams know about an edge without a link. So the list of edges calls a shop
// closed only if its periods do.
func (bs *completenessLogs) absence(e *fleet.Edge, c *hours.Calendar) fleet.Absence {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	all := fleet.Absence{Answered: e.Seen}
	for _, b := range bs.byShop[shop{idOf(e).account, e.Name}] {
		l := b.Line(e.ID)
		if l == nil {
			continue
		}
		if answered, expected := l.Answered(); expected {
			all.Answered = fleet.Earlier(all.Answered, answered)
		}
		l.JudgeAbsence(&all, c)
	}
	return all
}

// rest closes the shut time of absent edges, up to the time of a question. Between questions their completeness logs do not
// change, so sinks have nothing to write. The caller holds bs.mu.
func (bs *completenessLogs) rest(asked time.Time) {
	for s, list := range bs.byShop {
		table := bs.t.timetable(s.name)
		completeness.CloseHours(list, &table, asked)
	}
}
