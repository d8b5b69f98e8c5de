package fleet

import (
	"fmt"
	"strings"
	"time"
)

// recentDrop is how long an edge is flagged after it has dropped a message on a live subject. It is
// shorter than recentLoss, because such messages are not stored and have no delivery guarantee.
const recentDrop = 15 * time.Minute

// Live describes a live entry of an edge: a subject whose messages cross the link without being
// stored. The counts start from zero when the edge restarts, and at a hub also when the edge
// reconnects. A Live without direction and subject counts the messages that belong to no entry:
// replies, and messages for JetStream domains.
type Live struct {
	Direction string `json:"direction"` // "up", "down" or "broadcast"
	Subject   string `json:"subject"`   // the subject as it is used at the edge
	Prefix    string `json:"prefix,omitempty"`
	Refused   string `json:"refused,omitempty"` // why the entry was refused and is not in effect

	Msgs uint64 `json:"msgs,omitempty"` // messages that have crossed the link
	// Waiting is the number of messages queued for the link, at the edge or hub that made this
	// report.
	Waiting     uint64    `json:"waiting_msgs,omitempty"`
	Dropped     uint64    `json:"dropped_msgs,omitempty"`
	DroppedLast time.Time `json:"dropped_last,omitzero"`
	DropReason  string    `json:"drop_reason,omitempty"` // the cause of the last drop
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

// Dropping reports whether the entry has dropped a message recently.
func (l *Live) Dropping(now time.Time) bool {
	return l.Dropped > 0 && now.Sub(l.DroppedLast) < recentDrop
}

// liveAdvice returns advice for the operator about the edge's live subjects, or "". A refused entry
// takes precedence over recently dropped messages.
func (e *Edge) liveAdvice(now time.Time) string {
	for i := range e.Live {
		if l := &e.Live[i]; l.Refused != "" {
			return fmt.Sprintf("Look at its live traffic (%s): %s.", l.Label(), strings.TrimSuffix(l.Refused, "."))
		}
	}
	for i := range e.Live {
		if l := &e.Live[i]; l.Dropping(now) {
			return fmt.Sprintf("Look at its live traffic (%s): %s dropped: %s.", l.Label(), Number(l.Dropped), strings.TrimSuffix(l.DropReason, "."))
		}
	}
	return ""
}
