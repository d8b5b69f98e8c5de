package hub

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
	"petiole/internal/ops/why"
	"petiole/internal/subject"
)

// exportPaths says how to read the messages that edges of q.Account export on q.Subject. It returns
// nil if no export by subject takes them.
func exportPaths(known []fleet.Edge, sinksOf func(stream string) []admin.Step, q admin.WhyRequest) []admin.Path {
	chosen := map[string]fleet.Export{} // by stream; one that works, if there is any
	for i := range known {
		for _, x := range known[i].Exports {
			if known[i].Account != q.Account || x.Retired || !mayExport(x.Subjects, q.Subject) {
				continue
			}
			if other, ok := chosen[x.Target()]; !ok || other.Error != "" {
				chosen[x.Target()] = x
			}
		}
	}
	if len(chosen) == 0 {
		return nil
	}
	path := admin.Path{From: "exported by an edge"}
	for _, to := range slices.Sorted(maps.Keys(chosen)) {
		if x := chosen[to]; x.Reduce != "" {
			path.Steps = append(path.Steps, why.RuleStep(to, x.Reduce, q.Subject, x.Error))
		}
		path.Steps = append(path.Steps, admin.Step{To: "subscribers", Detail: fmt.Sprintf(
			"an export only stores it in stream %s; read it with `nats sub --stream %[1]s`, or give the stream a republish", to)})
		path.Steps = append(path.Steps, sinksOf(to)...)
	}
	return []admin.Path{path}
}

// mayExport reports whether one of an export's patterns matches subj, or what follows a prefix in it.
// Reports do not name an export's prefix.
func mayExport(patterns []string, subj string) bool {
	for more := true; more; _, subj, more = strings.Cut(subj, ".") {
		if slices.ContainsFunc(patterns, func(p string) bool { return subject.Matches(p, subj) }) {
			return true
		}
	}
	return false
}
