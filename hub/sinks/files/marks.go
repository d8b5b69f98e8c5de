package files

import (
	"hash/fnv"
	"maps"
	"time"

	"petiole/hub/sinks/sink"
)

// Files have no key that could refuse a repeat, and reading them all for each row would be too slow. But
// an edge's messages nearly always arrive in order. So the position keeps a high-water mark for each
// stream of each edge. A row above its mark is new. The sink looks up the others in its files.

const (
	maxMarks = 40_000 // bounds a position; further streams share one mark
	// A snapshot of the marks is due after this time, or after this number of rows.
	snapshotAge, snapshotRows = time.Hour, 1_000_000
)

// highest has the highest sequence and the latest time of some rows; see [sink.Place].
type highest struct {
	Seq  uint64 `json:"s"`
	Time int64  `json:"t"`
	// Streams counts an edge's streams. A stream's mark has that count from when it last passed the edge's.
	Streams uint64 `json:"n,omitzero"`
	Overlap bool   `json:"o,omitzero"` // one stream of the edge has repeated a row of another
}

func (m highest) covers(p *sink.Place) bool { return p.Seq <= m.Seq && p.Time <= m.Time }

// highestByStream has a mark for each stream of an edge, and one for the whole edge. The keys are hashes.
type highestByStream map[uint64]highest

const sharedMark = 0

func keysOf(p *sink.Place) (edge, stream uint64) {
	h := fnv.New64a()
	h.Write([]byte(p.Edge))
	edge = h.Sum64()
	h.Write([]byte("\x00" + p.Stream))
	return edge, h.Sum64()
}

// covers reports whether the rows of p's stream may include one from p. With wide, all rows of its edge count.
func (ms highestByStream) covers(p *sink.Place, wide bool) bool {
	edge, stream := keysOf(p)
	return ms[stream].covers(p) || wide && (ms[edge].covers(p) || ms[sharedMark].covers(p))
}

// overlap reports whether p's stream may have the messages of another, as its mirror or its restored copy, and
// whether that has happened at this edge. A new stream puts all of its edge in doubt, each until it passes the edge's mark.
func (ms highestByStream) overlap(p *sink.Place) (possible, seen bool) {
	edge, stream := keysOf(p)
	own, known := ms[stream]
	return !known || ms[edge].Overlap || own.Streams != ms[edge].Streams, ms[edge].Overlap
}

// raise records a row. repeat says that an earlier row has its ID.
func (ms highestByStream) raise(p *sink.Place, repeat bool) {
	edge, stream := keysOf(p)
	all := ms[edge]
	own, known := ms[stream]
	if !known {
		all.Streams++
	}
	if !all.covers(p) {
		own.Streams = all.Streams
	}
	all.Overlap = all.Overlap || repeat && !own.covers(p)
	ms.put(edge, all, p)
	ms.put(stream, own, p)
}

func (ms highestByStream) put(key uint64, m highest, p *sink.Place) {
	if _, ok := ms[key]; !ok && len(ms) >= maxMarks {
		key, m = sharedMark, ms[sharedMark]
	}
	m.Seq, m.Time = max(m.Seq, p.Seq), max(m.Time, p.Time)
	ms[key] = m
}

// snapshot has the marks of the files up to a number.
type snapshot struct {
	Marks highestByStream `json:"marks,omitempty"`
	File  uint64          `json:"file"`
	Rows  uint64          `json:"rows"`
	Time  time.Time       `json:"time"`
}

// history has the current marks and two snapshots. Two sources with filters copy one stream a little out
// of order. The older snapshot shows that only recent files can have such a row.
type history struct {
	Marks highestByStream `json:"marks,omitempty"`
	Newer snapshot        `json:"newer,omitzero"`
	Older snapshot        `json:"older,omitzero"`
}

// after returns the history of r once rows, those of b that are no repeats, are in a further file.
func (h history) after(r *record, b *sink.Batch, rows []*sink.Row, now time.Time) history {
	written := r.Written + r.Raw
	if now.Sub(h.Newer.Time).Abs() >= snapshotAge || written-h.Newer.Rows >= snapshotRows {
		h.Older, h.Newer = h.Newer, snapshot{h.Marks, r.File.Number, written, now.UTC()}
	}
	raised := make(highestByStream, len(h.Marks))
	maps.Copy(raised, h.Marks)
	for i := range b.Rows {
		repeat := len(rows) == 0 || rows[0] != &b.Rows[i]
		if !repeat {
			rows = rows[1:]
		}
		raised.raise(&b.Rows[i].Place, repeat)
	}
	h.Marks = raised
	return h
}
