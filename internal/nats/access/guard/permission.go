package guard

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// An entry of an allow or deny list is a pattern, or has the form "pattern queue". The latter applies
// only to the queue groups that match queue. In all functions here, the queue "" stands for a publish
// or a plain subscription.

// split returns the pattern of an entry, whether the entry names queue groups, and whether it applies
// to the queue group.
func split(entry, queue string) (pattern string, grouped, applies bool) {
	pattern, groups, grouped := strings.Cut(entry, " ")
	return pattern, grouped, !grouped || queue != "" && subject.Matches(strings.TrimSpace(groups), queue)
}

// Matches reports whether an entry matches a published subject. Tokens of subj that look like
// wildcards count as ordinary ones.
func Matches[S subject.Chars](entries []string, subj S, queue string) bool {
	for _, entry := range entries {
		if pattern, _, ok := split(entry, queue); ok && subject.Matches(pattern, subj) {
			return true
		}
	}
	return false
}

// Covers reports whether one entry matches every subject of filter.
func Covers(entries []string, filter, queue string) bool {
	return slices.ContainsFunc(entries, func(entry string) bool {
		pattern, _, ok := split(entry, queue)
		return ok && subject.Subset(filter, pattern)
	})
}

// Overlaps reports whether an entry matches some subject of filter.
func Overlaps(entries []string, filter, queue string) bool {
	return slices.ContainsFunc(entries, func(entry string) bool {
		pattern, _, ok := split(entry, queue)
		return ok && subject.Overlaps(filter, pattern)
	})
}

// Permission permits a subject if Allow is empty or matches it, and Deny does not match it. The zero
// value permits everything. Its JSON is nats-server's.
type Permission struct {
	Allow []string `json:"allow,omitempty"`
	Deny  []string `json:"deny,omitempty"`
}

var mqttCopies = []string{MQTTQueuePrefix + ">", MQTTRetainedPrefix + ">"}

// AllowsAll reports whether p permits every subject.
func (p Permission) AllowsAll() bool {
	return len(p.Deny) == 0 && (len(p.Allow) == 0 || slices.Contains(p.Allow, ">"))
}

// IsZero reports whether p has no entries.
func (p Permission) IsZero() bool { return len(p.Allow)+len(p.Deny) == 0 }

// Denying returns p with further denials.
func (p Permission) Denying(entries []string) Permission {
	p.Deny = slices.Concat(p.Deny, entries)
	return p
}

// Permits reports whether a message on subj is permitted.
func (p Permission) Permits(subj []byte, queue string) bool {
	return (len(p.Allow) == 0 || Matches(p.Allow, subj, queue)) && !Matches(p.Deny, subj, queue)
}

// PermitsSome reports whether a message on some subject of filter may be permitted.
func (p Permission) PermitsSome(filter, queue string) bool {
	return (len(p.Allow) == 0 || Overlaps(p.Allow, filter, queue)) && !Covers(p.Deny, filter, queue)
}

// PermitsSubscription reports in ok whether a client may subscribe to filter. partly is true if some
// of its subjects are denied, so that each delivery must be checked against Deny and
// [Permission.PermitsOriginal].
//
// If allow entries that name queue groups cover filter, the queue group must match one of them. An
// allow entry without a queue group then does not permit other groups.
func (p Permission) PermitsSubscription(filter, queue string) (ok, partly bool) {
	ok = len(p.Allow) == 0
	named := false // an entry that names queue groups covers filter
	for _, entry := range p.Allow {
		switch pattern, grouped, applies := split(entry, queue); {
		case grouped && queue == "", !grouped && named, !subject.Subset(filter, pattern):
		case grouped:
			ok, named = named && ok || applies, true
		default:
			ok = true
		}
	}
	if !ok || Covers(p.Deny, filter, queue) {
		return false, false
	}
	return true, Overlaps(p.Deny, filter, queue) || !p.IsZero() && Overlaps(mqttCopies, filter, "")
}

// PermitsAll reports whether a message on every subject of pattern is permitted.
func (p Permission) PermitsAll(pattern string) bool {
	// A message to a gateway's or a link's reply subject ends at the inner one.
	return (len(p.Allow) == 0 || Covers(p.Allow, pattern, "")) && !Overlaps(p.Deny, pattern, "") && !Overlaps(p.Deny, Inner(pattern), "")
}

// PermitsOriginal reports false if subj stands for another subject that p forbids. The copy of an MQTT
// message needs the permission for the message's own subject. A denial of an acknowledgement's short
// form holds for its long form too. A denial of any topic forbids the restore of retained messages.
func (p Permission) PermitsOriginal(subj []byte, queue string) bool {
	if !Internal(subj) {
		return true
	}
	for _, prefix := range [...]string{MQTTQueuePrefix, MQTTRetainedPrefix} {
		if HasPrefix(subj, prefix) {
			return p.Permits(subj[len(prefix):], queue)
		}
	}
	if len(p.Deny) == 0 {
		return true
	}
	if !PermitsRestore(p.Deny, subj) {
		return false
	}
	var room [256]byte
	short, isLong := appendShortAck(room[:0], subj)
	return !isLong || !Matches(p.Deny, short, queue)
}

// restoreRetained ends the subject of the request that restores an account's retained messages.
const restoreRetained = ".API.STREAM.RESTORE.$MQTT_rmsgs"

// PermitsRestore reports false if subj asks for the restore of retained messages, and deny forbids a
// subject that may be retained. The backup can have any topic, and another node may read it. Allow
// lists do not count, because a user for backups may publish to no topic.
func PermitsRestore[S subject.Chars](deny []string, subj S) bool {
	if n := len(subj) - len(restoreRetained); n < 0 || string(subj[n:]) != restoreRetained || Classify(subj) != API {
		return true
	}
	return !slices.ContainsFunc(deny, func(entry string) bool {
		pattern, _, applies := split(entry, "")
		return applies && Retainable(pattern)
	})
}
