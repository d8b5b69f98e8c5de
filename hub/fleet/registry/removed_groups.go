package registry

import (
	"slices"

	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// groupRemovals has the users that fleet files have removed from each group, by its index. The names may have
// placeholders. A shop that enters the group keeps them out too, because its file may be a copy of another shop's.
type groupRemovals map[int][]string

// of returns a group's removed users as they are named at a target.
func (g groupRemovals) of(group int, t *Target) (names []string) {
	for _, text := range g[group] {
		if name, err := plan.Expand(text, t.Word()); err == nil { // otherwise no plan could give it that user
			names = append(names, name)
		}
	}
	return names
}

// removedFromGroup returns the users that the stored group of a target has lost.
func (s *state) removedFromGroup(t Target) []string {
	return s.fleet.removed.of(GroupFinder(s.fleet.groups, []Target{t})(t.Name), &t)
}

// removalsAfter returns the removals once these groups have replaced the stored ones.
func (s *state) removalsAfter(groups []Group, all []Target) groupRemovals {
	former := s.fleet.groups
	var names []string
	for name := range s.devices.all() {
		names = append(names, name)
	}
	for k := range former {
		names = append(names, former[k].Edges...)
	}
	formerOf, groupOf := GroupFinder(former, all), GroupFinder(groups, all)
	sources := map[int][]int{} // the former groups from which each takes a shop, a name or a pattern
	for _, name := range names {
		if i, k := groupOf(name), formerOf(name); k >= 0 && !slices.Contains(sources[i], k) {
			sources[i] = append(sources[i], k)
		}
	}
	next := groupRemovals{}
	for i := range groups {
		for _, k := range groups[i].closest(former, sources[i]) {
			earlier := slices.Concat(next[i], s.fleet.removed[k])
			if removed := logins.RemovedAfter(earlier, former[k].Clients, groups[i].Clients); len(removed) > 0 {
				next[i] = removed
			}
		}
	}
	return next
}

// closest returns those of the former groups with these indexes that g continues. Groups have no names, so they are
// the ones whose users differ least, and then whose edges do.
func (g *Group) closest(former []Group, indexes []int) (closest []int) {
	var least []int
	for _, k := range slices.Sorted(slices.Values(indexes)) {
		users := unshared(g.Clients.Names(), former[k].Clients.Names())
		distance := []int{users, unshared(g.Edges, former[k].Edges)}
		switch order := slices.Compare(distance, least); {
		case least == nil || order < 0:
			least, closest = distance, []int{k}
		case order == 0:
			closest = append(closest, k)
		}
	}
	return closest
}

// unshared counts the texts that only one list has.
func unshared(a, b []string) int { return len(plan.Changes(a, b)) }

// withRemovals extends the edit of a fleet file. A joined edge's next users get those removals of its group that are
// new to it as their [logins.Set.Removed].
func (s *state) withRemovals(edit func(Target) (Rights, error), groups []Group, all []Target) func(Target) (Rights, error) {
	removals, groupOf := s.removalsAfter(groups, all), GroupFinder(groups, all)
	return func(t Target) (Rights, error) {
		next, err := edit(t)
		if t.Key != "" {
			named := slices.Concat(s.removed[t.Name], t.Clients.Names())
			known := func(name string) bool { return slices.Contains(named, name) }
			next.Clients = next.Clients.Following(slices.DeleteFunc(removals.of(groupOf(t.Name), &t), known))
		}
		return next, err
	}
}
