package fleet

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/health"
)

const (
	minShared = 3 // edges that make a cause the hub's
	// together is how far apart the last contacts of edges may be that one outage has cut off.
	together = 2 * time.Minute
)

// judgeFleet sets the conditions of the fleet as a whole. The edges must have their verdicts.
func (r *Report) judgeFleet() {
	r.Conditions, r.Advice = slices.Clone(r.RiskyChanges), nil
	if r.Unsaved != "" {
		r.Conditions.Add(health.FleetUnsaved.New("%s", r.Unsaved))
	}
	if r.Rollout != nil && r.Rollout.Trouble != "" {
		r.Conditions.Add(health.RolloutStopped.New("%s", r.Rollout.Trouble))
	}
	r.shareSilence()
	r.shareCauses()
	for _, c := range r.Conditions {
		r.Advice = append(r.Advice, c.Text)
	}
	r.Conditions = append(r.Conditions, r.streamDamage()...)
}

// shareCauses adds one condition for each cause that many edges have in common.
func (r *Report) shareCauses() {
	groups := map[string][]*Edge{}
	for i := range r.Edges {
		e := &r.Edges[i]
		for _, c := range e.Conditions {
			if advice := sharedAdvice(c); advice != "" {
				groups[advice] = append(groups[advice], e)
			}
		}
	}
	for _, advice := range slices.Sorted(maps.Keys(groups)) {
		group := slices.Compact(groups[advice])
		if len(group) < minShared {
			continue
		}
		for _, e := range group {
			for i, c := range e.Conditions {
				e.Conditions[i].Shared = c.Shared || sharedAdvice(c) == advice
			}
			e.Shared = e.Conditions[0].Shared
		}
		r.Conditions.Add(health.SharedCause.New("%s This affects %s edges, such as %s.", advice, Number(uint64(len(group))), group[0].Name))
	}
}

// sharedAdvice returns the advice that fits an edge's condition if many edges have it. It returns "" unless
// the cause is then likely to be at the hub.
func sharedAdvice(c health.Condition) string {
	switch cause := sentence(c.Cause); {
	case !c.Fails():
	case c.Code == health.HubClockWrong, c.Code == health.LinkNodeDown:
		return c.Text
	case cause == "":
	case c.Code == health.LinkObstacle:
		return fmt.Sprintf("Look at the links to the hub: %s.", cause)
	case c.Code == health.LinkRefused:
		return fmt.Sprintf("Look at why the hub refuses edges: %s.", cause)
	case c.Code == health.ExportFailing:
		return fmt.Sprintf("Look at the exports to the hub's stream %s. Each edge says: %s.", c.Object.Name, cause)
	case slices.Contains([]health.Code{health.ImportFailing, health.ImportHeld, health.ImportEmptied, health.ImportLost, health.ImportRepeats}, c.Code):
		return fmt.Sprintf("Look at the imports of the hub's stream %s. Each edge says: %s.", c.Object.Name, cause)
	}
	return ""
}

// shareSilence blames the hub's network if most edges fell silent together, unless all are at one site.
func (r *Report) shareSilence() {
	var silent []*Edge
	var last time.Time
	online := 0
	for i := range r.Edges {
		switch e := &r.Edges[i]; {
		case e.Online:
			online++
		case e.Conditions.Has(health.LinkDown):
			silent = append(silent, e)
			if e.Seen.After(last) {
				last = e.Seen
			}
		}
	}
	silent = slices.DeleteFunc(silent, func(e *Edge) bool { return last.Sub(e.Seen) > together })
	elsewhere := func(e *Edge) bool { return site(e.Name) == "" || site(e.Name) != site(silent[0].Name) }
	if len(silent) < max(minShared, 4*online) || !slices.ContainsFunc(silent, elsewhere) {
		return
	}
	for _, e := range silent {
		i := slices.IndexFunc(e.Conditions, func(c health.Condition) bool { return c.Code == health.LinkDown })
		e.Conditions[i].Shared, e.Conditions[i].Text = true, "Check the hub's network first: most edges fell silent together."
		e.Shared, e.Advice = e.Conditions[0].Shared, e.Conditions[0].Text
	}
	r.Conditions.Add(health.SharedCause.New("Check the hub's own network, address, firewall and name: %s edges fell silent together.", Number(uint64(len(silent)))))
}
