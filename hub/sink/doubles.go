package sink

import (
	"fmt"
	"hash/crc32"
	"maps"
	"strings"
	"time"

	"petiole/internal/fleet/plan"
)

// An edge can export a message a second time from another place: when a stream with sources is
// recreated, or when a rule with "changes" begins or ends. The message then has another ID, and becomes
// a second row. This file notices that. It does no I/O.

// maxExports bounds a position.
const maxExports = 4096

// capturePrefix begins the name of the stream behind an export by subject. That has no sources, and a
// rule takes over only its unsent messages.
const capturePrefix = "EXPORT_"

// exportMarks says how far the sink has read the streams of edges. The keys are "EDGE STREAM", and
// "EDGE " for the changes that rules send.
type exportMarks map[string]exportMark

type exportMark struct {
	Time     int64  `json:"time"`             // the latest; see [Place]
	Subjects uint64 `json:"subjects"`         // has the subjectBit of each row
	Sourced  uint64 `json:"sourced,omitzero"` // the sequence of the last message that a source has copied
}

func subjectBit(subject string) uint64 { return 1 << (crc32.ChecksumIEEE([]byte(subject)) % 64) }

// noteDoubles advances the marks over the rows of b, and reports those that may be doubles.
func (b *Batch) noteDoubles(now time.Time) {
	marks := exportMarks{}
	maps.Copy(marks, b.Position.State.Exports)
	e := Event{Time: now, Kind: Doubles}
	for i := range b.Rows {
		r := &b.Rows[i]
		if cause := marks.advance(r); cause != "" && e.Text == "" {
			e.First, e.Last = r.Seq, r.Seq
			e.Text = fmt.Sprintf("rows of edge %.80s around sequence %d may double earlier ones under other ids, because %s", r.Edge, r.Seq, cause)
		}
	}
	if len(marks) > 0 {
		b.Position.State.Exports = marks
	}
	if e.Text != "" {
		b.Report(e)
	}
}

// advance records a row. It returns why the row may be a double, or "".
func (marks exportMarks) advance(r *Row) (cause string) {
	at := &r.Place
	if at.Edge == "" || strings.HasPrefix(at.Stream, capturePrefix) || len(at.Edge)+len(at.Stream) > 512 || r.summary {
		return ""
	}
	changes := at.Edge + " "
	key := changes + at.Stream
	if strings.HasPrefix(at.Stream, plan.ReducedPrefix) {
		key = changes
	}
	mark, known := marks[key]
	if at.Time <= mark.Time || !known && len(marks) >= maxExports {
		return "" // a resent message keeps its ID
	}
	const remedy = ": take one row for each edge, time, subject and payload"
	switch { // a change has the time of its reading
	case key == changes && !known && marks.mayHave(r):
		cause = "a new rule sends changes among readings that were exported before" + remedy
	case key != changes && at.Time == marks[changes].Time:
		cause = "a rule has ended, and all its readings are sent" + remedy
		delete(marks, changes)
	case at.sourced && at.Seq <= mark.Sourced:
		cause = "its stream " + at.Stream + " was recreated or restored, and copies its sources again: take one row for each edge and header Nats-Stream-Source"
	}
	mark.Time = at.Time
	mark.Subjects |= subjectBit(r.Subject)
	if at.sourced {
		mark.Sourced = at.Seq
	}
	marks[key] = mark
	return cause
}

// mayHave reports whether a stream of r's edge may have had r's subject, and has reached its time.
func (marks exportMarks) mayHave(r *Row) bool {
	for key, mark := range marks {
		if strings.HasPrefix(key, r.Edge+" ") && r.Place.Time <= mark.Time && mark.Subjects&subjectBit(r.Subject) != 0 {
			return true
		}
	}
	return false
}
