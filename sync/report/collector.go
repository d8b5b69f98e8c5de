package report

import (
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
	"petiole/sync/session"
	"petiole/sync/transfer"
)

// What edges tell of themselves, at the hub. All of it is for display: nothing is decided by it.

// Collector is what an edge has told on a connection.
type Collector struct {
	mu      sync.Mutex
	wire    frame.ReportDecoder
	disk    *fleet.Disk
	errors  []fleet.Error
	exports []*document // by their numbers, less 1; nil: not told of
	clock   time.Time   // what the edge's clock said
	at      time.Time   // when it did
}

// Attach registers the collector with a session.
func (t *Collector) Attach(s *session.Session) {
	s.Register(session.Service{Feature: frame.FeatureReport, Frames: map[frame.Type]func([]byte) error{frame.TypeReport: t.onReport}})
}

// onReport takes a report. Only one that cannot be decoded is an error: what is in it may be of
// later versions.
func (t *Collector) onReport(rest []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	doc, err := t.wire.Append(nil, rest)
	if err != nil {
		return err
	}
	var r document
	if json.Unmarshal(doc, &r) != nil {
		return nil
	}
	if r.Export < 0 || r.Export > frame.MaxOffers {
		return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("a report about export %d", r.Export)}
	}
	if r.Export == 0 {
		for i := range r.Errors {
			r.Errors[i].Text = display.Readable(r.Errors[i].Text)
		}
		if r.Disk != nil {
			r.Disk.Limit = display.Printable(r.Disk.Limit)
		}
		t.disk, t.errors, t.clock, t.at = r.Disk, r.Errors[:min(len(r.Errors), maxErrors)], r.Clock, time.Now()
		return nil
	}
	x := r.Is
	if x == nil {
		return nil
	}
	x.Stream, x.To, x.Error = display.Printable(x.Stream), display.Printable(x.To), display.Readable(x.Error)
	x.Key, x.Carried, x.Replaced, x.Rejected = display.Readable(x.Key), nil, nil, 0 // the hub adds these
	if x.Ledger != nil {
		x.SetLedger(*x.Ledger)
	}
	for i := range x.Subjects {
		x.Subjects[i] = display.Printable(x.Subjects[i])
	}
	for len(t.exports) < r.Export {
		t.exports = append(t.exports, nil)
	}
	t.exports[r.Export-1] = &r
	return nil
}

// ahead returns how far the edge's clock is ahead of ours now.
func (t *Collector) ahead(now time.Time, rtt time.Duration) time.Duration {
	if t.clock.IsZero() {
		return 0
	}
	// Both have gone on since, ours perhaps by a step.
	off := t.clock.Add(now.Sub(t.at) + rtt/2).Round(0).Sub(now.Round(0))
	return off.Round(100 * time.Millisecond)
}

// Describe completes e, whose RTT is set, from the reports and from the edge's receiver.
func (t *Collector) Describe(e *fleet.Edge, c *transfer.Receiver, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.Clock = t.ahead(now, e.RTT)
	if t.disk != nil {
		e.Disk = *t.disk
	}
	here := func(at time.Time) time.Time { // by our clock
		if at.IsZero() {
			return at
		}
		return at.Add(-e.Clock)
	}
	for _, err := range t.errors {
		e.Errors = append(e.Errors, fleet.Error{Time: here(err.Time), Text: err.Text})
	}
	e.Exports = make([]fleet.Export, 0, len(t.exports))
	for _, r := range t.exports {
		if r == nil {
			continue
		}
		x := *r.Is
		x.Oldest = here(x.Oldest)
		if x.Ledger != nil {
			l := *x.Ledger
			l.Shift(-e.Clock.Round(time.Minute)) // a loss keeps its time from one look to the next
			if stored, ok := c.Stored(&x); ok && r.Sending != nil && l.Waiting == 0 {
				l.Stored += stored - min(l.Stored, *r.Sending)
			}
			if x.SetLedger(l); x.Retired && l.Waiting == 0 && !l.Recent(now) {
				continue
			}
		}
		e.Exports = append(e.Exports, x)
	}
	c.Describe(now, e)
}
