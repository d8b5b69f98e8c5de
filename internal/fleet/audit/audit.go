// Package audit finds the acknowledged messages that an export has never had. A ledger counts from the export's
// stream while the export runs, so it misses the time before, and the messages that never reach the stream. The
// package has no clock and does no I/O.
package audit

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
)

// Target audits an edge's exports to one stream of the hub. It is stored as JSON. Its methods report whether it
// must be stored again.
type Target struct {
	Applied time.Time                `json:"applied"` // as in [fleet.Audit]
	Misses  []fleet.Miss             `json:"misses,omitempty"`
	Sources map[string]*auditedInput `json:"sources,omitempty"`
}

// auditedInput is one exported subject, or one stream that is exported by name. It is in one of three states:
//
//	new      Stream == "" && !Stalled: the export has not tried to start
//	stalled  Stream == "" && Stalled:  it lacks its stream, or is refused
//	running  Stream != ""
type auditedInput struct {
	Since   time.Time `json:"since"`            // it is configured from here, so earlier misses are early
	Stream  string    `json:"stream,omitempty"` // the UID of the stream that it reads
	Stalled bool      `json:"stalled,omitempty"`
	// Ran is a time at which it was running, or zero. Earlier messages are audited.
	Ran time.Time `json:"ran,omitzero"`
	// Unread says that a stream may have had its messages while no ledger counted them.
	Unread bool `json:"unread,omitempty"`
	// Dropped has the dropped messages that are counted, by node.
	Dropped map[string]unstored.TimedCount `json:"dropped,omitempty"`
	// Intake is zero unless the source is a stream.
	Intake intake `json:"intake,omitzero"`
}

// Configure sets the sources. A new one may be the remedy for a stalled one, so it answers for that time too.
func (t *Target) Configure(ids []string, now time.Time) (changed bool) {
	fresh := auditedInput{Since: now, Unread: true}
	for id, s := range t.Sources {
		if s.Stalled {
			fresh.Since, fresh.Stalled = fleet.Earlier(fresh.Since, fleet.Later(s.Since, s.Ran)), true
		}
		if !slices.Contains(ids, id) {
			delete(t.Sources, id)
			changed = true
		}
	}
	if t.Sources == nil {
		t.Sources = map[string]*auditedInput{}
	}
	for _, id := range ids {
		if t.Sources[id] == nil {
			t.Sources[id], t.Applied, changed = new(fresh), now, true
		}
	}
	return changed
}

// Stall records that a source does not run. refused says that a stream may take its messages meanwhile.
func (t *Target) Stall(id string, refused bool) (changed bool) {
	s := t.Sources[id]
	changed = !s.Stalled || refused && !s.Unread
	s.Stream, s.Stalled, s.Unread = "", true, s.Unread || refused
	return changed
}

// Continue records that a source still reads the stream with this UID. It reports false if that needs [Target.Start].
func (t *Target) Continue(id, uid string, now time.Time) (runs bool) {
	s := t.Sources[id]
	if s.Stream != uid {
		return false
	}
	s.Ran = now
	return true
}

// Scope names a source and its subjects.
type Scope struct {
	ID      string
	Account string // empty: the global account
	Set     subject.Set
}

// Stream describes the stream that a source begins to read.
type Stream struct {
	UID string
	// Created is zero for a capture stream, which gets its subjects with the configuration.
	Created time.Time
	// Removed has the messages that it has removed unsent, or is zero.
	Removed unstored.TimedCount
}

// Start audits the time in which a source has not run. entries has the lists of all nodes.
func (t *Target) Start(scope Scope, stream Stream, entries []unstored.Entry, now time.Time) {
	s := t.Sources[scope.ID]
	miss := func(cause fleet.MissCause, n unstored.TimedCount) {
		if n.Last.IsZero() || n.Last.Before(s.Ran) {
			return
		}
		if firstTry := !s.Stalled && s.Ran.IsZero(); firstTry { // it is a part of applying the configuration
			n.First, n.Last = fleet.Earlier(n.First, s.Since), fleet.Earlier(n.Last, s.Since)
		}
		n.First = fleet.Later(n.First, s.Ran)
		t.miss(s, cause, n)
	}
	captured := stream.Created
	if captured.IsZero() {
		captured = t.Applied
	}
	for _, e := range entries {
		switch {
		case !e.Acknowledged, e.Dropped(), !e.Overlaps(scope.Account, scope.Set):
		case e.Cause == unstored.Deleted:
			if s.Unread {
				miss(fleet.RemovedEarly, e.TimedCount)
			}
		case !strings.HasSuffix(e.Subject, ">"):
			miss(fleet.NoStream, e.TimedCount)
		case !e.First.After(captured): // its later messages had other subjects
			e.Last = fleet.Earlier(e.Last, captured)
			miss(fleet.NoStream, e.TimedCount)
		}
	}
	if s.Unread {
		miss(fleet.RemovedEarly, stream.Removed)
	}
	s.Stream, s.Ran, s.Stalled, s.Unread = stream.UID, now, false, false
	s.Intake.Counted = nil // this audit has covered the lists so far
}

// CountDropped adds the messages that a node has dropped on a source's subjects since the last call.
func (t *Target) CountDropped(scope Scope, node string, entries []unstored.Entry) (changed bool) {
	s := t.Sources[scope.ID]
	var total unstored.TimedCount
	for _, e := range entries {
		if e.Dropped() && e.Overlaps(scope.Account, scope.Set) {
			total.Add(e.TimedCount)
		}
	}
	counted := s.Dropped[node]
	if total.Msgs == counted.Msgs && total.Uncounted == counted.Uncounted {
		return false
	}
	if s.Dropped == nil {
		s.Dropped = map[string]unstored.TimedCount{}
	}
	s.Dropped[node] = total
	if more, grown := total.Since(counted); grown {
		more.First = fleet.Earlier(fleet.Later(more.First, counted.Last), more.Last)
		t.miss(s, fleet.MQTTDropped, more)
	}
	return true
}

// miss records messages of a source. If they span its configuration, either side may have them all.
func (t *Target) miss(s *auditedInput, cause fleet.MissCause, n unstored.TimedCount) {
	if !n.First.After(s.Since) {
		early := n
		early.Last = fleet.Earlier(n.Last, s.Since)
		t.add(fleet.MissKind{Cause: cause, Early: true}, early)
	}
	if n.Last.After(s.Since) {
		n.First = fleet.Later(n.First, s.Since)
		t.add(fleet.MissKind{Cause: cause}, n)
	}
}

func (t *Target) add(kind fleet.MissKind, n unstored.TimedCount) {
	i := slices.IndexFunc(t.Misses, func(o fleet.Miss) bool { return o.MissKind == kind })
	if i < 0 {
		i, t.Misses = len(t.Misses), append(t.Misses, fleet.Miss{MissKind: kind})
	}
	t.Misses[i].Add(n)
}

// Report returns what the hub needs.
func (t *Target) Report() *fleet.Audit {
	a := &fleet.Audit{Applied: t.Applied, Misses: slices.Clone(t.Misses)}
	for _, s := range t.Sources {
		a.Pending = a.Pending || s.Stream == ""
	}
	return a
}
