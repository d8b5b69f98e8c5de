package subject

import (
	"slices"
	"strings"
)

// This file has the rules for exports with a leading wildcard, such as "*.events.rpc". It skips the
// server's own subjects, and yields to the exports whose first token is literal.

// Internal reports whether a subject begins with "$" or "_", as APIs, buckets and inboxes do.
func Internal[S Chars](s S) bool { return len(s) > 0 && (s[0] == '$' || s[0] == '_') }

// LeadingWildcard reports whether the first token of a pattern is a wildcard.
func LeadingWildcard(pattern string) bool {
	return pattern == ">" || pattern == "*" || strings.HasPrefix(pattern, "*.")
}

// Captured returns the set of an export, or of the stream that captures its subjects.
func Captured(subjects, except []string) Set {
	return Set{Subjects: subjects, Except: except, SkipsInternal: true}
}

func (s Set) skipsFor(pattern string) bool { return s.SkipsInternal && LeadingWildcard(pattern) }

// Yields reports whether s comes from [Captured], and has a leading wildcard.
func (s Set) Yields() bool { return slices.ContainsFunc(s.Subjects, s.skipsFor) }

// Contests reports whether two exports' sets share subjects that neither yields to the other.
func (s Set) Contests(o Set) bool {
	for _, x := range s.Subjects {
		for _, y := range o.Subjects {
			if s.skipsFor(x) == o.skipsFor(y) && Overlaps(x, y) && s.Part(x).Overlaps(o.Part(y)) {
				return true
			}
		}
	}
	return false
}

// YieldTo returns s with exceptions for what its leading wildcards leave to an export of these subjects.
// That export's own exceptions do not fall to s.
func (s Set) YieldTo(subjects []string) Set {
	for _, own := range s.Subjects {
		for _, other := range subjects {
			if !s.skipsFor(own) || LeadingWildcard(other) || !Overlaps(own, other) {
				continue
			}
			if both := Intersect(own, other); !Internal(both) && !Within(both, s.Except) {
				s.Except = append(slices.Clip(s.Except), both)
			}
		}
	}
	return s
}
