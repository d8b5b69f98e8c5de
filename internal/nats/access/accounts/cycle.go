package accounts

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// edge is one import, seen as an edge of the directed graph whose nodes are accounts.
type edge struct {
	*Route
	service      bool
	account, imp int
}

// graph holds the imports, keyed by the account that their messages come from.
type graph map[string][]*edge

// add adds the import e to the graph. If e would create a cycle, add leaves it out and returns the
// accounts on that cycle. So the graph stays acyclic, and every walk through it ends.
func (g graph) add(e *edge) (cycle []string) {
	cycle = g.cycle(e)
	if cycle == nil {
		g[e.From] = append(g[e.From], e)
	}
	return cycle
}

func (g graph) remove(e *edge) {
	g[e.From] = slices.DeleteFunc(g[e.From], func(o *edge) bool { return o == e })
	if len(g[e.From]) == 0 {
		delete(g, e.From)
	}
}

// visit is one step of the search for an import cycle: an import that messages have passed through,
// and the pattern that their subjects match afterwards.
type visit struct {
	by      *edge
	pattern string
}

// cycle checks whether adding the import e would let messages loop. It follows the messages that
// pass through e. If they can reach e again, it returns the accounts on the way; otherwise nil.
func (g graph) cycle(e *edge) (accounts []string) {
	begin := visit{e, string(e.AppendTo(nil, e.Source))}
	before := map[visit]visit{begin: {}}
	for todo := []visit{begin}; len(todo) > 0; todo = todo[1:] {
		at := todo[0]
		if at.by.Into == e.From && subject.Overlaps(at.pattern, e.Source) {
			accounts = []string{e.From}
			for ; at.by != nil; at = before[at] {
				accounts = append(accounts, at.by.From)
			}
			slices.Reverse(accounts)
			return accounts
		}
		for _, next := range g[at.by.Into] {
			if next.service != e.service || !subject.Overlaps(at.pattern, next.Source) {
				continue
			}
			v := visit{next, string(next.AppendTo(nil, narrow(at.pattern, next.Source)))}
			if _, seen := before[v]; !seen {
				before[v] = at
				todo = append(todo, v)
			}
		}
	}
	return nil
}

// narrow returns the pattern of the subjects that match both a and b. The two patterns must
// overlap.
func narrow(a, b string) string {
	as, bs := strings.Split(a, "."), strings.Split(b, ".")
	var both []string
	for i := 0; i < len(as) && i < len(bs); i++ {
		switch {
		case as[i] == ">":
			return strings.Join(append(both, bs[i:]...), ".")
		case bs[i] == ">":
			return strings.Join(append(both, as[i:]...), ".")
		case as[i] == "*":
			both = append(both, bs[i])
		default:
			both = append(both, as[i])
		}
	}
	return strings.Join(both, ".")
}
