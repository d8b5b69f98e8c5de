package sink

import (
	"fmt"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/secret"
	"petiole/storage"
)

// These decide what the status says, and when the check fails.
const (
	slowCall      = 10 * time.Second // a longer call of the destination shows as an error
	errorPatience = time.Minute
	lagPatience   = 5 * time.Minute // in addition to Limits.Every
	eventLifetime = health.Day
)

// progress is what a node knows about a sink. It does no I/O, so the status never waits for a
// destination.
type progress struct {
	now func() time.Time

	mu       sync.Mutex
	position Position
	read     bool      // the destination has answered since the start
	moved    time.Time // when the position last changed, by this node's clock
	lastRow  time.Time // see [fleet.Sink.LastRow]
	replica  *replica  // nil if this node does not have the stream
	memo     Memo
	backlog  backlog

	calling time.Time // when the running call of the destination began, or zero
	err     string
	failing time.Time // when the errors began, or zero
}

// replica is the state of this node's copy of the stream.
type replica struct {
	storage.State
	identity string
	leading  bool
	created  time.Time
	config   *api.StreamConfig
	skipped  uint64 // the number of sequences that a mirror's origin lacked
}

// unused returns how many of the sequences before its first message the stream never had.
func (r *replica) unused() uint64 {
	absent := r.Last
	if r.Msgs > 0 {
		absent = r.First - 1
	}
	later := r.Last - absent - r.Msgs // these holes may be among the skipped sequences
	return min(max(max(r.config.FirstSeq, 1)-1, r.skipped-min(later, r.skipped)), absent)
}

// setReplica records the stream's state, and returns how long the oldest message has waited.
func (p *progress) setReplica(r *replica) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replica = r
	if r != nil {
		if r.identity != p.memo.Identity {
			p.backlog = nil
		}
		p.memo.seeReplica(r)
	}
	written, last := p.span()
	p.backlog = p.backlog.update(written, last, p.now())
	return p.backlog.lag(p.now())
}

// span returns how far the stream is written, and where it ends. The caller holds mu.
func (p *progress) span() (written, last uint64) {
	switch {
	case p.replica == nil:
		return p.position.Sequence, p.position.State.Last
	case !p.read:
		return max(p.memo.Sequence, p.memo.Unused), p.replica.Last
	case p.replica.identity != p.position.State.Identity:
		return p.memo.Unused, p.replica.Last
	}
	return p.position.Sequence, p.replica.Last
}

// gone returns how many of the waiting messages have left the stream, at least. The caller holds mu.
func (p *progress) gone(waiting uint64) uint64 {
	if p.replica == nil || !p.position.exists() && !p.memo.Committed.IsZero() {
		return 0 // unknown
	}
	return waiting - min(waiting, p.replica.Msgs+p.memo.Before.Count+p.position.State.Before.Count)
}

func (p *progress) remembered() Memo {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.memo
}

// awaited returns the edges that have periods in the destination, each waiting for all time.
func (p *progress) awaited() Periods {
	p.mu.Lock()
	saved := p.position.Exports
	p.mu.Unlock()
	all := Periods{}
	for edge := range decodeExports(saved).Rosters {
		all[edge] = []completeness.Period{{State: completeness.Waiting}}
	}
	return all
}

// setCommitted records a position that this node has just committed.
func (p *progress) setCommitted(pos *Position) {
	p.mu.Lock()
	p.memo.Committed = pos.Time // it is the newest, whatever the clocks say
	p.mu.Unlock()
	p.setPosition(pos)
}

// setPosition records the destination's position, and returns how long it has not changed.
func (p *progress) setPosition(pos *Position) (age time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	switch {
	case !p.position.exists() && pos.Time.Before(now):
		p.moved = pos.Time
	case pos.Token != p.position.Token:
		p.moved = now
	}
	if p.read && pos.rows() > p.position.rows() {
		p.lastRow = pos.Time
	}
	p.memo.seePosition(pos)
	p.position, p.read = *pos, true
	return now.Sub(p.moved)
}

// beginCall records that the sink waits for its destination, until it calls end.
func (p *progress) beginCall() (end func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calling = p.now()
	return func(err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if err != nil && p.failing.IsZero() {
			p.failing = p.calling
		}
		p.calling = time.Time{}
	}
}

