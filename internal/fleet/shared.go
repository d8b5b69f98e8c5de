package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	minShared = 3 // edges that make a cause the hub's
	// together is how far apart the last contacts of edges may be that one outage has cut off.
	together = 2 * time.Minute
)

// share finds the causes that many edges have in common, and puts each into r.Advice once. The edges
// must have their verdicts.
func (r *Report) share() {
	r.Advice = nil
	if r.Unsaved != "" {
		r.Advice = append(r.Advice, r.Unsaved)
	}
	if r.Rollout != nil && r.Rollout.Trouble != "" {
		r.Advice = append(r.Advice, r.Rollout.Trouble)
	}
	r.shareSilence()
	groups := map[string][]*Edge{}
	for i := range r.Edges {
		if e := &r.Edges[i]; e.Act && !e.Shared && !e.Stranger {
			groups[e.cause()] = append(groups[e.cause()], e)
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(groups)) {
		if group := groups[cause]; cause != "" && len(group) >= minShared {
			for _, e := range group {
				e.Shared = true
			}
			r.Advice = append(r.Advice, fmt.Sprintf("%s This affects %s edges, such as %s.", cause, Number(uint64(len(group))), group[0].Name))
		}
	}
}

// cause returns the advice that fits the edge's verdict if many edges have it, or "".
func (e *Edge) cause() string {
	if strings.HasPrefix(e.Advice, hubClockAdvice) || strings.HasPrefix(e.Advice, hubNodeAdvice) {
		return e.Advice
	}
	if e.Obstacle != "" && strings.Contains(e.Advice, e.Obstacle) {
		return fmt.Sprintf("Look at the links to the hub: %s.", e.Obstacle)
	}
	if !e.Online && e.Refused != "" {
		return fmt.Sprintf("Look at why the hub refuses edges: %s.", strings.TrimSuffix(e.Refused, "."))
	}
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Error != "" && strings.Contains(e.Advice, strings.TrimSuffix(x.Error, ".")) {
			return fmt.Sprintf("Look at the exports to the hub's stream %s. Each edge says: %s.", x.Target(), strings.TrimSuffix(x.Error, "."))
		}
	}
	for i := range e.Imports {
		if im := &e.Imports[i]; im.Problem() != "" && e.Advice == e.importAdvice() {
			return fmt.Sprintf("Look at the imports of the hub's stream %s. Each edge says: %s.", im.Stream, strings.TrimSuffix(im.Problem(), "."))
		}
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
		case e.State == Silent && e.cause() == "":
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
		e.Shared, e.Advice = true, "Check the hub's network first: most edges fell silent together."
	}
	r.Advice = append(r.Advice, fmt.Sprintf("Check the hub's own network, address, firewall and name: %s edges fell silent together.", Number(uint64(len(silent)))))
}
