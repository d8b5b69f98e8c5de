package fleet

import (
	"encoding/json"
	"time"

	"petiole/internal/base/health"
)

// The hub asks its edges whether they have delivered all that they had acknowledged by a time. A yes is a watermark.
// Package completeness turns watermarks into complete periods. All times here are the hub's.

// WatermarkNotice is that question.
type WatermarkNotice struct {
	Time  time.Time `json:"time"`
	Links []Link    `json:"links"` // whom to ask; Connected does not matter
}

// Watermark is an export's latest answer on a connection.
type Watermark struct {
	// Asked is the time of the question, or [Watermarking.Final].
	Asked time.Time `json:"asked"`
	// Through is at most Asked. Each message that was acknowledged before it is at the hub, or counts as lost in
	// the same report. For a rule's readings, that holds for their results.
	Through time.Time `json:"through"`
	// Mistimed is the latest question before which a message was stored with a time that is over a minute off.
	Mistimed time.Time `json:"mistimed,omitzero"`
	// Basis is nil unless the edge is a site. Through then also holds for the site's edges, apart from its periods.
	Basis *Basis `json:"basis,omitempty"`
}

// Basis is what a site's completeness logs said before the site noted the sequences for a watermark. A value is never changed.
type Basis struct {
	Completeness int `json:"books,omitempty"` // one for each edge and exported stream
	// Periods has the times that are not plainly complete, by the site's clock. Package completeness encodes them.
	Periods []json.RawMessage `json:"periods,omitempty"`
	// Reopens says that earlier watermarks no longer hold beyond this one, because an edge is new or has returned.
	Reopens bool `json:"reopens,omitempty"`
	// Trimmed says that a stream which edges fill had removed messages before its export began.
	Trimmed bool `json:"trimmed,omitempty"`
	// Delay says why the watermark falls short of the question. Brief says that this should end within seconds.
	Delay string `json:"delay,omitempty"`
	Brief bool   `json:"brief,omitempty"`
	// Void says that the site cannot use its completeness logs. Only Delay is then valid, and the watermark proves nothing.
	Void bool `json:"void,omitempty"`
}

// Watermarking is what a connection says about its watermarks as a whole. It is zero before the welcome.
type Watermarking struct {
	// Whole says that the reports of all exports have arrived. So the edge has nothing for any other stream.
	Whole bool `json:"whole,omitempty"`
	// Final is when the last report of a clean stop arrived. The edge has acknowledged nothing after that report.
	Final time.Time `json:"final,omitzero"`
}

// Completeness summarizes an edge's completeness log for one stream of the hub.
type Completeness struct {
	Stream string `json:"stream"`
	// Through is the time from which the edge waits. It is zero before the first watermark, and if Ended is true.
	Through  time.Time `json:"complete_through,omitzero"`
	Ended    bool      `json:"ended,omitempty"` // no computer exports to the stream any more
	OpenGaps int       `json:"open_gaps"`
	// Alarm describes the latest open gap that nobody has acknowledged.
	Alarm *health.Condition `json:"alarm,omitempty"`
	// Late describes the latest messages that have arrived for closed time. The event may have expired.
	Late *health.Condition `json:"late,omitempty"`
	// SharedWith is another name under which one of the edge's stores has run. The ledgers of both count its messages.
	SharedWith string `json:"shared_with,omitempty"`
	// MaySignOff says that this computer has left with nothing to deliver, or no longer exports to the stream.
	MaySignOff bool `json:"may_sign_off,omitempty"`
}

// withGaps adds the alarms of gaps to the losses in the ledgers. A recent loss speaks for the gaps of its stream.
func (e *Edge) withGaps(losses health.List) health.List {
	for _, b := range e.Completeness {
		covers := func(c health.Condition) bool {
			return (c.Code == health.ExportLost || c.Code == health.ExportDamaged) && c.Object.Name == b.Stream && !e.Acks.Cover(c)
		}
		if b.Alarm != nil && len(losses.Filter(covers)) == 0 {
			losses.Add(*b.Alarm)
		}
	}
	return losses
}

// WaitsSince returns the earliest of the last watermarks of the edge's streams, or zero if it has none.
func (e *Edge) WaitsSince() (since time.Time) {
	for i := range e.Completeness {
		if watermark := e.Completeness[i].Through; !watermark.IsZero() && (since.IsZero() || watermark.Before(since)) {
			since = watermark
		}
	}
	return since
}
