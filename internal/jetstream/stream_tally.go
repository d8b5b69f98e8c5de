package jetstream

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// ExportTally holds a stream's message counts for one export.
type ExportTally struct {
	Taken   uint64 // a counter of the messages accepted for the export; see [stream.Machine.Taken]
	Pending uint64 // the number of the export's messages after the sequence passed to Stream.Tally
	State   storage.State
	Hold    command.Hold // the export's retention hold; valid only if Held is set
	Held    bool
	Lost    uint64 // messages that limits removed before the hub had them; see [Stream.LostBy]
	Stopped bool   // the stream is deleted or offline: only Taken and Hold are set
	stream.Removed
	Unmarked stream.Unmarked
}

// Tally returns the message counts for one export, all taken at the same moment. to is the name of
// the hub's stream that receives the export. If the export has a subject filter, computing the
// field Pending is slow and blocks the stream, so skip can be set to omit it.
func (s *Stream) Tally(to string, after uint64, skip bool) ExportTally {
	s.replica.Lock()
	defer s.replica.Unlock()
	m := s.replica.Machine
	t := ExportTally{Taken: m.Taken(to), Stopped: s.stopped}
	holds := m.Holds().List()
	if i := slices.IndexFunc(holds, func(h command.Hold) bool { return h.To == to }); i >= 0 {
		t.Hold, t.Held = holds[i], true
	}
	if s.stopped {
		return t
	}
	t.State, t.Removed, t.Unmarked = s.replica.Store.State(), m.Removed(), m.Unmarked(to)
	t.Lost, _ = m.Holds().LostBy(to)
	switch st := &t.State; { // the first two cases get the count without opening an idle stream's file
	case skip || st.Msgs == 0 || after >= st.Last:
	case t.Hold.Subjects == nil && st.Deleted == 0:
		t.Pending = st.Last - max(after, st.First-1)
	default:
		t.Pending = s.replica.Store.NumPending(storage.Filter{Patterns: t.Hold.Subjects}, after+1)
	}
	return t
}

// StoredOf returns the position of each of an edge's streams, by UID. The positions are immutable.
func (s *Stream) StoredOf(edge string) map[[16]byte]*command.Position {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.StoredOf(edge)
}

// Ingested returns how many messages the positions of an edge count as stored, and those of all edges.
// Only the first number includes skipped repeats.
func (s *Stream) Ingested(edge string) (own, all uint64) {
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, p := range s.replica.Machine.StoredOf(edge) {
		own += p.Msgs
	}
	return own, s.replica.Machine.Ingested()
}

// RepeatsOf is [stream.Machine.RepeatsOf].
func (s *Stream) RepeatsOf(site string) (_ stream.Repeats, searched bool) {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.RepeatsOf(site)
}

// Damaged returns how many stored messages the stream has ever lost to damage, and when it found
// the latest of them.
func (s *Stream) Damaged() (msgs uint64, found time.Time) {
	t := s.replica.LostTotal()
	return t.Msgs, time.Unix(0, t.Time)
}

// DamagedWithPositions returns the part of [Stream.Damaged] that no export's position counts as stored.
func (s *Stream) DamagedWithPositions() uint64 {
	damaged, _ := s.Damaged()
	if damaged == 0 {
		return 0
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	next, m := s.replica.Store.State().Last+1, s.replica.Machine
	return min(damaged, next-min(next, max(m.Config().FirstSeq, 1)+m.Ingested()))
}

// RangeApplied is [Stream.Range], but includes messages that are not durable yet.
func (s *Stream) RangeApplied(from uint64, fn func(storage.Message) bool) error {
	return s.replica.Store.Range(from, fn)
}

// Refusal identifies a kind of publish that a stream has refused.
type Refusal = replica.Refusal

// TakeRefusals returns the counts of publishes that streams have refused since the last call. It
// counts those refused for lack of room, for being too large, or because the stream was sealed or
// offline. It also counts repeated IDs, and the calls of [Engine.CountDenied].
func (e *Engine) TakeRefusals() map[Refusal]uint64 { return e.refusals.Take() }

// CountDenied counts a publish that a client's permissions have denied, as a refusal by the stream that has its subject.
// It reports whether there is one.
func (e *Engine) CountDenied(account string, subj []byte) (counted bool) {
	for _, s := range e.Streams() {
		if s.Account() == account && subject.In(s.SharedConfig().Intake(), subj) {
			e.refusals.Add(accounts.StreamID{Account: account, Name: s.Name()}, string(subj), 1)
			counted = true
		}
	}
	return counted
}
