package export

import (
	"encoding/binary"
	"errors"
	"fmt"

	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// stateVersion is the first byte of an encoded State.
const stateVersion = 1

var errState = errors.New("export state cannot be read")

// Acknowledge appends the ends of batches that the hub has acknowledged, in ascending order, to
// s.History. It keeps the latest MaxHistory of them.
func (s *State) Acknowledge(points ...exportdata.ChainPoint) {
	for _, r := range points {
		// If the hub went back to an older position, messages are sent again. Drop the recorded
		// batch ends from that position on.
		for n := len(s.History); n > 0 && s.History[n-1].Through >= r.Through; n-- {
			s.History = s.History[:n-1]
		}
		s.History = append(s.History, r)
	}
	if over := len(s.History) - MaxHistory; over > 0 {
		s.History = append(s.History[:0], s.History[over:]...)
	}
}

// Acknowledged returns the hub's last known position.
func (s *State) Acknowledged() uint64 {
	if n := len(s.History); n > 0 {
		return s.History[n-1].Through
	}
	return max(s.Base, 1) - 1
}

// Kept returns [frame.Offer.Kept] for a stream that begins at first.
func (s *State) Kept(first uint64) uint64 {
	through := s.Acknowledged()
	if len(s.History) == 0 { // the incarnation may begin after sequences that no hub has had
		through = min(through, s.Prior.End.Through)
	}
	if through < first || through <= s.Foreign.Delivered { // no hub gets those again; see Skip
		return 0
	}
	return through
}

// Skip returns the first sequence from next on that other exports have not sent in this one's place.
// A hub that lacks earlier messages gets the later ones too, except those in s.Reduced: a duplicate is
// better than a loss. But no hub gets what the store's former owner has delivered.
func (s *State) Skip(next uint64) uint64 {
	next = max(next, s.Foreign.Delivered+1)
	if s.Ceded.First <= next && next <= s.Ceded.Last {
		return s.Ceded.Last + 1
	}
	return next
}

// cede records that other exports have sent the messages after the hub's position, up to through. It
// reports whether there are any. delivered is a position that may be later than the saved one.
func (s *State) cede(delivered, through uint64) bool {
	first := max(s.Acknowledged(), delivered) + 1
	if through < first {
		return false
	}
	if s.Ceded.Last > 0 && first <= s.Ceded.Last+1 { // the hub's position is still before the previous range
		first = min(first, s.Ceded.First)
	}
	s.Ceded = storage.Span{First: first, Last: through}
	return true
}

// clone returns a copy that shares nothing with s.
func (s *State) clone() State {
	c := *s
	c.History = append([]exportdata.ChainPoint(nil), s.History...)
	return c
}

// Encode returns the state's form in a StateStore:
//
//	1 uid(16) incarnation base origin regressions flags prior incarnation (uvarint each)
//	  prior, ceded first, ceded last: through(uvarint) chain(16) each
//	  points(uvarint) {through chain(16)}…
//
// The ceded range counts only if its flag is set, and its chains are unused. The first version
// writes only the flag Adopted.
func (s *State) Encode() []byte {
	b := append([]byte{stateVersion}, s.UID[:]...)
	b = binary.AppendUvarint(b, s.Incarnation)
	b = binary.AppendUvarint(b, s.Base)
	b = binary.AppendUvarint(b, s.Origin)
	b = binary.AppendUvarint(b, s.Regressions)
	flags := uint64(0)
	for i, set := range []bool{s.Adopted, s.RunsRecorded, s.MultiHub, s.Ceded.Last > 0} {
		if set {
			flags |= 1 << i
		}
	}
	b = binary.AppendUvarint(b, flags)
	b = binary.AppendUvarint(b, s.Prior.Incarnation)
	b = appendPoint(b, s.Prior.End)
	b = appendPoint(appendPoint(b, exportdata.ChainPoint{Through: s.Ceded.First}), exportdata.ChainPoint{Through: s.Ceded.Last})
	b = binary.AppendUvarint(b, uint64(len(s.History)))
	for _, r := range s.History {
		b = appendPoint(b, r)
	}
	return b
}

func appendPoint(b []byte, r exportdata.ChainPoint) []byte {
	return append(binary.AppendUvarint(b, r.Through), r.Chain[:]...)
}

// DecodeState reads what Encode wrote.
func DecodeState(b []byte) (State, error) {
	if len(b) < 17 || b[0] != stateVersion {
		return State{}, fmt.Errorf("version or length: %w", errState)
	}
	s := State{UID: exportdata.UID(b[1:17])}
	b = b[17:]
	bad := false
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			bad, b = true, nil
			return 0
		}
		b = b[n:]
		return v
	}
	point := func() exportdata.ChainPoint {
		r := exportdata.ChainPoint{Through: next()}
		if len(b) < len(r.Chain) {
			bad, b = true, nil
			return r
		}
		copy(r.Chain[:], b)
		b = b[len(r.Chain):]
		return r
	}
	s.Incarnation, s.Base, s.Origin, s.Regressions = next(), next(), next(), next()
	flags := next()
	s.Adopted, s.RunsRecorded, s.MultiHub = flags&1 != 0, flags&2 != 0, flags&4 != 0
	s.Prior = Prior{Incarnation: next(), End: point()}
	if first, last := point(), point(); flags&8 != 0 {
		s.Ceded = storage.Span{First: first.Through, Last: last.Through}
	}
	n := next()
	if n > MaxHistory {
		return State{}, fmt.Errorf("%d chain points: %w", n, errState)
	}
	var last uint64
	for ; n > 0 && !bad; n-- {
		r := point()
		if r.Through <= last {
			bad = true
		}
		last = r.Through
		s.History = append(s.History, r)
	}
	if bad || len(b) != 0 {
		return State{}, fmt.Errorf("chain points: %w", errState)
	}
	return s, nil
}
