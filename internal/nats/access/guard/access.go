package guard

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// Access says which subjects of its filters a subscription may get: those that one of its permissions
// permits. The empty value permits all. Its entries name no queue groups, and it is immutable.
type Access []Permission

// NoAccess permits nothing.
var NoAccess = Access{{Deny: []string{">"}}}

// AccessTo returns the access to filters that the permissions give together. It has only the entries that
// matter for those filters, so most subscriptions get the empty value.
func AccessTo(filters []string, queue string, permissions []Permission) (a Access) {
	for _, p := range permissions {
		switch p, some := p.within(filters, queue); {
		case !some:
		case p.IsZero():
			return nil
		default:
			a = append(a, p)
		}
	}
	if len(a) == 0 {
		return NoAccess
	}
	return a
}

// within returns the part of p that concerns filters. some is false if that permits nothing.
func (p Permission) within(filters []string, queue string) (part Permission, some bool) {
	part.Deny = intersections(p.Deny, filters, queue)
	allowed := filters
	if len(p.Allow) > 0 {
		allowed = intersections(p.Allow, filters, queue)
	}
	if slices.ContainsFunc(filters, func(f string) bool { return !slices.Contains(allowed, f) }) {
		part.Allow = allowed
	}
	return part, slices.ContainsFunc(allowed, func(f string) bool { return !Covers(part.Deny, f, "") })
}

// intersections returns the sorted patterns of the subjects that match both an entry and a filter.
func intersections(entries, filters []string, queue string) (list []string) {
	for _, entry := range entries {
		for _, f := range filters {
			if pattern, _, ok := split(entry, queue); ok && subject.Overlaps(pattern, f) {
				list = append(list, subject.Intersect(pattern, f))
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Accessible reports whether a permits a message that the subscription's filters match.
func Accessible[S subject.Chars](a Access, subj S) bool {
	for _, p := range a {
		if (len(p.Allow) == 0 || Matches(p.Allow, subj, "")) && !Matches(p.Deny, subj, "") {
			return true
		}
	}
	return len(a) == 0
}

// Narrow returns patterns within the subscription's filters that match all subjects which a permits.
func (a Access) Narrow(filters []string) (list []string) {
	switch {
	case a.Equal(NoAccess):
		return nil
	case len(a) == 0, slices.ContainsFunc(a, func(p Permission) bool { return len(p.Allow) == 0 }):
		return filters
	}
	for _, p := range a {
		list = append(list, p.Allow...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Equal reports whether a and b have the same entries.
func (a Access) Equal(b Access) bool {
	return slices.EqualFunc(a, b, func(p, q Permission) bool { return slices.Equal(p.Allow, q.Allow) && slices.Equal(p.Deny, q.Deny) })
}

// Key returns a text that only equal values share. It is empty for the empty value.
func (a Access) Key() (key string) {
	for _, p := range a {
		key += "\n" + strings.Join(p.Allow, " ") + "\t" + strings.Join(p.Deny, " ")
	}
	return key
}

// The limits for an access that servers exchange. A larger one is left out, as if it permitted all.
const (
	maxAccessKey      = 1024
	maxAccessPatterns = 64
)

func isShort(key string) bool {
	return len(key) <= maxAccessKey && strings.Count(key, " ")+2*strings.Count(key, "\n") <= maxAccessPatterns
}

// ShortKey is [Access.Key] for another server. It is empty if a is too large.
func (a Access) ShortKey() string {
	if key := a.Key(); isShort(key) {
		return key
	}
	return ""
}

// ParseAccess undoes [Access.ShortKey]. For any other text it returns the empty value.
func ParseAccess(key string) (a Access) {
	if !strings.HasPrefix(key, "\n") || !isShort(key) {
		return nil
	}
	patterns := func(list string) []string { return strings.FieldsFunc(list, func(r rune) bool { return r == ' ' }) }
	invalid := func(pattern string) bool { return !subject.Valid(pattern) }
	for line := range strings.SplitSeq(key[1:], "\n") {
		allow, deny, ok := strings.Cut(line, "\t")
		p := Permission{Allow: patterns(allow), Deny: patterns(deny)}
		if !ok || slices.ContainsFunc(p.Allow, invalid) || slices.ContainsFunc(p.Deny, invalid) {
			return nil
		}
		a = append(a, p)
	}
	return a
}

// Within returns the part of a that concerns filter.
func (a Access) Within(filter string) Access {
	if len(a) == 0 {
		return nil
	}
	return AccessTo([]string{filter}, "", a)
}

// Renamed returns a with each pattern replaced by the result of rename.
func (a Access) Renamed(rename func(pattern string) string) (b Access) {
	all := func(patterns []string) (list []string) {
		for _, pattern := range patterns {
			list = append(list, rename(pattern))
		}
		return list
	}
	for _, p := range a {
		b = append(b, Permission{Allow: all(p.Allow), Deny: all(p.Deny)})
	}
	return b
}
