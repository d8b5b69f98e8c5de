package audit

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
)

const (
	// noticeTime is how long after the first loss a stream still answers for the subjects that it has given up. The
	// alarm has then shown a mistake, and an intended change must not cause gaps for ever.
	noticeTime = 24 * time.Hour
	// maxGivenUp bounds those subjects. The oldest go first.
	maxGivenUp = 256
)

// intake follows the subjects of a stream that is exported by name. Its owner can change them while the export runs.
type intake struct {
	Subjects  []string  `json:"subjects,omitempty"`
	GivenUp   []string  `json:"given_up,omitempty"`
	FirstLoss time.Time `json:"first_loss,omitzero"` // since a subject was last given up
	// Counted has the total of each node's list at the last audit of the running export.
	Counted map[string]unstored.TimedCount `json:"counted,omitempty"`
}

// total sums the acknowledged messages that the stream should have had. A merged entry or a crash counts only if
// subjects were given up, because otherwise it stands for local traffic.
func (in *intake) total(account string, entries []unstored.Entry) (total unstored.TimedCount) {
	for _, e := range entries {
		streamless := e.Acknowledged && (e.Cause == unstored.NoStream || e.Cause == unstored.Crashed)
		own := e.Cause == unstored.NoStream && e.Within(account, subject.SetOf(in.Subjects...))
		if streamless && (own || e.Overlaps(account, subject.SetOf(in.GivenUp...))) {
			total.Add(e.TimedCount)
		}
	}
	return total
}

// follow takes the stream's present subjects.
func (in *intake) follow(subjects []string, now time.Time) (changed bool) {
	if !in.FirstLoss.IsZero() && now.Sub(in.FirstLoss) >= noticeTime {
		in.GivenUp, in.FirstLoss, changed = nil, time.Time{}, true
	}
	if slices.Equal(subjects, in.Subjects) {
		return changed
	}
	had := slices.Concat(in.GivenUp, in.Subjects)
	in.Subjects, in.GivenUp, in.FirstLoss = slices.Clone(subjects), nil, time.Time{}
	for _, subj := range had {
		if !subject.Within(subj, subjects) && !slices.Contains(in.GivenUp, subj) {
			in.GivenUp = append(in.GivenUp, subj)
		}
	}
	in.GivenUp = in.GivenUp[max(len(in.GivenUp)-maxGivenUp, 0):]
	return true
}

// CountUncaptured adds the messages that a named stream has missed since the last call, because it lacked a subject
// that it has had. It does nothing unless the source reads the stream with this UID. edited says that the subjects
// have changed, which no list could tell after a crash.
func (t *Target) CountUncaptured(scope Scope, uid string, byNode map[string][]unstored.Entry, now time.Time) (lost, edited bool) {
	s := t.Sources[scope.ID]
	if s.Stream != uid {
		return false, false
	}
	in := &s.Intake
	for node, entries := range byNode {
		counted, known := in.Counted[node]
		if more, grown := in.total(scope.Account, entries).Since(counted); known && grown {
			more.First = fleet.Earlier(fleet.Later(more.First, counted.Last), more.Last)
			t.miss(s, fleet.NoStream, more)
			lost = true
		}
	}
	edited = in.follow(scope.Set.Subjects, now)
	if lost && in.FirstLoss.IsZero() {
		in.FirstLoss = now
	}
	if in.Counted == nil || edited { // an absent node's total is that of other subjects
		in.Counted = map[string]unstored.TimedCount{}
	}
	for node, entries := range byNode {
		in.Counted[node] = in.total(scope.Account, entries)
	}
	return lost, edited
}
