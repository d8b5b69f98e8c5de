package completeness

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// A watermark changes only the end of a log. This file sets the rest apart, so that a reader handles it only once.

// recentFor is how long before the last watermark a finding stays out of the past. Most questions concern that time.
const recentFor = 7 * day

// Past is the old part of a split statement. It never changes, so goroutines share it.
type Past struct {
	// ID is a digest of all that decides the periods before Until.
	ID uint64 `json:"id"`
	// Until is the end of a plainly complete period. The rest of the statement decides the later ones.
	Until    time.Time `json:"until"`
	Findings []Finding `json:"findings,omitempty"` // empty if the reader knows the ID
	Closures []Closure `json:"closures,omitempty"` // all of them, because their order counts
}

// Whole returns the statement with its past put back.
func (s Statement) Whole() Statement {
	if p := s.Past; p != nil {
		s.Findings, s.Closures, s.Past = slices.Concat(p.Findings, s.Findings), p.Closures, nil
	}
	return s
}

// Split returns the log's statement with its [Past] set apart, if it has one. The past is built once for each
// [Event], and each week.
func (b *Log) Split() Statement {
	s := b.ofLines()
	if !b.memo.split.fits(&s) {
		b.memo.split = b.newSplit(&s)
	}
	split := b.memo.split
	s.Findings = slices.Concat(split.findings, slices.DeleteFunc(s.Findings, split.takes))
	s.Closures, s.Past = split.closures, split.past
	return s
}

// split divides a log's gaps and closures at one time.
type split struct {
	past     *Past // nil if all is recent
	findings []Finding
	closures []Closure

	// Lines can change without an event. So these have what the past has taken from them.
	horizon, began time.Time
	taken          []Finding
}

// newSplit takes the result of [Log.ofLines].
func (b *Log) newSplit(lines *Statement) *split {
	whole := b.Statement()
	x := &split{findings: b.recorded(), closures: whole.Closures, horizon: lines.horizon(), began: b.Began}
	cut := whole.cutBefore(x.horizon)
	x.past = &Past{Until: cut, Closures: whole.Closures}
	x.past.Findings = filter(whole.Findings, x.takes)
	doc, err := json.Marshal([]any{x.began, x.past})
	if err != nil || len(x.past.Findings) == 0 {
		x.past = nil
		return x
	}
	digest := sha256.Sum256(doc)
	x.past.ID = binary.BigEndian.Uint64(digest[:])
	x.taken = filter(lines.Findings, x.takes)
	x.findings = filter(x.findings, func(f Finding) bool { return !x.takes(f) })
	x.closures = filter(x.closures, func(c Closure) bool { return c.endsAfter(cut) })
	return x
}

// takes reports whether a finding belongs to the past.
func (x *split) takes(f Finding) bool { return x.past != nil && f.Since.Before(x.past.Until) }

// fits reports whether the split, which may be nil, still holds for a result of [Log.ofLines].
func (x *split) fits(lines *Statement) bool {
	if x == nil || lines.horizon().Sub(x.horizon).Abs() >= recentFor {
		return false
	}
	samePast := lines.Began.Equal(x.began) && slices.Equal(filter(lines.Findings, x.takes), x.taken)
	return samePast && !slices.ContainsFunc(lines.Pending, x.takes)
}

// horizon returns the latest time at which the past may end.
func (s *Statement) horizon() (t time.Time) {
	for _, watermark := range s.Watermarks {
		t = fleet.Later(t, watermark)
	}
	for i := range s.Pending {
		t = fleet.Earlier(t, s.Pending[i].Since)
	}
	return t.Add(-recentFor)
}

// filter returns a new list of the elements that keep selects.
func filter[T any](list []T, keep func(T) bool) (kept []T) {
	for _, v := range list {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}

// Pasts has the pasts that a reader knows, by their IDs. It is never changed.
type Pasts map[uint64]*Past

// IDs returns [Query.Pasts].
func (known Pasts) IDs() []uint64 { return slices.Sorted(maps.Keys(known)) }

// Complete puts the known pasts into the statements that only name them. It returns the pasts of all statements.
func (known Pasts) Complete(lists ...[]Statement) Pasts {
	next := make(Pasts, len(known))
	for _, list := range lists {
		for i := range list {
			s := &list[i]
			if s.Past == nil {
				continue
			}
			if len(s.Past.Findings) == 0 {
				s.Past = known[s.Past.ID]
			}
			next[s.Past.ID] = s.Past
		}
	}
	return next
}
