package transfer

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// ExportStatus is a snapshot of one export at the edge.
type ExportStatus struct {
	Account string `json:"account,omitempty"` // the stream's account
	Stream  string `json:"stream"`
	// Subjects are the subjects of an export by subject. Stream is then their current stream.
	Subjects []string `json:"subjects,omitempty"`
	Except   []string `json:"except,omitempty"` // the parts of Subjects that it leaves out
	// Overlaps lists the streams that block the export by covering only part of a subject.
	Overlaps    []string `json:"overlaps,omitempty"`
	To          string   `json:"to"`
	Active      bool     `json:"active"`      // accepted by the hub, batches flow
	First       uint64   `json:"first"`       // first sequence held here
	Last        uint64   `json:"last"`        // last durable sequence here
	Through     uint64   `json:"through"`     // hub holds everything up to here
	Incarnation uint64   `json:"incarnation"` // starts at 1 and rises when the stream diverges from the hub (see frame.Generation); 0 if the export has not started
	Base        uint64   `json:"base"`
	Regressions uint64   `json:"regressions"` // number of times that the stream diverged from the hub, because it lost its newest messages or was restored
	LagMsgs     uint64   `json:"lag_msgs"`    // messages that wait for the hub
	// LagBytes estimates the bytes of the messages in LagMsgs, from the stream's average message
	// size.
	LagBytes uint64 `json:"lag_bytes"`
	// LagAge is the age of the oldest message that the hub does not have.
	LagAge      time.Duration `json:"lag_age_ns"`
	InFlight    int64         `json:"in_flight_bytes"`
	MsgRate     float64       `json:"msgs_per_second"`
	ByteRate    float64       `json:"bytes_per_second"`
	Sent        uint64        `json:"msgs_acknowledged"` // messages acknowledged since this process started
	Gaps        uint64        `json:"gaps"`              // ranges of messages lost before they were sent
	GapMsgs     uint64        `json:"gap_msgs"`          // number of sequences in these ranges
	DamagedMsgs uint64        `json:"damaged_msgs"`      // those of GapMsgs that were damaged on disk
	// DroppedMsgs counts the messages that limits, purges and deletions removed before the hub had them.
	DroppedMsgs   uint64    `json:"dropped_msgs"`
	Failing       bool      `json:"failing"` // LastError currently blocks the export; otherwise that error is past
	LastError     string    `json:"last_error,omitempty"`
	LastErrorTime time.Time `json:"last_error_time,omitzero"`
	Paused        string    `json:"paused,omitempty"` // as in [fleet.Export]
	// Linger is how long the export collects messages.
	Linger time.Duration `json:"linger_ns,omitempty"`
	// Advice names something that works as configured, but may not be what the operator wants.
	Advice string `json:"advice,omitempty"`
	// Duplicates is nil unless the export has duplicate_window.
	Duplicates *Duplicates `json:"duplicates,omitempty"`
	// Ledger has the counts since the export began. LagMsgs and DroppedMsgs summarize it.
	Ledger fleet.Ledger `json:"ledger"`
	fleet.Activity
	// Reduce is the rule, in the row of its readings.
	Reduce string `json:"reduce,omitempty"`
	// Retired is as in [fleet.Export].
	Retired bool `json:"retired,omitempty"`
	// StreamMissing and Audit are as in [fleet.Export].
	StreamMissing bool         `json:"stream_missing,omitempty"`
	Audit         *fleet.Audit `json:"-"`
	// HubRefuses says that the export is failing for a cause at the hub.
	HubRefuses bool `json:"-"`
	// Displaced is set if LastError reports an uncounted loss, which blocks nothing. It has the exporter's own last error.
	Displaced *fleet.Error `json:"-"`

	view *export.View // nil in a status that was decoded from JSON
}

// View returns the ledger's details. It returns nil for a status that was decoded from JSON.
func (s *ExportStatus) View() *export.View { return s.view }

// Lost returns how many messages the hub does not have and will not get.
func (s *ExportStatus) Lost() uint64 { return s.Ledger.Lost.Total().Msgs }

// Label returns the export's configured subjects or stream.
func (s *ExportStatus) Label() string { return exportLabel(s.Account, s.Stream, s.Subjects) }

// status returns a snapshot without the ledger. counted is the ledger's position.
func (x *exporter) status(now time.Time, counted uint64) ExportStatus {
	x.mu.Lock()
	src := x.src
	st := ExportStatus{
		Account: x.conf.Account, Stream: cmp.Or(x.conf.Stream, x.found.Stream), Subjects: x.conf.Subjects, Except: x.conf.set().Holes(), Overlaps: x.found.Overlaps,
		To: x.conf.To, Active: x.active, Through: x.through, Paused: x.paused, Linger: x.lingerTime(x.src),
		Incarnation: frame.Generation(x.state.Incarnation), Base: x.state.Base, Regressions: x.state.Regressions,
		Sent: x.sent, Gaps: x.gaps, GapMsgs: x.gapped, DamagedMsgs: x.damaged, Failing: x.failing || x.copied, LastError: x.err, LastErrorTime: x.errTime,
	}
	if x.recalled && x.conf.Reduce == "" { // the exporter does not sync its position, so a power cut sets it back further
		st.Through = max(st.Through, counted)
	}
	if x.win != nil {
		st.InFlight, _ = x.win.InFlight()
	}
	st.HubRefuses = x.failing && x.refused
	st.Expect, st.Reduce = x.conf.Expect, x.conf.Reduce
	st.MsgRate, st.ByteRate = x.meter.Rate(now)
	x.mu.Unlock()
	st.Sources, st.Census = x.feed.Summary()
	st.StreamMissing = x.lacksStream(now)
	if o := x.awaited(); o != nil {
		o.mu.Lock()
		st.Paused = o.paused
		o.mu.Unlock()
	}
	if src == nil {
		if len(st.Overlaps) > 0 {
			st.Failing, st.LastError = true, x.conf.overlap(st.Overlaps, "")
		}
		return st
	}
	have := src.DurableState()
	st.First, st.Last, st.Advice = have.First, have.Last, x.advice(src, st.Through)
	st.Duplicates = x.duplicates(src)
	return st
}

