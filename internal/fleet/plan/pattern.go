package plan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// A leading wildcard in a live entry matches no subject that begins with "$" or "_". Otherwise ">"
// would carry the server's APIs and every client's inbox. The functions here apply that rule.

// Matches reports whether the pattern of a live entry matches a published subject.
func Matches[S subject.Chars](pattern string, subj S) bool {
	return (!guard.Internal(subj) || !subject.LeadingWildcard(pattern)) && subject.Matches(pattern, subj)
}

// Overlaps reports whether some subject matches both the pattern of a live entry and a
// subscription's subject.
func Overlaps(pattern, subscribed string) bool {
	return (!guard.Internal(subscribed) || !subject.LeadingWildcard(pattern)) && subject.Overlaps(pattern, subscribed)
}

// entriesOverlap reports whether some subject matches the patterns of two live entries.
func entriesOverlap(a, b string) bool { return Overlaps(a, b) && Overlaps(b, a) }

// IsGlob reports whether a token of s has a "*" beside other characters, as in "hr*".
func IsGlob(s string) bool {
	return slices.ContainsFunc(strings.Split(s, "."), func(token string) bool { return token != "*" && strings.Contains(token, "*") })
}

// globReadings returns the subjects that stand for a glob when it is compared with pattern. A "*"
// matches any characters of a token, and at the glob's end any further tokens too.
func globReadings(glob, pattern string) []string {
	tokens, others := strings.Split(glob, "."), strings.Split(pattern, ".")
	open := strings.HasSuffix(glob, "*") && tokens[len(tokens)-1] != "*"
	for i, token := range tokens[:min(len(tokens), len(others))] {
		if other := others[i]; other != ">" && other != "*" && IsGlob(token) && globMatches(token, other) {
			tokens[i] = other
		}
	}
	reading := strings.Join(tokens, ".")
	if open {
		return []string{reading, reading + ".>"}
	}
	return []string{reading}
}

func globMatches(glob, token string) bool {
	matches, err := regexp.MatchString("^"+strings.ReplaceAll(regexp.QuoteMeta(glob), `\*`, ".*")+"$", token)
	return matches || err != nil
}

// printable reports whether s is short, and safe to show on a terminal.
func printable(s string) bool {
	return len(s) <= MaxSubject && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// checkSubject checks a subject that may have wildcards.
func checkSubject(s string) error {
	switch {
	case !printable(s) || !subject.Valid(s):
		return fmt.Errorf("%.300q is not a subject of at most %d bytes, such as \"alarm.>\"", s, MaxSubject)
	case HasPlaceholder(s):
		return fmt.Errorf("%q has {name} or {n}, which only a hub expands; write the edge's name", s)
	}
	return nil
}

// ValidStream reports whether name is a valid stream name.
func ValidStream(name string) bool {
	return name != "" && len(name) <= 255 && !strings.ContainsAny(name, " .*>/\\") && !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f })
}

func checkStream(name string) error {
	if !ValidStream(name) || !printable(name) {
		return fmt.Errorf("%.300q is not a stream name: it must have no blanks, dots, wildcards or slashes", name)
	}
	return nil
}
