package planning

import (
	"context"
	"fmt"
	"slices"

	"petiole/hub/change"
	"petiole/hub/devices"
	"petiole/hub/fleetfile"
	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
)

// UnkeptCommand is the admin command that counts the joined edges whose plan has an export of subjects with
// neither a rule nor `keep`.
const UnkeptCommand = "count-unkept"

func (p *Planner) countUnkept(context.Context, struct{}) (edges int, _ error) {
	unkept := func(x plan.Export) bool { return x.IsPlain() && x.Keep == "" }
	for _, t := range p.Registry.Targets() {
		if t.Key != "" && slices.ContainsFunc(t.Exports, unkept) {
			edges++
		}
	}
	return edges, nil
}

// checkDefaults returns an error unless an edge can apply the defaults.
func checkDefaults(d plan.ExportDefaults) error {
	sample := plan.Export{Subjects: []string{"a"}, To: "A"}
	sample.Keep, sample.DuplicateWindow = d.Keep, d.DuplicateWindow
	if _, err := config.ParseExports([]plan.Export{sample}); err != nil {
		return app.Exit(app.ExitConfig, fmt.Errorf("%s: %v", config.ExportDefaultsKey, err))
	}
	return nil
}

// defaultsChanges returns the lines of a diff for the block export_defaults.
func defaultsChanges(before, next plan.ExportDefaults) (lines []string) {
	if before == next {
		return nil
	}
	if !before.IsZero() {
		lines = append(lines, "- "+fleetfile.FormatDefaults(before))
	}
	if !next.IsZero() {
		lines = append(lines, "+ "+fleetfile.FormatDefaults(next))
	}
	return lines
}

// shorterKeep warns if a change of the defaults makes joined edges discard messages that they have kept.
func shorterKeep(p *devices.Proposal) []change.Summary {
	was := p.Defaults.Keep.Value()
	if p.NextDefaults.Keep.Value() >= was {
		return nil
	}
	var edges []string
	for i := range p.Updates {
		u := &p.Updates[i]
		shortened := func(x plan.Export) bool {
			return x.Keep.Value() < was && slices.ContainsFunc(u.Before.Exports, func(old plan.Export) bool {
				return old.To == x.To && old.Keep.Value() == was
			})
		}
		if u.Changed && u.Key != "" && slices.ContainsFunc(u.Exports, shortened) {
			edges = append(edges, u.Name)
		}
	}
	if len(edges) == 0 {
		return nil
	}
	return []change.Summary{{Edges: edges, Lines: []string{
		fmt.Sprintf("%s would no longer keep delivered messages for %s, so a restore of this hub may lose them.", change.Names(edges), p.Defaults.Keep),
		"Check `keep` in the block export_defaults.",
	}}}
}

// safeguards lists the settings that a plain export should have. A setting that has a default is not missing,
// because the operator has turned it off.
var safeguards = []struct {
	key, risk string
	missing   func(plan.Export, plan.ExportDefaults) bool
}{
	{"keep", "a restore of this hub loses messages", func(x plan.Export, d plan.ExportDefaults) bool {
		return x.Keep == "" && d.Keep == ""
	}},
	{"origin", "no header names a message's edge until the stream has a sink", func(x plan.Export, d plan.ExportDefaults) bool {
		return !x.Origin && !d.Origin && !plan.HasKeys(x.To)
	}},
	{"duplicate_window", "a repeat after 2 min is stored twice", func(x plan.Export, d plan.ExportDefaults) bool {
		return x.DuplicateWindow == "" && d.DuplicateWindow == ""
	}},
}

// adviceOn names the safeguards that the new exports of a change lack, each once.
func adviceOn(p *devices.Proposal) (lines []string) {
	if p.Undoes != nil {
		return nil
	}
	added := addedExports(p)
	for _, s := range safeguards {
		var names []string
		for _, x := range added {
			if s.missing(x, p.NextDefaults) {
				names = append(names, x.String())
			}
		}
		if len(names) > 0 {
			lines = append(lines, fmt.Sprintf("%s no %s, so %s", exportsHave(names), s.key, s.risk))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return append(lines, "to prevent that, put this into the fleet file: "+fleetfile.FormatDefaults(plan.Recommended()))
}

// exportsHave returns the subject and the verb of a sentence about these exports.
func exportsHave(names []string) string {
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) == 1 {
		return names[0] + " has"
	}
	return fmt.Sprintf("%s and %d more have", names[0], len(names)-1)
}

// addedExports returns the plain exports that are new among the groups, or for an edge.
func addedExports(p *devices.Proposal) (added []plan.Export) {
	stored := map[string]bool{}
	for i := range p.Groups {
		for _, x := range p.Groups[i].Exports {
			stored[x.String()] = stored[x.String()] || x.IsPlain()
		}
	}
	for i := range p.NextGroups {
		for _, x := range p.NextGroups[i].Exports {
			if x.IsPlain() && !stored[x.String()] {
				added = append(added, x)
			}
		}
	}
	for i := range p.Updates {
		u := &p.Updates[i]
		for _, x := range u.Exports {
			same := func(y plan.Export) bool { return y.IsPlain() && y.To == x.To }
			if x.IsPlain() && !slices.ContainsFunc(u.Before.Exports, same) {
				added = append(added, x)
			}
		}
	}
	return added
}
