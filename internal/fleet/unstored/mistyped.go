package unstored

import (
	"slices"
	"strings"

	"petiole/internal/subject"
)

// NearlyIn reports whether a set would have a subject, but for capitals, empty levels, or dots in place of slashes.
// One wrong letter is no such slip, because it also tells line2 from line1.
func NearlyIn(set subject.Set, subj string) bool {
	meant := plain(subj)
	matches := func(pattern string) bool { return subject.Matches(plain(pattern), meant) }
	return !subject.In(set, subj) && slices.ContainsFunc(set.Subjects, matches) && !slices.ContainsFunc(set.Except, matches)
}

// plain removes those slips from a subject. It has "//" for a topic's dot, and "/" for an empty level.
func plain(subj string) string {
	tokens := strings.Split(strings.ReplaceAll(strings.ToLower(subj), "//", "."), ".")
	tokens = slices.DeleteFunc(tokens, func(t string) bool { return t == "/" || t == "" })
	return strings.Join(tokens, ".")
}
