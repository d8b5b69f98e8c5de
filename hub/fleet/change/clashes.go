package change

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// {n} and {name} are meant to tell edges apart. This file finds where they do not, as for york-7 and hull-7.

// address is a prefix or a filter that selects an edge's subjects at the hub.
type address struct {
	text  string // the part that a placeholder must be in
	label string // describes the whole; stored risky changes have it
}

func prefixAddress(prefix string) address { return address{prefix, "prefix " + prefix} }

// addressesOf lists the distinct addresses of an edge or a template.
func addressesOf(r *registry.Rights) (list []address) {
	seen := map[address]bool{}
	add := func(a address) {
		if a.text != "" && !seen[a] {
			list, seen[a] = append(list, a), true
		}
	}
	for _, x := range r.Exports {
		add(prefixAddress(x.Prefix))
	}
	for _, l := range r.Live {
		add(prefixAddress(l.Prefix))
		add(address{l.Subject(), fmt.Sprintf("live entry %s %s", l.Direction(), l.HubSubject())})
	}
	for _, im := range slices.Concat(r.Imports, r.Extra.Read) {
		add(prefixAddress(im.Prefix))
		add(address{im.String(), "import " + im.String()})
	}
	for _, s := range slices.Concat(r.Extra.Publish.Allow, r.Extra.Subscribe.Allow) {
		add(address{s, "right to " + s})
	}
	return list
}

// holders lists the sorted names of the edges and invitations with an address, by account and label.
type holders map[[2]string][]string

func holdersOf(targets []registry.Target) holders {
	h := holders{}
	for i := range targets {
		for _, a := range addressesOf(&targets[i].Rights) {
			key := [2]string{targets[i].Account, a.label}
			h[key] = append(h[key], targets[i].Name)
		}
	}
	for _, names := range h {
		slices.Sort(names)
	}
	return h
}

// find reports whether the named edge has an address. It also returns another edge that has it, or "".
func (h holders) find(account, label, name string) (has bool, other string) {
	names := h[[2]string{account, label}]
	_, has = slices.BinarySearch(names, name)
	if i := slices.IndexFunc(names, func(n string) bool { return n != name }); i >= 0 {
		other = names[i]
	}
	return has, other
}

// clashFinder has the indexes for one proposal.
type clashFinder struct {
	*registry.Proposal
	given         *registry.Rights
	groupOf       func(name string) int
	before, after holders
}

func newClashFinder(p *registry.Proposal, given *registry.Rights) *clashFinder {
	return &clashFinder{p, given, registry.GroupFinder(p.NextGroups, p.Targets), holdersOf(p.Targets), holdersOf(p.After())}
}

// clashes returns a risky change for each shared address that a placeholder newly gives the edge, and a note for each that it had.
func (f *clashFinder) clashes(u *registry.Updated) (riskyChanges []registry.RiskyChange, notes []string) {
	spellings := f.spellings(u)
	for _, a := range addressesOf(&u.Rights) {
		_, other := f.after.find(u.Account, a.label, u.Name)
		had, _ := f.before.find(u.Account, a.label, u.Name)
		spelling, known := spellings[a.text]
		switch {
		case other == "":
		case had && plan.HasPlaceholder(spelling):
			notes = append(notes, clashText(u.Name, a.label, other))
		case had:
		case plan.HasPlaceholder(spelling), !known && looksExpanded(a.text, u.Name, other):
			riskyChanges = append(riskyChanges, registry.RiskyChange{
				Code: health.SubjectsShared, Edge: u.Name, Account: u.Account, Time: f.Time,
				Shared: a.label, With: other,
			})
		}
	}
	return riskyChanges, notes
}

// spellings says how the command, or else the edge's group, has written the text of each address.
func (f *clashFinder) spellings(u *registry.Updated) map[string]string {
	spellings := map[string]string{}
	add := func(template *registry.Rights) {
		for _, a := range append(addressesOf(template), prefixAddress(template.Prefix)) {
			if text, err := plan.Expand(a.text, u.Word()); err == nil {
				spellings[text] = a.text
			}
			spellings[registry.ExpandVerbatim(a.text, u.Name)] = a.text
		}
	}
	if i := f.groupOf(u.Name); i >= 0 {
		add(&f.NextGroups[i].Rights)
	}
	add(f.given)
	return spellings
}

// looksExpanded reports whether one placeholder would give both edges the text. An undo and a readmission
// bring back stored rights, which no longer have their placeholders.
func looksExpanded(text, name, other string) bool {
	_, own := generalised(text, name)
	_, theirs := generalised(text, other)
	return own != text && own == theirs
}

func clashText(name, label, other string) string {
	return fmt.Sprintf("%q shares the %s with %q, so the subjects do not tell these edges apart", name, label, other)
}

// clashLines describes a class of [health.SubjectsShared] by its example.
func (h *riskyChangeClass) clashLines() []string {
	lines := []string{clashText(h.Edge, h.Shared, h.With) + "."}
	if slices.ContainsFunc(h.edges, func(name string) bool { return name != h.Edge && name != h.With }) {
		lines = append(lines, fmt.Sprintf("The change has such an effect on %s.", Names(h.edges)))
	}
	return append(lines, h.Code.Kind().Remedy)
}
