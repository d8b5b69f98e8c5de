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

// A site answers for its edges too. So a question first waits for the site's completeness logs, and is answered again
// whenever they change.

// Statements returns a supply for each list of a site's streams. Unless fresh is zero, it also asks the edges for watermarks.
// It may block.
type Statements func(ctx context.Context, fresh time.Time, sources [][]completeness.ExportedStream) ([]completeness.Supply, error)

const (
	// promptFor is how long linked edges may take for their watermarks. The completeness logs repeat no question within that time.
	promptFor = 8 * time.Second
	// surveyEvery is the pause between two readings of the completeness logs while no such watermarks are expected.
	surveyEvery = 3 * time.Second
)

// survey is a site's work on the latest question. Only [Watermarker.Survey] uses it.
type survey struct {
	question
	read    time.Time       // when the completeness logs were last read
	readOut []readWatermark // by destination

	condensed []completeness.Condensed // likewise
}

func newSurvey(destinations int) survey {
	return survey{readOut: make([]readWatermark, destinations), condensed: make([]completeness.Condensed, destinations)}
}

// readWatermark is the last watermark that the completeness logs have given a destination.
type readWatermark struct {
	fleet.Watermark
	held time.Time // since when a newer one is held back
}

// take reports whether next is worth an answer. It holds back one without progress while the edges are about to answer.
func (r *readWatermark) take(now time.Time, next fleet.Watermark) bool {
	if reflect.DeepEqual(r.Watermark, next) {
		r.held = time.Time{}
		return false
	}
	r.held = cmp.Or(r.held, now)
	if next.Basis.Brief && !next.Through.After(r.Through) && now.Sub(r.held) < promptFor {
		return false
	}
	*r = readWatermark{Watermark: next}
	return true
}

// Survey reads a site's completeness logs if that is due, and passes what has changed to [Watermarker.Answers]. One goroutine must
// call it about twice a second.
func (m *Watermarker) Survey(ctx context.Context) {
	s, now := &m.survey, time.Now()
	if next, due := m.nextQuestion(); due {
		s.question, s.read = next, time.Time{}
		s.arrived = now
	}
	young := now.Sub(s.arrived) < promptFor
	open := slices.ContainsFunc(s.readOut, func(r readWatermark) bool { return r.Through.Before(s.Asked) })
	if s.Asked.IsZero() || len(s.readOut) == 0 || !(young && open) && now.Sub(s.read) < surveyEvery {
		return
	}
	var fresh time.Time
	if young {
		fresh = completeness.Stamp(s.Asked.Add(max(s.skew, 0)))
	}
	sources := m.sender.sources()
	supplies, err := m.statements(ctx, fresh, sources)
	s.read = time.Now()
	for i := range sources {
		next := s.void("the site cannot read its completeness logs: run `hub reconcile` there")
		next.Basis.Brief = young
		if err == nil {
			next = s.watermarkOf(&supplies[i], &s.condensed[i])
		}
		if sources[i] != nil && s.readOut[i].take(now, next) {
			m.mu.Lock()
			m.surveyed[i] = next
			m.mu.Unlock()
		}
	}
}

func (m *Watermarker) enqueueSurveyed() (due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, watermark := range m.surveyed {
		m.queues[i].due, due = watermark, true
	}
	clear(m.surveyed)
	return due
}

func (q *question) void(why string) fleet.Watermark {
	return fleet.Watermark{Asked: q.Asked, Basis: &fleet.Basis{Void: true, Delay: why}}
}

// watermarkOf lowers the question to what the edges have answered, by both clocks.
func (q *question) watermarkOf(supply *completeness.Supply, last *completeness.Condensed) fleet.Watermark {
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
	return fleet.Watermark{Asked: q.Asked, Through: through, Basis: basis}
}

// sources returns the streams of each destination, or nil for one whose streams may still change.
func (s *Sender) sources() [][]completeness.ExportedStream {
	all := make([][]completeness.ExportedStream, len(s.dests))
	for i, d := range s.dests {
		if !s.inStep(d) {
			continue
		}
		for _, row := range d.rows {
			x := s.exports[row]
			x.mu.Lock()
			trimmed := x.state.Origin > 1
			x.mu.Unlock()
			all[i] = append(all[i], completeness.ExportedStream{Account: cmp.Or(x.conf.Account, accounts.Global), Stream: x.stream(), Subjects: x.conf.Subjects, Trimmed: trimmed})
		}
	}
	return all
}
