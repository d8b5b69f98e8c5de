package app

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/access/accounts"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/ops/admin"
	"petiole/internal/subject"
)

// importsOf returns the edge's imports whose stream at the hub stores messages on subj, as far as
// the edge knows that stream's subjects.
func (n *Node) importsOf(s *plan.Settings, subj string) (list []fleet.Import) {
	u, ok := n.currentLink().(uplink)
	if !ok {
		return nil
	}
	for _, im := range u.imports.Fleet() {
		subjects := []string{im.Selection().Subject()}
		if bucket, ok := strings.CutPrefix(im.Stream, plan.BucketPrefix); ok {
			subjects = append(subjects, "$KV."+bucket+".>")
		}
		if st, ok := n.Engine.StreamOf(cmp.Or(s.Account, accounts.Global), im.Stream); ok && st.SharedConfig().Import != nil {
			subjects = append(subjects, st.SharedConfig().Import.Subjects...)
		}
		if slices.ContainsFunc(subjects, func(pattern string) bool { return pattern != "" && subject.Matches(pattern, subj) }) {
			list = append(list, im)
		}
	}
	return list
}

// ImportStep returns the step that says whether an import gets a message that the hub's stream has
// stored under subj. online says that the edge is connected.
func ImportStep(to string, im *fleet.Import, subj string, online bool) admin.Step {
	step := admin.Step{To: to, Detail: fmt.Sprintf("import %q: ", im.Label())}
	switch filter := im.Selection().Subject(); {
	case filter != "" && !subject.Matches(filter, subj):
		step.Detail += "its filter does not select " + subj
	case im.Error != "":
		step.Detail += im.Error
	case im.Paused != "":
		step.Detail += "it is paused, because " + im.Paused + "; the edge gets the message later, if the hub still has it"
	case !online:
		step.Detail += "the link is down; the edge gets the message later, if the hub still has it"
	default:
		step.Reached, step.Detail = true, fmt.Sprintf("copies it from the hub's stream, by the import %q (%s)", im.Label(), im.State())
	}
	return step
}
