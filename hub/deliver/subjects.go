package deliver

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/commands/explain"
	"petiole/hub/host"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// subjectCheck finds a `deliver` whose subjects no export can reach, as when they lack the edges' prefix. A stream may
// have other subjects too, so a missed message alone proves nothing. Only its deliverer calls it.
type subjectCheck struct {
	config.Delivery
	host *host.Host

	asked            time.Time
	planned, reached bool // some plan exports to the stream, and to the subjects
}

// mismatch is [deliver.Spec.Mismatch].
func (c *subjectCheck) mismatch(missed string) error {
	if time.Since(c.asked) > time.Second {
		c.readPlans()
	}
	knowsAll := c.planned && c.host.Config().Gateway == nil // other clusters have plans of their own
	if c.reached || !knowsAll && !c.differsInPrefix(missed) {
		return nil
	}
	return fmt.Errorf("no export fits its `subjects` (%s), so messages such as those on %.100q wait: write the subjects as the hub stores them, with the edges' prefix, and reload",
		strings.Join(c.Subjects, ", "), missed)
}

func (c *subjectCheck) readPlans() {
	exported := plannedSubjects(c.host, c.Delivery)
	c.asked = time.Now()
	c.planned = len(exported) > 0
	c.reached = subject.AnyOverlap(c.Subjects, exported)
}

// plannedSubjects returns the subjects that the plans export to an entry's stream. It returns none if it cannot know them.
func plannedSubjects(h *host.Host, c config.Delivery) (subjects []string) {
	registry, cfg := h.Registry(), h.Streams().Config(cmp.Or(c.Account, accounts.Global), c.Stream)
	if registry == nil || cfg == nil || cfg.SubjectTransform != nil {
		return nil
	}
	for _, t := range registry.Targets() {
		for _, x := range plan.WithUnreduced(t.Exports) {
			if t.Account != c.Account || x.To != c.Stream {
				continue
			}
			if x.Stream != "" || x.Reduce != "" { // only the edge knows these subjects
				x.Subjects = []string{">"}
			}
			subjects = append(subjects, subjectsAtHub(x)...)
		}
	}
	return subjects
}

// subjectsAtHub returns an export's subjects with its prefix.
func subjectsAtHub(x plan.Export) (list []string) {
	for _, s := range x.Subjects {
		list = append(list, strings.TrimPrefix(x.Prefix+"."+s, "."))
	}
	return list
}

// differsInPrefix reports whether a subject would match with another prefix. Edges with a login have no plan.
func (c *subjectCheck) differsInPrefix(missed string) bool {
	return explain.MayExport(subject.SetOf(c.Subjects...), missed) ||
		slices.ContainsFunc(c.Subjects, func(pattern string) bool { return subject.Matches(strings.TrimPrefix(pattern, "*."), missed) })
}
