package explain

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
)

// exportPaths says how to read the messages that edges of q.Account export on q.Subject. It returns
// nil if no export by subject takes them.
func exportPaths(known []fleet.Edge, sinksOf func(stream string) []admin.Step, delivered []deliver.Status, q admin.WhyRequest) []admin.Path {
	chosen := map[string]fleet.Export{} // by stream; one that works, if there is any
	for i := range known {
		for _, x := range known[i].Exports {
			if known[i].Account != q.Account || x.Retired || !MayExport(x.Set(), q.Subject) {
				continue
			}
			if other, ok := chosen[x.Target()]; !ok || other.Error != "" {
				chosen[x.Target()] = x
			}
		}
	}
	for _, d := range delivered { // also if its edges export whole streams, or have not linked yet
		if _, ok := chosen[d.Stream]; !ok && d.Account == q.Account && why.DeliverSteps(&d, q.Subject) != nil {
			chosen[d.Stream] = fleet.Export{}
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
		path.Steps = append(path.Steps, subscriberSteps(delivered, to, q)...)
		path.Steps = append(path.Steps, sinksOf(to)...)
	}
	return []admin.Path{path}
}

// subscriberSteps says whether the hub's subscribers get a message that an export has stored in a stream.
func subscriberSteps(delivered []deliver.Status, stream string, q admin.WhyRequest) []admin.Step {
	detail := fmt.Sprintf("an export only stores it in stream %s; read it with `nats sub --stream %[1]s`, or add the stream to `deliver`", stream)
	for _, d := range delivered {
		if d.Account != q.Account || d.Stream != stream {
			continue
		}
		if steps := why.DeliverSteps(&d, q.Subject); steps != nil {
			return steps
		}
		detail = fmt.Sprintf("stream %s delivers only %s; name the subject with the export's prefix, or add it to `deliver`", stream, strings.Join(d.Subjects, " "))
	}
	return []admin.Step{{To: "subscribers", Detail: detail}}
}

// MayExport reports whether an export's set has subj, or what follows a prefix in it.
// Reports do not name an export's prefix.
func MayExport(set subject.Set, subj string) bool {
	if set.Yields() && subject.Internal(subj) {
		return subject.In(set, subj)
	}
	for more := true; more; _, subj, more = strings.Cut(subj, ".") {
		if subject.In(set, subj) {
			return true
		}
	}
	return false
}
