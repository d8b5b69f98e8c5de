package change

import (
	"fmt"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// Groups returns groups that give each edge what it has. Those of the edges that match no stored group, or
// differ from theirs, come first; own is their number.
func Groups(stored []registry.Group, all []registry.Target) (groups []registry.Group, own int) {
	groupOf := registry.GroupFinder(stored, all)
	var loose []*registry.Target
	isLoose := map[string]bool{}
	for i := range all {
		t := &all[i]
		replacement := i > 0 && all[i-1].Name == t.Name
		if k := groupOf(t.Name); !replacement && (k < 0 || !stored[k].Fits(t)) {
			loose, isLoose[t.Name] = append(loose, t), true
		}
	}
	templates := map[string]registry.Group{}
	for _, c := range classify(len(loose), func(i int) (forms []string) {
		for _, g := range templatesOf(loose[i]) {
			form := g.Meaning()
			forms, templates[form] = append(forms, form), g
		}
		return forms
	}) {
		g := templates[c.form]
		for _, i := range c.items {
			g.Edges = append(g.Edges, loose[i].Name)
		}
		groups = append(groups, g)
	}
	slices.Reverse(groups) // the largest comes last, where "*" may replace its names
	own = len(groups)
	for _, g := range stored {
		g.Edges = slices.DeleteFunc(slices.Clone(g.Edges), func(name string) bool { return isLoose[name] })
		if len(g.Edges) > 0 {
			groups = append(groups, g)
		}
	}
	return groups, own
}

// templatesOf returns the groups that fit a target: with {name}, with {n} too, and without placeholders.
func templatesOf(t *registry.Target) (groups []registry.Group) {
	essence := t.Essence()
	for _, form := range []int{1, 2} {
		r, _ := essence.Rewrite(func(text string) (string, error) { return textForms(text, t.Word())[form], nil })
		if g := (registry.Group{Rights: r}); g.Fits(t) {
			groups = append(groups, g)
		}
	}
	return append(groups, registry.Group{Rights: essence})
}

// Skipped returns a condition if some of the laggards need an operator: they are too old for their group's plan,
// or could now take it. An unready edge only needs time, and gets a note.
func Skipped(laggards []registry.Updated, reports map[string]*fleet.Edge, secrets logins.Secrets) (list health.List) {
	var ready, unready, old, advice []string
	var needs plan.Version
	for i := range laggards {
		switch t, report := &laggards[i], reports[laggards[i].Key]; {
		case report == nil:
			unready = append(unready, t.Name)
		case CheckVersion(&plan.Plan{}, &t.Plan, report) != nil:
			old, needs = append(old, t.Name), max(needs, t.Plan.Needs())
		case CheckReady(&t.Before.Plan, &t.Plan, report, nil, secrets) == nil:
			ready = append(ready, t.Name)
		default:
			unready = append(unready, t.Name)
		}
	}
	if len(ready) > 0 {
		advice = append(advice, fmt.Sprintf("Run `hub fleet apply` again: it has skipped %s, which can now take the change. If the change needed --yes or --force, repeat that flag.", Names(ready)))
	}
	if len(old) > 0 {
		advice = append(advice, fmt.Sprintf("Upgrade %s to %s, and then run `hub fleet apply` again: an edge that is too old for its group keeps its former plan. Or give it a group without the newer settings.", Names(old), needs.Release().Name))
	}
	if len(advice) > 0 {
		list.Add(health.PlanSkipped.New("%s", strings.Join(advice, " ")))
	}
	if len(unready) > 0 {
		list.Add(health.PlanDeferred.New("`hub fleet apply` has skipped %s, which cannot take the change yet: `hub fleet diff FILE` says why.", Names(unready)))
	}
	return list
}

// ErasesDifference reports whether an update undoes something in which the edge differs from its group.
func ErasesDifference(u *registry.Updated, g *registry.Group) bool {
	before := &registry.Target{Name: u.Name, Rights: u.Before}
	base, err := g.For(before, before.Word())
	if err != nil {
		return false
	}
	group, has, next := base.Terms(), before.Terms(), u.Terms()
	in := func(terms []string, term string) bool {
		_, found := slices.BinarySearch(terms, term)
		return found
	}
	return slices.ContainsFunc(slices.Concat(group, has), func(term string) bool {
		return in(has, term) != in(group, term) && in(has, term) != in(next, term)
	})
}
