package edges

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
)

// timetable returns the calendar and the pause of an edge.
func (t *Tracker) timetable(name string) (table book.Timetable) {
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
	var answered time.Time
	if table.Calendar != nil && !e.Online {
		answered = t.books.answered(e)
	}
	e.Profile = table.Profile.At(now)
	e.FollowHours(now, table.Calendar, table.Profile, answered)
}

// answered returns the latest question that an edge has answered for all of its streams.
func (bs *books) answered(e *fleet.Edge) time.Time {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	all := e.Seen
	for _, b := range bs.byShop[shop{idOf(e).account, e.Name}] {
		if l := b.Line(e.ID); l != nil {
			if answered, expected := l.Answered(); expected {
				all = fleet.Earlier(all, answered)
			}
		}
	}
	return all
}

// rest closes the shut time of absent edges, up to the time of a question. Between questions their books do not
// change, so sinks have nothing to write. The caller holds bs.mu.
func (bs *books) rest(asked time.Time) {
	for s, list := range bs.byShop {
		table := bs.t.timetable(s.name)
		book.Rest(list, &table, asked)
	}
}
