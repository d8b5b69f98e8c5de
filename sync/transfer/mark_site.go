package transfer

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
)

// A site answers for its edges too. So a question first waits for the site's books, and is answered again
// whenever they change.

// Books returns a supply for each list of a site's streams. Unless fresh is zero, it also asks the edges for marks.
// It may block.
type Books func(ctx context.Context, fresh time.Time, sources [][]completeness.Source) ([]completeness.Supply, error)

const (
	// promptFor is how long linked edges may take for their marks. The books repeat no question within that time.
	promptFor = 8 * time.Second
	// surveyEvery is the pause between two readings of the books while no such marks are expected.
	surveyEvery = 3 * time.Second
)

// survey is a site's work on the latest question. Only [Marker.Survey] uses it.
type survey struct {
	question
	read    time.Time  // when the books were last read
	readOut []readMark // by destination

	condensed []completeness.Condensed // likewise
}

func newSurvey(destinations int) survey {
	return survey{readOut: make([]readMark, destinations), condensed: make([]completeness.Condensed, destinations)}
}

// readMark is the last mark that the books have given a destination.
type readMark struct {
	fleet.Mark
	held time.Time // since when a newer one is held back
}

// take reports whether next is worth an answer. It holds back one without progress while the edges are about to answer.
func (r *readMark) take(now time.Time, next fleet.Mark) bool {
	if reflect.DeepEqual(r.Mark, next) {
		r.held = time.Time{}
		return false
	}
	r.held = cmp.Or(r.held, now)
	if next.Basis.Brief && !next.Through.After(r.Through) && now.Sub(r.held) < promptFor {
		return false
	}
	*r = readMark{Mark: next}
	return true
}

// Survey reads a site's books if that is due, and passes what has changed to [Marker.Answers]. One goroutine must
// call it about twice a second.
func (m *Marker) Survey(ctx context.Context) {
	s, now := &m.survey, time.Now()
	if next, due := m.nextQuestion(); due {
		s.question, s.read = next, time.Time{}
		s.arrived = now
	}
	young := now.Sub(s.arrived) < promptFor
	open := slices.ContainsFunc(s.readOut, func(r readMark) bool { return r.Through.Before(s.Asked) })
	if s.Asked.IsZero() || len(s.readOut) == 0 || !(young && open) && now.Sub(s.read) < surveyEvery {
		return
	}
	var fresh time.Time
	if young {
		fresh = completeness.Stamp(s.Asked.Add(max(s.skew, 0)))
	}
	sources := m.sender.sources()
	supplies, err := m.books(ctx, fresh, sources)
	s.read = time.Now()
	for i := range sources {
		next := s.void("the site cannot read its books: run `hub reconcile` there")
		next.Basis.Brief = young
		if err == nil {
			next = s.markOf(&supplies[i], &s.condensed[i])
		}
		if sources[i] != nil && s.readOut[i].take(now, next) {
			m.mu.Lock()
			m.surveyed[i] = next
			m.mu.Unlock()
		}
	}
}

func (m *Marker) enqueueSurveyed() (due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, mark := range m.surveyed {
		m.queues[i].due, due = mark, true
	}
	clear(m.surveyed)
	return due
}

func (q *question) void(why string) fleet.Mark {
	return fleet.Mark{Asked: q.Asked, Basis: &fleet.Basis{Void: true, Delay: why}}
}

// markOf lowers the question to what the edges have answered, by both clocks.
func (q *question) markOf(supply *completeness.Supply, last *completeness.Condensed) fleet.Mark {
	if len(supply.Statements) > 0 && q.skew.Abs() > maxSkew {
		return q.void("the site's clock is over a minute off")
	}
	if supply.Doubt != "" {
		return q.void(supply.Doubt + ": run `hub reconcile` there")
	}
	ahead := max(q.skew, 0).Truncate(time.Second) // the line's delay must not keep a window that ends at midnight from completing its day
	through, basis := supply.Basis(q.Through.Add(ahead), last)
	if !through.IsZero() {
		through = through.Add(-ahead)
	}
	return fleet.Mark{Asked: q.Asked, Through: through, Basis: basis}
}

// sources returns the streams of each destination, or nil for one whose streams may still change.
func (s *Sender) sources() [][]completeness.Source {
	all := make([][]completeness.Source, len(s.dests))
	for i, d := range s.dests {
		if !s.inStep(d) {
			continue
		}
		for _, row := range d.rows {
			x := s.exports[row]
			x.mu.Lock()
			trimmed := x.state.Origin > 1
			x.mu.Unlock()
			all[i] = append(all[i], completeness.Source{Account: cmp.Or(x.conf.Account, accounts.Global), Stream: x.stream(), Subjects: x.conf.Subjects, Trimmed: trimmed})
		}
	}
	return all
}
