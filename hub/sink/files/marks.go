package files

import (
	"hash/fnv"
	"maps"
	"time"

	"petiole/hub/sink"
)

// Files have no key that could refuse a repeat, and reading them all for each row would be too slow. But
// an edge's messages nearly always arrive in order. So the position keeps a high-water mark for each
// stream of each edge. A row above its mark is new. The sink looks up the others in its files.

const (
	maxMarks = 40_000 // bounds a position; further streams share one mark
	// A snapshot of the marks is due after this time, or after this number of rows.
	snapshotAge, snapshotRows = time.Hour, 1_000_000
)

// mark has the highest sequence and the latest time of some rows; see [sink.Place].
type mark struct {
	Seq  uint64 `json:"s"`
	Time int64  `json:"t"`
}

func (m mark) covers(p *sink.Place) bool { return p.Seq <= m.Seq && p.Time <= m.Time }

// marks has a mark for each stream of an edge, and one for the whole edge. The keys are hashes.
type marks map[uint64]mark

const sharedMark = 0

func keysOf(p *sink.Place) (edge, stream uint64) {
	h := fnv.New64a()
	h.Write([]byte(p.Edge))
	edge = h.Sum64()
	h.Write([]byte("\x00" + p.Stream))
	return edge, h.Sum64()
}

// covers reports whether the marked rows may include one from p. A new stream of an edge may be the
// mirror or the restored copy of another, so the edge's mark counts until the stream has its own.
func (ms marks) covers(p *sink.Place) (covered, byStream bool) {
	edge, stream := keysOf(p)
	if m, ok := ms[stream]; ok {
		return m.covers(p), true
	}
	return ms[edge].covers(p) || ms[sharedMark].covers(p), false
}

func (ms marks) raise(p *sink.Place) {
	edge, stream := keysOf(p)
	for _, key := range []uint64{edge, stream} {
		if _, ok := ms[key]; !ok && len(ms) >= maxMarks {
			key = sharedMark
		}
		ms[key] = mark{max(ms[key].Seq, p.Seq), max(ms[key].Time, p.Time)}
	}
}

// snapshot has the marks of the files up to a number.
type snapshot struct {
	Marks marks     `json:"marks,omitempty"`
	File  uint64    `json:"file"`
	Rows  uint64    `json:"rows"`
	Time  time.Time `json:"time"`
}

// history has the current marks and two snapshots. Two sources with filters copy one stream a little out
// of order. The older snapshot shows that only recent files can have such a row.
type history struct {
	Marks marks    `json:"marks,omitempty"`
	Newer snapshot `json:"newer,omitzero"`
	Older snapshot `json:"older,omitzero"`
}

// after returns the history of r once rows are in a further file.
func (h history) after(r *record, rows []*sink.Row, now time.Time) history {
	written := r.Written + r.Raw
	if now.Sub(h.Newer.Time).Abs() >= snapshotAge || written-h.Newer.Rows >= snapshotRows {
		h.Older, h.Newer = h.Newer, snapshot{h.Marks, r.File.Number, written, now.UTC()}
	}
	raised := make(marks, len(h.Marks))
	maps.Copy(raised, h.Marks)
	for _, row := range rows {
		raised.raise(&row.Place)
	}
	h.Marks = raised
	return h
}
