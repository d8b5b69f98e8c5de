package sink

import (
	"hash/crc32"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
)

// An edge can export a message a second time from another place: when a source copies it again, or when a
// rule with "changes" begins or ends. The message then has another ID, and becomes a second row. This file
// notices that. It does no I/O.

const (
	mayDouble   = "may repeat earlier rows under other ids, which makes totals too high, because "
	oneOfEach   = ": in queries, take one row for each edge, time, subject and payload"
	maxSubjects = 64 // for each edge; further ones share the key otherSubjects

	otherSubjects = 0
)

var (
	ruleBegan = warning{Doubles, mayDouble + "a new rule sends changes among readings that were exported before" + oneOfEach}
	ruleEnded = warning{Doubles, mayDouble + "a rule has ended, and all its readings are sent" + oneOfEach}
	recopied  = warning{Doubles, mayDouble + "a source there was added or edited, or a stream was recreated or restored: " +
		"in queries, take one row for each edge, and for the stream and sequence with which the header Nats-Stream-Source begins"}
)

// lastCopied describes the last message that a source at an edge has copied.
type lastCopied struct {
	Seq      uint64 `json:"seq"`  // in the origin
	Time     int64  `json:"time"` // of the copy
	Identity string `json:"identity,omitempty"`
}

func isChange(stream string) bool { return strings.HasPrefix(stream, plan.ReducedPrefix) }

// subjectKey returns a key of e.Readings. Subjects may take half of the room for marks.
func (marks *exportPositions) subjectKey(e *edgePositions, name string) uint32 {
	key := max(crc32.ChecksumIEEE([]byte(name)), otherSubjects+1)
	if _, known := e.Readings[key]; known {
		return key
	}
	if len(e.Readings) >= maxSubjects || marks.size >= maxExportBytes/2 {
		return otherSubjects
	}
	marks.size += markBytes
	put(&e.Readings, key, 0)
	return key
}

// followRules compares readings and changes. A change has the time of its reading.
func (e *edgePositions) followRules(r *Row, key uint32) warning {
	at := &r.Place
	if isChange(at.Stream) {
		mark, known := e.Streams[at.Stream]
		// A resent change keeps its ID. Other subjects overtake a rule all the time, so only its first change counts for them.
		if at.Time > mark.Time && at.Time <= e.Readings[key] && (key != otherSubjects || !known) {
			return ruleBegan
		}
		return warning{}
	}
	put(&e.Readings, key, max(e.Readings[key], at.Time))
	for name, mark := range e.Streams { // also for resent readings, which a restored hub may have had only as changes
		if mark.Time == at.Time && mark.Subject == key && isChange(name) {
			delete(e.Streams, name)
			return ruleEnded
		}
	}
	return warning{}
}

// followSource compares a row's sequence in its origin with those that the edge has sent from there: through
// any source, or by exporting the origin itself. Call it before the row is recorded otherwise.
func (marks *exportPositions) followSource(e *edgePositions, at *Place, key uint32) (w warning) {
	from := parseCopied(at.source)
	if isChange(at.Stream) {
		return w
	}
	if from.seq == 0 {
		if _, known := e.Streams[at.Stream]; !known && e.Readings[key] != 0 {
			for source, mark := range e.Sources {
				if strings.HasPrefix(source, at.Stream+" ") && at.Seq <= mark.Seq {
					return recopied
				}
			}
		}
		return w
	}
	own, known := e.Sources[from.key]
	if at.Time < own.Time || at.Time == own.Time && from.seq <= own.Seq {
		return w // a resent message keeps its ID
	}
	for source, mark := range e.Sources {
		if !mark.covers(source, &from) {
			continue
		}
		if at.Time <= mark.Time && source != from.key {
			return warning{} // resent, from a source that was edited since
		}
		delete(e.Sources, source) // one event is enough
		w = recopied
	}
	if !known && e.Readings[key] != 0 && from.seq <= e.Streams[from.name].Seq {
		w = recopied
	}
	if known || marks.reserve(from.key+from.identity) {
		put(&e.Sources, from.key, lastCopied{from.seq, at.Time, strings.Clone(from.identity)})
	}
	return w
}

// covers reports whether the source with that key has passed a message, and selects it.
func (m *lastCopied) covers(source string, c *copied) bool {
	if c.seq > m.Seq || !strings.HasPrefix(source, c.name+" ") {
		return false
	}
	bothKnown := m.Identity != "" && c.identity != ""
	if bothKnown && m.Identity != c.identity {
		return false // a recreated origin has new messages
	}
	_, filters := splitKey(source)
	return source == c.key || slices.ContainsFunc(filters, func(filter string) bool { return subject.Matches(filter, c.subject) })
}
