package logins

import "slices"

// maxRemoved bounds the names that a hub keeps for one shop. They fit into what [MaxEncoded] leaves beside the hashes.
const maxRemoved = 2 * MaxUsers

// Removed returns the users that an earlier plan of the shop has named, and that this one lacks. If the edge's file
// has such a user, that must not return with its old password.
func (s *Set) Removed() []string {
	if s == nil {
		return nil
	}
	return s.removed
}

// Following returns the set as it follows plans that have named these users. Its digest stays the same.
func (s *Set) Following(named []string) *Set {
	if s == nil || len(named) == 0 {
		return s
	}
	out := *s
	out.removed = nil
	seen := map[string]bool{}
	for _, u := range s.Users {
		seen[u.Name] = true
	}
	for _, name := range slices.Concat(s.removed, named) {
		if !seen[name] {
			seen[name] = true
			out.removed = append(out.removed, name)
		}
	}
	return &out
}

// RemovedAfter returns a shop's removed users once next has replaced before. Without next there are none, because
// the edge's file decides again. The earliest names stay at the limit: the users of that file are named first.
func RemovedAfter(removed []string, before, next *Set) []string {
	removed = next.Following(slices.Concat(removed, before.Names())).Removed()
	return removed[:min(len(removed), maxRemoved)]
}
