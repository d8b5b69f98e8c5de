package fleet

import (
	"fmt"
	"strings"
	"time"

	"petiole/internal/base/health"
)

// Below sums up the edges of a site. Its counts stand beside the site's own ledgers, because the site has never
// acknowledged those messages. A value is never changed once an [Edge] has it.
type Below struct {
	Edges   int           `json:"edges"`
	States  map[State]int `json:"states,omitempty"`
	Failing int           `json:"failing"` // the edges that fail the site's check
	Waiting uint64        `json:"waiting_msgs"`
	// Lost has the times of the site's clock. It falls when the site forgets an edge or an export.
	Lost Count `json:"lost"`
	// Worst has up to [MaxWorst] edges that are silent or behind, or need a check. The worst comes first.
	Worst []EdgeBelow `json:"worst,omitempty"`
}

// MaxWorst is how many edges a site names.
const MaxWorst = 5

// EdgeBelow is one edge of a site.
type EdgeBelow struct {
	Name  string      `json:"name"`
	State State       `json:"state"`
	Code  health.Code `json:"code,omitempty"` // its worst condition that fails the check
}

// States lists the states of edges in the order of [Below.Text].
var States = []State{InStep, Silent, Behind, Check, Awaited, Closed, Revoked}

// Below sums up a judged report.
func (r *Report) Below() *Below {
	b := &Below{Edges: len(r.Edges), States: map[State]int{}}
	for i := range r.Edges {
		e := &r.Edges[i]
		b.States[e.State]++
		for j := range e.Exports {
			l := e.Exports[j].Counts()
			b.Lost.merge(l.Lost.Total())
			if !e.Moved {
				b.Waiting += l.Waiting
			}
		}
		named := EdgeBelow{Name: e.Name, State: e.State}
		if failing := e.Conditions.Failing(); len(failing) > 0 {
			named.Code = failing[0].Code
			b.Failing++
		}
		if len(b.Worst) < MaxWorst && (named.Code != "" || e.State == Silent || e.State == Behind || e.State == Check) {
			b.Worst = append(b.Worst, named)
		}
	}
	return b
}

// HasEdges reports whether e is a site that has edges, or may have some. They can sell while it is away, so it has no closed hours.
func (e *Edge) HasEdges() bool { return e.Site && (e.Below == nil || e.Below.Edges > 0) }

// Label returns a heading such as "its 12 edges".
func (b *Below) Label() string { return "its " + Plural(uint64(b.Edges), "edge", "edges") }

// Text counts the edges by state, as in "10 in step, 1 silent (gw-7), 1 check (gw-3)".
func (b *Below) Text() string {
	var parts []string
	for _, state := range States {
		n, word := b.States[state], string(state)
		if state == InStep {
			word = "in step"
		}
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%s %s%s", Number(uint64(n)), word, b.names(n, func(e EdgeBelow) bool { return e.State == state })))
		}
	}
	return strings.Join(parts, ", ")
}

// names returns the known names among n selected edges, in brackets after a space, or "".
func (b *Below) names(n int, selects func(EdgeBelow) bool) string {
	var names []string
	for _, e := range b.Worst {
		if selects(e) {
			names = append(names, e.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	if len(names) < n {
		names = append(names, "…")
	}
	return " (" + strings.Join(names, ", ") + ")"
}

// Conditions returns the one condition that stands for all failing edges, if there are any. b may be nil.
func (b *Below) Conditions() health.List {
	if b == nil || b.Failing == 0 {
		return nil
	}
	names := b.names(b.Failing, func(e EdgeBelow) bool { return e.Code != "" })
	return health.List{health.EdgesBelow.New("Run `hub edges` at the site: its check fails for %s%s.", Plural(uint64(b.Failing), "edge", "edges"), names)}
}

// RememberBelow keeps the sums of an earlier report until the site sends new ones, and notes a new loss in
// e.LostBelow. A later time of loss counts too, because a forgotten edge lowers the sum.
func (e *Edge) RememberBelow(now time.Time, earlier *Below) {
	if e.Below == nil {
		e.Below = earlier
		return
	}
	lost := e.Below.Lost
	last := Later(lost.Last, lost.Heard)
	if lost.Msgs > e.LostBelow.Msgs || lost.Msgs > 0 && last.After(e.LostBelow.Last) {
		e.LostBelow = Count{Msgs: lost.Msgs, Last: last}
		if earlier != nil || lost.Recent(now.Add(e.Clock)) { // old losses of a site that joins are no news
			e.LostBelow.Heard = Second(now)
		}
	}
}

func (e *Edge) lossesBelow(now time.Time) health.List {
	n := e.LostBelow
	if n.Heard.IsZero() || !(Count{Msgs: n.Msgs, Last: n.Heard}).Recent(now) {
		return nil
	}
	c := health.LostBelow.New("Run `hub edges` at the site: the losses of its edges have risen to %s.", Plural(n.Msgs, "message", "messages"))
	return health.List{c.Occurred(n.Msgs, n.Heard)}
}
