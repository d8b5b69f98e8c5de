package fleet

import (
	"cmp"
	"time"
)

// ResidualCopies says which of the messages that an edge has exported may still be in its files.
// For a site it covers the site's edges too. A value is never changed once an [Export] has it.
type ResidualCopies struct {
	// GoneBefore is the time before which no bytes of a message remain. It is zero if that is unknown.
	GoneBefore time.Time `json:"gone_before,omitzero"`
	// Keep is how long a delivered message stays. It is overwritten within a further day.
	Keep time.Duration `json:"keep_ns,omitempty"`
	// Stay says why Keep is no limit, as in "its stream SALES has no maximum age". It is the edge's text.
	Stay string `json:"stay,omitempty"`
}

// Gone reports whether the message with the time t has left the edge's files. For a message that has
// come through a site, t must be the later of its own time and the time in the hub's stream.
func (r *ResidualCopies) Gone(t time.Time) bool { return t.Before(r.GoneBefore) }

// Due returns when a message that was delivered at t should be gone, if the edge runs and Stay is empty.
func (r *ResidualCopies) Due(t time.Time) time.Time { return t.Add(r.Keep).Add(24 * time.Hour) }

// Equal reports whether r and other say the same. Either may be nil.
func (r *ResidualCopies) Equal(other *ResidualCopies) bool {
	if r == nil || other == nil {
		return r == other
	}
	return r.GoneBefore.Equal(other.GoneBefore) && r.Keep == other.Keep && r.Stay == other.Stay
}

// And returns what holds for the places of both r and other. Either may be nil, for no place.
func (r *ResidualCopies) And(other *ResidualCopies) *ResidualCopies {
	if r == nil || other == nil {
		return cmp.Or(r, other)
	}
	both := &ResidualCopies{GoneBefore: r.GoneBefore, Keep: max(r.Keep, other.Keep), Stay: cmp.Or(r.Stay, other.Stay)}
	if other.GoneBefore.Before(r.GoneBefore) {
		both.GoneBefore = other.GoneBefore
	}
	return both
}

// ResidualCopies returns the edge's latest answer about its exports to the hub's stream to. exports is
// false if it has no such export. Otherwise nil means that it has not reported that yet.
func (e *Edge) ResidualCopies(to string) (all *ResidualCopies, exports bool) {
	for i := range e.Exports {
		x := &e.Exports[i]
		switch {
		case x.To != to, x.Retired && x.ResidualCopies == nil:
		case x.ResidualCopies == nil:
			return nil, true
		default:
			all = all.And(x.ResidualCopies)
		}
	}
	return all, all != nil
}