// IntakeStatus is one export of a connected edge, as the hub sees it.
type IntakeStatus struct {
	Account     string  `json:"account,omitempty"` // the stream's account at the edge
	Stream      string  `json:"stream"`            // the edge's stream
	To          string  `json:"to"`                // the hub's stream
	UID         string  `json:"uid"`
	Incarnation uint64  `json:"incarnation"`
	Through     uint64  `json:"through"`
	Msgs        uint64  `json:"msgs"`     // total messages received
	GapMsgs     uint64  `json:"gap_msgs"` // sequences received as gaps
	MsgRate     float64 `json:"msgs_per_second"`
	ByteRate    float64 `json:"bytes_per_second"`
	Error       string  `json:"error,omitempty"`
	// Namesake is another connected edge with the same name that fills the same stream.
	Namesake string `json:"namesake,omitempty"`
}

// Label returns the name of the edge's stream, qualified by its account.
func (x *IntakeStatus) Label() string { return accounts.Label(x.Account, x.Stream) }

// Status describes the edge's exports, sorted by their stream at the hub.
func (c *Receiver) Status(now time.Time) []IntakeStatus {
	list := []IntakeStatus{}
	for _, in := range c.intakes() {
		list = append(list, in.status(now))
	}
	slices.SortFunc(list, func(a, b IntakeStatus) int {
		return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.Label(), b.Label()))
	})
	return list
}

func (in *intake) status(now time.Time) IntakeStatus {
	in.mu.Lock()
	defer in.mu.Unlock()
	x := IntakeStatus{
		Account: display.Printable(in.o.Account), Stream: display.Printable(in.o.Stream), To: display.Printable(in.o.To), UID: in.o.UID.String(),
		Incarnation: frame.Generation(in.pos.Incarnation), Through: in.pos.Through, Msgs: in.pos.Msgs, GapMsgs: in.pos.Gaps,
	}
	x.MsgRate, x.ByteRate = in.meter.Rate(now)
	if in.failed != nil && in.failed.Code != frame.CodeNone {
		x.Error = in.failed.Error()
	}
	return x
}

// Stored returns how many messages the hub has of the stream that an export is sending.
func (c *Receiver) Stored(x *fleet.Export) (msgs uint64, ok bool) {
	var latest uint32
	list, over := c.intakes(), c.s.Context().Err() != nil
	if over { // the offers have ended with the link, and their positions are the last word
		c.mu.Lock()
		list = append(list, c.ended...)
		c.mu.Unlock()
	}
	for _, in := range list {
		in.mu.Lock()
		if stream, to := in.names(); in.o.ID > latest && (in.target != nil || over && in.accepted) && stream == x.Stream && to == x.To {
			latest, msgs = in.o.ID, in.pos.Msgs
		}
		in.mu.Unlock()
	}
	return msgs, latest > 0
}

// names returns the offer's stream names in the form that reports use.
func (in *intake) names() (stream, to string) {
	return display.Printable(accounts.Label(in.o.Account, in.o.Stream)), display.Printable(in.o.To)
}

// Describe adds the hub's own data on the edge's exports to e.
func (c *Receiver) Describe(now time.Time, e *fleet.Edge) {
	for _, in := range c.intakes() {
		in.describe(now, e)
	}
	c.arrivals.describe(e)
}

// describe adds the hub's own data on one export to e.
func (in *intake) describe(now time.Time, e *fleet.Edge) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.failed != nil && (in.failed.Code == frame.CodeNone || in.failed.Code == frame.CodeMoved) { // this is no failure to show: the edge offers the export again
		return
	}
	stream, to := in.names()
	var x *fleet.Export
	for i := range e.Exports {
		if e.Exports[i].Stream == stream && e.Exports[i].To == to && !e.Exports[i].Retired {
			x = &e.Exports[i]
		}
	}
	if x == nil { // no report yet: infer the backlog from the offer
		e.Exports = append(e.Exports, fleet.Export{Stream: stream, To: to, Inferred: true})
		x = &e.Exports[len(e.Exports)-1]
		if in.pos.Through < in.o.Last {
			x.Waiting = in.o.Last - max(in.pos.Through, in.o.First-min(in.o.First, 1))
		}
	}
	if in.fresh.After(x.LastMessage) {
		x.LastMessage = in.fresh
	}
	x.Leaves, _ = in.meter.Rate(now)
	if x.Waiting == 0 {
		x.Comes = x.Leaves
	}
	if in.failed != nil {
		x.Error = in.failed.Error()
	}
}
