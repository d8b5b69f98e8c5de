package link

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// What edges tell of themselves, at the hub. All of it is for display: nothing is decided by it.

// reported is what an edge has told on a connection.
type reported struct {
	wire    frame.ReportDecoder
	disk    *fleet.Disk
	errors  []fleet.Error
	exports []*report // by their numbers, less 1; nil: not told of
	clock   time.Time // what the edge's clock said
	at      time.Time // when it did
}

// told takes a report. Only one that cannot be decoded is an error: what is in it may be of
// later versions.
func (c *edgeConn) told(rest []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &c.reported
	doc, err := t.wire.Append(nil, rest)
	if err != nil {
		return err
	}
	var r report
	if json.Unmarshal(doc, &r) != nil {
		return nil
	}
	if r.Export < 0 || r.Export > frame.MaxOffers {
		return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("a report about export %d", r.Export)}
	}
	if r.Export == 0 {
		for i := range r.Errors {
			r.Errors[i].Text = readable(r.Errors[i].Text)
		}
		if r.Disk != nil {
			r.Disk.Limit = printable(r.Disk.Limit)
		}
		t.disk, t.errors, t.clock, t.at = r.Disk, r.Errors[:min(len(r.Errors), maxErrors)], r.Clock, time.Now()
		return nil
	}
	x := r.Is
	if x == nil {
		return nil
	}
	x.Stream, x.To, x.Error = printable(x.Stream), printable(x.To), readable(x.Error)
	x.Key, x.Carried, x.Replaced, x.Rejected = readable(x.Key), nil, nil, 0 // the hub adds these
	if x.Ledger != nil {
		x.SetLedger(*x.Ledger)
	}
	for i := range x.Subjects {
		x.Subjects[i] = printable(x.Subjects[i])
	}
	for len(t.exports) < r.Export {
		t.exports = append(t.exports, nil)
	}
	t.exports[r.Export-1] = &r
	return nil
}

// readable cleans a longer text of a peer.
func readable(s string) string {
	var clean strings.Builder
	for s != "" {
		part := cut(s, 128)
		clean.WriteString(printable(part))
		s = s[len(part):]
	}
	return clean.String()
}

// ahead returns how far the edge's clock is ahead of ours now.
func (t *reported) ahead(now time.Time, rtt time.Duration) time.Duration {
	if t.clock.IsZero() {
		return 0
	}
	// Both have gone on since, ours perhaps by a step.
	off := t.clock.Add(now.Sub(t.at) + rtt/2).Round(0).Sub(now.Round(0))
	return off.Round(100 * time.Millisecond)
}

// Fleet describes the edges that are connected.
func (h *Hub) Fleet(now time.Time) []fleet.Edge {
	h.mu.Lock()
	conns := make([]*edgeConn, 0, len(h.edges))
	for _, c := range h.edges {
		conns = append(conns, c)
	}
	h.mu.Unlock()
	list := make([]fleet.Edge, 0, len(conns))
	for _, c := range conns {
		list = append(list, c.fleet(now))
	}
	return list
}

func (c *edgeConn) fleet(now time.Time) fleet.Edge {
	e := fleet.Edge{
		Name: c.id.Name, ID: c.id.EdgeID, Account: c.id.Account, Version: c.hello.Software, Address: c.id.Addr,
		Online: true, Seen: now, RTT: c.conn.ConnectionStats().SmoothedRTT, Disk: fleet.Disk{Free: -1},
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &c.reported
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
	e.Exports = make([]fleet.Export, 0, max(len(t.exports), len(c.offers)))
	for _, r := range t.exports {
		if r == nil {
			continue
		}
		x := *r.Is
		x.Oldest = here(x.Oldest)
		if x.Ledger != nil {
			l := *x.Ledger
			l.Shift(-e.Clock.Round(time.Minute)) // a loss keeps its time from one look to the next
			if stored, ok := c.stored(&x); ok && r.Sending != nil && l.Waiting == 0 {
				l.Stored += stored - min(l.Stored, *r.Sending)
			}
			if x.SetLedger(l); x.Retired && l.Waiting == 0 && !l.Recent(now) {
				continue
			}
		}
		e.Exports = append(e.Exports, x)
	}
	for _, in := range c.offers {
		in.describe(now, &e)
	}
	return e
}

// stored returns how many messages the hub has of the stream that an export is sending. The caller
// holds c.mu.
func (c *edgeConn) stored(x *fleet.Export) (msgs uint64, ok bool) {
	var latest uint32
	for id, in := range c.offers {
		in.mu.Lock()
		if stream, to := in.names(); id > latest && in.target != nil && stream == x.Stream && to == x.To {
			latest, msgs = id, in.pos.Msgs
		}
		in.mu.Unlock()
	}
	return msgs, latest > 0
}

// names returns the offer's streams as a report has them.
func (in *intake) names() (stream, to string) {
	return printable(accounts.Label(in.o.Account, in.o.Stream)), printable(in.o.To)
}

// describe adds to an edge what the hub knows of one of its exports.
func (in *intake) describe(now time.Time, e *fleet.Edge) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.failed != nil && (in.failed.Code == frame.CodeNone || in.failed.Code == frame.CodeMoved) { // it is offered anew
		return
	}
	stream, to := in.names()
	var x *fleet.Export
	for i := range e.Exports {
		if e.Exports[i].Stream == stream && e.Exports[i].To == to && !e.Exports[i].Retired {
			x = &e.Exports[i]
		}
	}
	if x == nil { // the edge is older than reports, or has just come: what it had then is known
		e.Exports = append(e.Exports, fleet.Export{Stream: stream, To: to, Inferred: true})
		x = &e.Exports[len(e.Exports)-1]
		if in.pos.Through < in.o.Last {
			x.Waiting = in.o.Last - max(in.pos.Through, in.o.First-min(in.o.First, 1))
		}
	}
	if x.Ledger == nil { // an older edge does not count these
		x.Lost, x.Rejected = x.Lost+in.rejected, x.Rejected+in.rejected
	}
	x.Leaves, _ = in.meter.Rate(now)
	if x.Waiting == 0 {
		x.Comes = x.Leaves
	}
	if in.failed != nil {
		x.Error = in.failed.Error()
	}
}
