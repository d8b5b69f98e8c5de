package plan

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// Live is a live entry: subjects whose messages cross the link as they are published, and are not
// stored. Exactly one of Up, Down and Broadcast is set, to the subject as the edge sees it.
type Live struct {
	Up        string `json:"up,omitempty"`        // from the edge to the hub
	Down      string `json:"down,omitempty"`      // from the hub to the edge
	Broadcast string `json:"broadcast,omitempty"` // like Down, but a queue group gets each message at every edge, not at just one
	// Prefix is put before the subject at the hub. Clients at the edge do not see it. A broadcast
	// has no prefix.
	Prefix   string   `json:"prefix,omitempty"`
	Priority Priority `json:"priority,omitempty"`
	// NoRetain lets a retained MQTT message cross only like any other: to a subscriber, while the link is up.
	NoRetain bool `json:"no_retain,omitempty"`
}

// IsUp reports whether the entry carries messages from the edge to the hub.
func (l Live) IsUp() bool { return l.Up != "" }

// Direction returns "up", "down" or "broadcast".
func (l Live) Direction() string {
	switch {
	case l.Up != "":
		return "up"
	case l.Broadcast != "":
		return "broadcast"
	}
	return "down"
}

// Subject returns the entry's pattern as the edge sees it. Compare it with [Matches] and [Overlaps].
func (l Live) Subject() string { return cmp.Or(l.Up, l.Down, l.Broadcast) }

// HubSubject returns the entry's pattern as the hub sees it.
func (l Live) HubSubject() string { return l.ToHub(l.Subject()) }

// ToHub converts a subject as the edge sees it to the subject at the hub, by adding the entry's
// prefix.
func (l Live) ToHub(subj string) string {
	if l.Prefix == "" {
		return subj
	}
	return l.Prefix + "." + subj
}

// ToEdge strips the prefix from a subject that was published at the hub. ok reports whether the
// entry matches the result.
func (l Live) ToEdge(subj string) (local string, ok bool) {
	if n := len(l.Prefix); n > 0 {
		if len(subj) <= n+1 || subj[n] != '.' || subj[:n] != l.Prefix {
			return "", false
		}
		subj = subj[n+1:]
	}
	return subj, Matches(l.Subject(), subj)
}

// String returns the direction and the subject at the edge, such as "up alarm.>".
func (l Live) String() string { return l.Direction() + " " + l.Subject() }

// Validate checks the entry's own fields. It does not look for conflicts with other entries.
func (l Live) Validate() error {
	s := l.Subject()
	if s == "" || len(l.Up)+len(l.Down)+len(l.Broadcast) != len(s) {
		return errors.New("it needs exactly one of up, down and broadcast")
	}
	if err := checkSubject(s); err != nil {
		return err
	}
	for _, start := range guard.NeverLive {
		if strings.HasPrefix(s, start) {
			return fmt.Errorf("subjects that begin with %s cannot be live; replies cross by themselves, and JetStream through imports, manage and hub_api", start)
		}
	}
	if l.Prefix != "" {
		if l.Broadcast != "" {
			return errors.New("a broadcast takes no prefix; use down")
		}
		if err := checkSubject(l.Prefix); err != nil {
			return fmt.Errorf("prefix: %w", err)
		}
		if subject.HasWildcard(l.Prefix) || guard.Internal(l.Prefix) {
			return fmt.Errorf("prefix %q must have no wildcard, and must not begin with $ or _", l.Prefix)
		}
	}
	return l.Priority.validate()
}

// Conflicts reports whether one message could match both entries. It is no conflict if two
// different subjects at the hub arrive as the same subject at the edge, such as a command for one
// edge and a command for all.
func (l Live) Conflicts(other Live) bool {
	if l.IsUp() != other.IsUp() {
		return false
	}
	return entriesOverlap(l.HubSubject(), other.HubSubject()) || l.IsUp() && entriesOverlap(l.Up, other.Up)
}
