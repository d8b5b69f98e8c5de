package unstored

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// NearlyIn reports whether a set would have a subject, but for capitals, empty levels, or dots in place of slashes.
// One wrong letter is no such typo, because it also tells line2 from line1.
func NearlyIn(set subject.Set, subj string) bool {
	lenient := subject.Set{Subjects: allPlain(set.Subjects), Except: allPlain(set.Except), SkipsInternal: set.SkipsInternal}
	meant := plain(subj)
	return meant != "" && !subject.In(set, subj) && subject.In(lenient, meant)
}

func allPlain(patterns []string) (list []string) {
	for _, pattern := range patterns {
		list = append(list, plain(pattern))
	}
	return list
}

// plain removes those slips from a subject. It has "//" for a topic's dot, and "/" for an empty level.
func plain(subj string) string {
	tokens := strings.Split(strings.ReplaceAll(strings.ToLower(subj), "//", "."), ".")
	tokens = slices.DeleteFunc(tokens, func(t string) bool { return t == "/" || t == "" })
	return strings.Join(tokens, ".")
}
