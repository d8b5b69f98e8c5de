package topic

import (
	"errors"
	"strings"

	"petiole/internal/base/subject"
)

// Filter is a valid topic filter, with the subjects that a subscription to it listens on.
type Filter struct {
	// Subject is the filter as a subject: "+" is "*", and "#" is ">".
	Subject string
	// Parent is the second subject of a filter that ends in "/#", which also matches the level above.
	// It is "a" for "a/#", and empty for other filters. No subject matches both.
	Parent string
	// Share is the G of "$share/G/F", escaped like a level. Permissions see it as the queue group.
	// It is empty if the subscription is not shared.
	Share string
}

// Errors of ParseFilter.
var (
	ErrFilterText = errors.New("a topic filter must be UTF-8 of 1 to 65535 bytes, without U+0000")
	ErrWildcard   = errors.New("in a topic filter, + must be a whole level, and # the whole last level")
	ErrShare      = errors.New("a shared subscription must have the form $share/GROUP/FILTER, without + or # in GROUP")
)

// ParseFilter checks a topic filter, which may be a shared one, and maps it.
func ParseFilter[T Chars](filter T) (Filter, error) {
	if !validText([]byte(filter)) {
		return Filter{}, ErrFilterText
	}
	text, share := string(filter), ""
	if rest, shared := strings.CutPrefix(text, "$share/"); shared {
		var group string
		group, text, _ = strings.Cut(rest, "/")
		if group == "" || text == "" || strings.ContainsAny(group, "+#") {
			return Filter{}, ErrShare
		}
		share = string(appendToken(nil, group))
	}
	f, err := ParsePattern(text)
	if err == nil {
		f.Share = share
	}
	return f, err
}

// ParsePattern maps a pattern for topics, such as a permission. Unlike in a filter, $share is an ordinary
// level, and the text may have any bytes.
func ParsePattern(text string) (Filter, error) {
	var f Filter
	mapped := make([]byte, 0, len(text)+8)
	for more := true; more; {
		var level string
		level, text, more = strings.Cut(text, "/")
		switch {
		case level == "+":
			mapped = append(mapped, '*')
		case level == "#" && !more:
			mapped = append(mapped, '>')
		case strings.ContainsAny(level, "+#"):
			return Filter{}, ErrWildcard
		default:
			mapped = appendToken(mapped, level)
		}
		if more {
			mapped = append(mapped, '.')
		}
	}
	f.Subject = string(mapped)
	// The level above "/#" would be the empty topic, which no message has.
	if parent, ok := strings.CutSuffix(f.Subject, ".>"); ok && parent != "/" {
		f.Parent = parent
	}
	return f, nil
}

// Subjects returns Subject, followed by Parent if the filter has one.
func (f Filter) Subjects() []string {
	if f.Parent == "" {
		return []string{f.Subject}
	}
	return []string{f.Subject, f.Parent}
}

// Queue returns the name of the queue group of a shared subscription, and "" for any other. The name
// includes the filter: NATS merges groups of one name, but MQTT keeps "$share/G/a/+" and
// "$share/G/a/#" apart.
func (f Filter) Queue() string {
	if f.Share == "" {
		return ""
	}
	return SharePrefix + f.Share + "." + f.Subject
}

// SharePrefix begins each result of [Filter.Queue].
const SharePrefix = "$share."

// Matches reports whether the filter selects a message with this subject.
func (f Filter) Matches(subj []byte) bool {
	return !Hidden(f.Subject, subj) &&
		(subject.Matches(f.Subject, subj) || f.Parent != "" && subject.Matches(f.Parent, subj))
}

// Hidden reports whether MQTT keeps a subject from a filter's pattern although NATS matches the two:
// a filter that begins with a wildcard selects no topic that begins with "$".
func Hidden[P, S Chars](pattern P, subj S) bool {
	if len(subj) == 0 || subj[0] != '$' || len(pattern) == 0 {
		return false
	}
	isWildcard := pattern[0] == '*' || pattern[0] == '>'
	isWholeToken := len(pattern) == 1 || pattern[1] == '.'
	return isWildcard && isWholeToken
}

// BrokerStatus reports whether the subject of a filter begins with "$SYS" and can match a topic below
// "$SYS/broker/". Such a subscription must not enter the account's index, where it would hear the
// system's own events. The MQTT server answers it by itself.
func BrokerStatus(pattern string) bool {
	return strings.HasPrefix(pattern, "$SYS.") && subject.Overlaps(pattern, "$SYS.broker.>")
}
