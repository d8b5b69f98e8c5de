package transfer

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/sync/export"
	"petiole/sync/internal/display"
)

// destination groups the exports that fill one stream of the hub. They answer together.
type destination struct {
	to             string
	rows           []int // indexes of the sender's exports
	readings, sent []*export.Ledger
	offer          atomic.Uint32 // the ID of the connection's latest offer to that stream
	times          timeAudit
}

// groupExports gives each exporter its destination.
func (s *Sender) groupExports() {
	for row, x := range s.exports {
		to, raw := plan.CutRawRow(x.conf.To)
		i := slices.IndexFunc(s.dests, func(d *destination) bool { return d.to == to })
		if i < 0 {
			i, s.dests = len(s.dests), append(s.dests, &destination{to: to})
		}
		d := s.dests[i]
		x.dest, d.rows = d, append(d.rows, row)
		if raw {
			d.readings = append(d.readings, x.ledger)
		} else {
			d.sent = append(d.sent, x.ledger)
		}
	}
}

// inStep reports whether the hub or the rule has accepted the stream that takes the export's new messages.
// Only then does the ledger know what is still to be delivered.
func (x *exporter) inStep() bool {
	src, exists := x.sender.opts.Sources.Stream(x.conf.Account, x.stream())
	if !exists {
		return x.conf.Results && x.deleted() // an ended rule has sent its last results
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.active && x.src == src && !x.found.Draining && len(x.found.Overlaps) == 0
}

func (s *Sender) inStep(d *destination) bool {
	return !slices.ContainsFunc(d.rows, func(i int) bool { return !s.exports[i].inStep() })
}

// Answer is the watermark of the exports to one stream of the hub.
type Answer struct {
	fleet.Watermark
	Rows  []int  // indexes of those exports
	Offer uint32 // a later offer to that stream voids the watermark
}

// question is a watermark that still waits for something.
type question struct {
	fleet.Watermark
	arrived time.Time
	skew    time.Duration // how far this machine's clock was ahead then, with the delay of the line
	tails   export.Tails
}

// questions keeps the oldest and the newest question, so that watermarks advance behind a lasting backlog.
type questions []question

func (l *questions) push(q question) { *l = append((*l)[:min(len(*l), 1)], q) }

// pop removes the newest question that is done, and any older one.
func (l *questions) pop(done func(question) bool) (question, bool) {
	for i, q := range slices.Backward(*l) {
		if done(q) {
			*l = slices.Delete(*l, 0, i+1)
			return q, true
		}
	}
	return question{}, false
}

// Watermarker answers the hub's questions on one connection. It stores nothing. Only Ask and Survey may be called concurrently.
type Watermarker struct {
	sender     *Sender
	queues     []watermarkQueue
	statements Statements // nil unless the edge is a site
	survey     survey

	mu    sync.Mutex
	early questions     // they wait for the edge's clock
	ahead time.Duration // how far that clock is fast, if by more than maxSkew
	last  time.Time     // the latest question
	// surveyed has the questions that have passed a site's completeness logs, by destination.
	surveyed map[int]fleet.Watermark
}

// NewWatermarker returns that of a connection that has not made an offer yet. statements is nil unless the edge is a site.
func (s *Sender) NewWatermarker(statements Statements) *Watermarker {
	m := &Watermarker{sender: s, statements: statements, survey: newSurvey(len(s.dests)), surveyed: map[int]fleet.Watermark{}}
	for _, d := range s.dests {
		d.offer.Store(0)
		m.queues = append(m.queues, watermarkQueue{destination: d, sender: s})
	}
	return m
}

// Ask takes a question, and the hub's clock. It does not block.
func (m *Watermarker) Ask(asked, hubClock time.Time) {
	for _, d := range m.sender.dests {
		d.times.setHub(hubClock)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.early.push(question{Asked: asked, arrived: time.Now(), skew: time.Since(hubClock)})
	m.last, m.ahead = asked, m.sender.ledgers.Clock().Sub(hubClock)
	if m.ahead <= maxSkew {
		m.ahead = 0
	}
}

// nextQuestion returns the newest question that no longer waits for the edge's clock.
func (m *Watermarker) nextQuestion() (_ question, due bool) {
	clock := m.sender.ledgers.Clock().Round(0).UTC()
	m.mu.Lock()
	defer m.mu.Unlock()
	next, due := m.early.pop(func(q question) bool { return !clock.Before(q.Asked) || time.Since(q.arrived) >= maxSkew })
	next.Through = fleet.Earlier(next.Asked, clock)
	return next, due
}

// enqueue gives the queues their new questions, and reports whether there were any.
func (m *Watermarker) enqueue() bool {
	if m.statements != nil {
		return m.enqueueSurveyed()
	}
	next, due := m.nextQuestion()
	if due {
		for i := range m.queues {
			m.queues[i].due = next.Watermark
		}
	}
	return due
}

// Answers returns the new watermarks. A later [Sender.Status] has all losses up to them.
func (m *Watermarker) Answers() (list []Answer) {
	if m.enqueue() {
		m.sender.recount()
	}
	m.mu.Lock()
	ahead := m.ahead
	m.mu.Unlock()
	for i := range m.queues {
		q := &m.queues[i]
		if a, ok := q.advance(ahead); ok {
			a.Mistimed = q.times.judge(a.Asked)
			list = append(list, a)
		}
	}
	return list
}

// endOfTime is the question that a final report answers.
var endOfTime = time.Date(2200, time.January, 1, 0, 0, 0, 0, time.UTC)

// LastAnswers returns watermarks for the exports that have delivered everything. The edge must acknowledge nothing
// any more. The hub lowers their times to its own.
func (m *Watermarker) LastAnswers() (list []Answer) {
	m.mu.Lock()
	ahead, last := m.ahead, m.last
	m.mu.Unlock()
	m.sender.recount()
	for _, d := range m.sender.dests {
		q := watermarkQueue{destination: d, sender: m.sender, due: fleet.Watermark{Asked: endOfTime, Through: endOfTime}}
		if a, ok := q.advance(ahead); ok {
			if !last.IsZero() {
				a.Mistimed = d.times.judge(last.Add(time.Microsecond))
			}
			list = append(list, a)
		}
	}
	return list
}

// recount makes the ledgers know each stream and message that exists now.
func (s *Sender) recount() {
	if l, ok := s.opts.Sources.(export.Lingerer); ok {
		l.StoreDeferred()
	}
	s.ledgers.Changed()
	s.ledgers.Update(time.Now())
	s.auditRunning()
	s.auditClock()
}

// watermarkQueue has the open questions of a destination. They pass through its fields in this order.
type watermarkQueue struct {
	*destination
	sender *Sender

	due      fleet.Watermark // its readings are not noted yet
	reducing questions
	reduced  fleet.Watermark      // the newest whose readings the rule has taken
	closed   fleet.Watermark      // the same, lowered to the rule's open windows
	catching chan fleet.Watermark // see catchUp
	sending  questions
	answered question
	under    uint32 // the offer for which that answer holds
}

// advance moves the questions on, and returns a new answer if there is one.
func (q *watermarkQueue) advance(ahead time.Duration) (Answer, bool) {
	offer := q.offer.Load() // first, so that it is no newer than the ledgers
	if offer != q.under && len(q.sending) == 0 && !q.answered.Asked.IsZero() {
		q.sending.push(q.answered)
	}
	idle := q.due.Asked.IsZero() && len(q.reducing)+len(q.sending) == 0 && q.closed == q.reduced
	if idle || !q.sender.inStep(q.destination) {
		return Answer{}, false
	}
	q.reduce()
	q.noteResults(ahead)
	done, ok := q.sending.pop(func(c question) bool { return q.sender.ledgers.Reached(q.sent, c.tails) })
	if ok {
		q.answered, q.under = done, offer
	}
	for _, i := range q.rows {
		if x := q.sender.exports[i]; x.conf.Reduce == "" && len(q.sending) > 0 {
			x.wake.Wake() // a watermark does not wait for linger
		}
	}
	return Answer{done.Watermark, q.rows, offer}, ok
}

// reduce lets questions wait until the rule has taken their readings. Without a rule they pass at once.
func (q *watermarkQueue) reduce() {
	ledgers := q.sender.ledgers
	if !q.due.Asked.IsZero() {
		if tails, ok := ledgers.Tails(q.readings); ok {
			q.reducing.push(question{Watermark: q.due, tails: tails})
			q.due = fleet.Watermark{}
		}
	}
	if done, ok := q.reducing.pop(func(c question) bool { return ledgers.Reached(q.readings, c.tails) }); ok {
		q.reduced = done.Watermark
	}
	for _, i := range q.rows {
		if x := q.sender.exports[i]; x.conf.Reduce != "" && len(q.reducing) > 0 {
			x.pressed.Store(true)
			x.wake.Wake()
		}
	}
}

// noteResults notes what the hub must get, for a new question or after windows have closed.
func (q *watermarkQueue) noteResults(ahead time.Duration) {
	next := q.reduced
	for _, l := range q.readings {
		since, known := l.OpenSince()
		if !known {
			return
		}
		next.Through = fleet.Earlier(next.Through, since.Add(-ahead).UTC())
	}
	if next.Asked.Equal(q.closed.Asked) && next.Basis == q.closed.Basis && !next.Through.After(q.closed.Through) {
		return
	}
	next, current := q.catchUp(next)
	if !current {
		return
	}
	if tails, ok := q.sender.ledgers.Tails(q.sent); ok {
		q.closed = next
		q.sending.push(question{Watermark: next, tails: tails})
	}
}

// OfferedAfter reports whether the edge has made a later offer than id to a stream of the hub.
func (c *Receiver) OfferedAfter(id uint32, to string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	later := func(in *intake) bool { return in.o.ID > id && display.Printable(in.o.To) == to }
	for _, in := range c.offers {
		if later(in) {
			return true
		}
	}
	return slices.ContainsFunc(c.ended, later)
}
