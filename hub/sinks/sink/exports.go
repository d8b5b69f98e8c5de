package sink

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"
)

// This file keeps the marks by which doubles.go and clocks.go judge an edge's rows. It does no I/O.

const (
	maxExportBytes = 4 << 20 // bounds the saved marks; rows that need further ones are not judged
	markBytes      = 80      // about what a mark takes, besides its key
	maxMarkKey     = 1024    // bytes

	// Marks are saved with each commit while they are small, and otherwise when the rows since have paid for
	// them, or after a heartbeat. So a row's cost does not grow with the fleet.
	freeExportBytes, exportBytesPerRow = 1024, 64
	maxUnsavedRows                     = maxExportBytes / exportBytesPerRow

	warnEvery = time.Hour // for one edge and one cause
)

// exportPositions says how far the sink has read what edges export. It is the content of [Position.Exports].
type exportPositions struct {
	Through uint64                    `json:"through"` // the position's sequence when the marks were saved
	Edges   map[string]*edgePositions `json:"edges,omitempty"`
	// Rosters belongs to the periods. It is here because it grows with the fleet too.
	Rosters map[string]roster `json:"rosters,omitempty"`
	// Survey is nil until an [Indexer] has made one.
	Survey *Survey `json:"survey,omitempty"`

	size   int // about that of the JSON
	saved  time.Time
	urgent bool // the next commit must save the marks, because the stream cannot give them again
}

type edgePositions struct {
	Streams  map[string]streamPosition `json:"streams,omitempty"`  // by name
	Sources  map[string]lastCopied     `json:"sources,omitempty"`  // by the keys of [sourcePositions]
	Readings map[uint32]int64          `json:"readings,omitempty"` // by subjectKey: the latest time of a row that no rule has sent
	Prefixes []string                  `json:"prefixes,omitempty"` // oldest first; see prefixes.go

	warned map[warning]time.Time
}

type streamPosition struct {
	Seq     uint64 `json:"seq"`              // of the last row
	Time    int64  `json:"time"`             // the latest; see [Place]
	First   uint64 `json:"first"`            // the first sequence with that time
	Subject uint32 `json:"subject,omitzero"` // the subjectKey of the latest change

	stored time.Time // of the last row
	stood  int       // how often the time has stood still while the hub's went on
}

// warning is the event for a row. Its text follows the edge's name and the sequence.
type warning struct {
	kind EventKind
	text string
}

// decodeExports takes unreadable marks for none.
func decodeExports(saved []byte) *exportPositions {
	marks := &exportPositions{size: len(saved)}
	if json.Unmarshal(saved, marks) != nil {
		return &exportPositions{}
	}
	return marks
}

// note advances the marks over the rows of b, and adds their events. If the marks are due, it saves them in b.
func (marks *exportPositions) note(b *Batch, now time.Time) {
	for i := range b.Rows {
		r := &b.Rows[i]
		w := marks.advance(r)
		if w.kind != "" && marks.Edges[r.Edge].warn(w, now) {
			b.Report(Event{
				Time:  now,
				Kind:  w.kind,
				First: r.Seq,
				Last:  r.Seq,
				Text:  fmt.Sprintf("rows of edge %.80s around sequence %d %s", r.Edge, r.Seq, w.text),
			})
		}
	}
	p := &b.Position
	unsaved := int(min(p.Sequence-marks.Through, maxUnsavedRows)) // after a rewind, the difference wraps around
	cheap := marks.size <= freeExportBytes+unsaved*exportBytesPerRow
	overdue := now.Sub(marks.saved).Abs() >= heartbeat
	if len(b.Events) > 0 || marks.urgent || (unsaved > 0 && (cheap || overdue)) {
		marks.save(p, now)
	}
}

func (marks *exportPositions) save(p *Position, now time.Time) {
	marks.Through, marks.saved, marks.urgent = p.Sequence, now, false
	p.Exports, _ = json.Marshal(marks) // cannot fail for strings and numbers
	marks.size = len(p.Exports)
}

// warn records w, and reports whether it is due.
func (e *edgePositions) warn(w warning, now time.Time) bool {
	if now.Sub(e.warned[w]).Abs() < warnEvery {
		return false
	}
	put(&e.warned, w, now)
	return true
}

// advance records a row. It returns a warning, or the zero value.
func (marks *exportPositions) advance(r *Row) warning {
	at := &r.Place
	if at.Edge == "" || r.summary {
		return warning{}
	}
	e := marks.of(at.Edge)
	if e == nil {
		return warning{}
	}
	mark, known := e.Streams[at.Stream]
	if !known && !marks.reserve(at.Stream) {
		return warning{}
	}
	key := marks.subjectKey(e, r.Subject)
	copies := marks.followSource(e, at, key)
	rules := e.followRules(r, key)
	clock := mark.followClock(r)
	if at.Time > mark.Time {
		mark.Time, mark.First = at.Time, at.Seq
	}
	if at.Time == mark.Time && isChange(at.Stream) {
		mark.Subject = key
	}
	mark.Seq, mark.stored = at.Seq, r.Stored
	put(&e.Streams, at.Stream, mark)
	return cmp.Or(copies, rules, clock)
}

// of returns the marks of an edge, or nil if there is no room for new ones.
func (marks *exportPositions) of(edge string) *edgePositions {
	if marks.Edges[edge] == nil && marks.reserve(edge) {
		put(&marks.Edges, edge, &edgePositions{})
	}
	return marks.Edges[edge]
}

// reserve counts a new mark, and reports whether there is room for it.
func (marks *exportPositions) reserve(key string) bool {
	if len(key) > maxMarkKey || marks.size >= maxExportBytes {
		return false
	}
	marks.size += markBytes + len(key)
	return true
}

// put also makes the map.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}
