package fleet

import (
	"cmp"
	"strings"
	"time"

	"petiole/internal/base/health"
)

// TooManyGroups is the one value of [Live.Refused] with which an entry still carries messages.
const TooManyGroups = "its subscribers have more than 256 queue groups, or one with a name of hundreds of bytes, so some groups get nothing; split the entry, or use fewer groups"

// Live describes a live entry of an edge: a subject whose messages cross the link without being
// stored. The edge's own counts start from zero when it restarts. A Live without direction and
// subject counts the messages that belong to no entry: replies, and messages for JetStream domains.
type Live struct {
	Direction string `json:"direction"` // "up", "down" or "broadcast"
	Subject   string `json:"subject"`   // the subject as it is used at the edge
	Prefix    string `json:"prefix,omitempty"`
	Refused   string `json:"refused,omitempty"` // why the entry was refused and is not in effect
	// Stopped names a push consumer that delivers nothing this way for lack of a right, and the remedy.
	Stopped string `json:"stopped_consumer,omitempty"`

	Msgs uint64 `json:"msgs,omitempty"` // messages that have crossed the link
	// Waiting is the number of messages queued for the link, at the edge or hub that made this
	// report.
	Waiting     uint64    `json:"waiting_msgs,omitempty"`
	Dropped     uint64    `json:"dropped_msgs,omitempty"`
	DroppedLast time.Time `json:"dropped_last,omitzero"`
	DropReason  string    `json:"drop_reason,omitempty"` // the cause of the last drop
	// AtLeast says that a connection has ended, and may have lost more than Dropped counts.
	AtLeast bool `json:"dropped_at_least,omitempty"`
	// AtLeastAtEdge says that only the edge has reported AtLeast. It may learn the exact count later.
	AtLeastAtEdge bool `json:"dropped_at_least_at_edge,omitempty"`
	// DroppedAtEdge is the part of Dropped that the edge has reported. It is zero at an edge.
	DroppedAtEdge uint64 `json:"dropped_at_edge_msgs,omitempty"`
}

// Add adds the counts of other to l, and keeps the later of their last drops.
func (l *Live) Add(other *Live) {
	l.Msgs, l.Dropped, l.DroppedAtEdge = l.Msgs+other.Msgs, l.Dropped+other.Dropped, l.DroppedAtEdge+other.DroppedAtEdge
	if other.AtLeast {
		l.AtLeast, l.AtLeastAtEdge = true, other.AtLeastAtEdge && (l.AtLeastAtEdge || !l.AtLeast)
	}
	if other.DroppedLast.After(l.DroppedLast) {
		l.DroppedLast, l.DropReason = other.DroppedLast, other.DropReason
	}
}

// Label returns the direction and the subject, such as "up alarm.>".
func (l *Live) Label() string {
	if l.Subject == "" {
		return "replies"
	}
	return l.Direction + " " + l.Subject
}

// HubSubject returns the subject as the hub sees it.
func (l *Live) HubSubject() string { return strings.TrimPrefix(l.Prefix+"."+l.Subject, ".") }

// Is reports whether l and other describe the same live entry.
func (l *Live) Is(other *Live) bool {
	return l.Direction == other.Direction && l.Subject == other.Subject && l.Prefix == other.Prefix
}

// Problem returns why the entry is off, or else why one of its consumers is, or "".
func (l *Live) Problem() string { return cmp.Or(l.Refused, l.Stopped) }

// DroppedText returns the number of dropped messages for people.
func (l *Live) DroppedText() string {
	if l.AtLeast {
		return "at least " + Number(l.Dropped)
	}
	return Number(l.Dropped)
}

// Dropping reports whether the entry has dropped a message recently. That counts for less than a
// day, because live messages are not stored and have no guarantee.
func (l *Live) Dropping(now time.Time) bool {
	return l.Dropped > 0 && now.Sub(l.DroppedLast) < health.LiveDropped.Kind().Lasts
}

// liveConditions judges the edge's live subjects and its domain. Refusals come before dropped messages.
func (e *Edge) liveConditions(now time.Time) health.List {
	var refusals, drops health.List
	for i := range e.Live {
		l := &e.Live[i]
		if l.Problem() != "" {
			refusals.Add(l.condition(health.LiveOff, l.Problem()))
		}
		if l.Dropping(now) {
			drops.Add(l.condition(health.LiveDropped, l.DroppedText()+" dropped: "+l.DropReason).Occurred(l.Dropped, Second(l.DroppedLast)))
		}
	}
	if e.DomainRefused != "" {
		refusals.Add(health.DomainRefused.New("Look at its JetStream domain: %s.", sentence(e.DomainRefused)))
	}
	return append(refusals, drops...)
}

func (l *Live) condition(code health.Code, cause string) health.Condition {
	return code.New("Look at its live traffic (%s): %s.", l.Label(), sentence(cause)).Of(health.Object{Type: "live", Name: l.Label()})
}