// setError records an error, or with nil the end of all errors. It returns the error's text, and
// whether that has changed.
func (p *progress) setError(err error) (text string, changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.failing = time.Time{}
	} else {
		text = escape.Line(secret.MaskKeys(err.Error()))
		if p.failing.IsZero() {
			p.failing = p.now()
		}
	}
	changed, p.err = text != p.err, text
	return text, changed
}

// describe completes a sink's status. every is how long messages are meant to wait.
func (p *progress) describe(s *fleet.Sink, every time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, pos := p.now(), &p.position
	s.Committed = pos.Time
	s.Sequence = pos.Sequence
	s.LastRow = p.lastRow
	s.Written = pos.Written
	s.Raw = pos.Raw
	s.Repeated = pos.Repeated
	s.Missed = pos.Missed
	written, last := p.span()
	s.Waiting = last - min(written, last)
	s.Writer = p.replica != nil && p.replica.leading
	lag := p.backlog.lag(now)
	s.Lag, s.Overdue = lag.Seconds(), pos.exists() && lag-every >= lagPatience

	failing := p.failing
	s.Error = p.err
	if s.Error == "" && !p.calling.IsZero() && now.Sub(p.calling) >= slowCall {
		s.Error, failing = errSilent.Error(), p.calling
	}
	loss := ""
	if n := p.gone(s.Waiting); n > 0 && s.Error != "" { // a writer that works may hold them
		loss = fmt.Sprintf("; %s of the waiting messages have already left the stream: raise its limits", fleet.Number(n))
	}
	s.Summary = summarize(s, &pos.State, lag, every > 0) + loss
	var conditions health.List
	switch {
	case s.Error != "" && (s.Overdue || now.Sub(failing) >= errorPatience):
		conditions.Add(health.SinkFailing.New("%s has been failing for %s: %s", s.Destination, fleet.Span(now.Sub(failing)), s.Error+loss))
	case s.Overdue:
		remedy := "check the load of the destination and of the hub"
		if !s.Writer {
			remedy = "see the status of the stream's leader"
		}
		conditions.Add(health.SinkBehind.New("%s is behind, with %s waiting for %s: %s", s.Destination, fleet.Number(s.Waiting), fleet.Span(lag), remedy))
	}
	for _, e := range pos.recent(now) {
		text := escape.Line(e.Text)
		s.Events = append(s.Events, fleet.SinkEvent{Time: e.Time, Kind: string(e.Kind), Text: text})
		age := max(now.Sub(e.Time), 0)
		c := e.Kind.code().New("%s ago, %s", fleet.Span(age), text).Occurred(e.Count, e.Time)
		if e.Note {
			c = c.AsNote()
		}
		conditions.Add(c)
	}
	s.SetConditions(conditions)
}

// code returns the kind of condition that an event raises.
func (k EventKind) code() health.Code {
	switch k {
	case Gap, PossibleGap, Missing, Lacking:
		return health.SinkGap
	case Recopy, Repeats, Doubles:
		return health.SinkRepeats
	case Restore, Refill, Returned, Rollback:
		return health.SinkRestore
	case Refused:
		return health.SinkRefused
	case Clock:
		return health.SinkClock
	}
	return health.Other
}

// summarize returns [fleet.Sink.Summary].
func summarize(s *fleet.Sink, state *State, lag time.Duration, files bool) string {
	line := "nothing waiting"
	if s.Committed.IsZero() {
		line = "no position yet"
	} else if s.Waiting > 0 {
		line = fmt.Sprintf("%s waiting for %s", fleet.Number(s.Waiting), fleet.Span(lag))
	}
	total := func(n uint64, what string) {
		if n > 0 {
			line += fmt.Sprintf(", %s %s", fleet.Number(n), what)
		}
	}
	total(s.Written, "written")
	total(s.Raw, "written raw")
	if files {
		total(s.Repeated, "skipped as repeats")
	} else {
		total(s.Repeated, "skipped (repeats, or dropped by a trigger)")
	}
	total(s.Missed, "missed")
	total(state.Control, "skipped as schedules or delete markers")
	total(state.NoEdge, "without an edge's name")
	switch {
	case s.Error != "":
		line += "; " + s.Error
	case !s.Writer && !s.Committed.IsZero():
		line += "; the stream's leader writes"
	}
	return line
}
