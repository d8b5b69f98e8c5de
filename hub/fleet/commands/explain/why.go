package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/sync/live"
	"petiole/sync/live/domain"
)

// WithoutEdges runs [admin.WhyCommand] at a hub that accepts no edges.
func (e *Explainer) WithoutEdges(q admin.WhyRequest) ([]admin.Path, error) {
	x, err := e.Node.Explain(q.Account, q.Subject)
	if err != nil {
		return nil, err
	}
	if q.Edge != "" {
		return nil, UnknownEdgeError(fmt.Sprintf("this hub accepts no edges, so it has none called %q", q.Edge))
	}
	return []admin.Path{{From: "published at the hub", Steps: append(why.Steps(x), e.sinksReached(x)...)}}, nil
}

// Why runs [admin.WhyCommand]. For each edge, the explanation comes from the cluster node to
// which that edge is connected.
func (e *Explainer) Why(q admin.WhyRequest) ([]admin.Path, error) {
	known := e.Scope.Report().Edges
	if q.Edge != "" {
		known = named(known, q)
		if len(known) == 0 {
			return nil, UnknownEdgeError(fmt.Sprintf("no edge %q has ever linked%s: `hub edges` lists the edges and the open invitations", q.Edge, e.inThisCluster()))
		}
		q.Account = cmp.Or(q.Account, known[0].Account)
	}
	q.Account = accounts.Short(q.Account)
	x, err := e.Node.Explain(q.Account, q.Subject)
	if err != nil {
		return nil, err
	}
	e.Streams.NameFar(x.Receivers)
	var links []admin.Step
	var arrivals []admin.Path
	if q.Edge == "" || known[0].Account == q.Account {
		links, arrivals = e.whyInAccount(q, cmp.Or(x.MappedTo, q.Subject), known)
	}
	rest := why.WithoutLeaves(x, q.Account)
	for _, imported := range importedTo(x, q) {
		steps, _ := e.whyInAccount(imported, imported.Subject, known)
		links, rest = append(links, steps...), why.WithoutLeaves(rest, imported.Account)
	}
	if q.Edge != "" && len(links) == 0 {
		links = []admin.Step{{To: "edge " + q.Edge, Detail: fmt.Sprintf("it belongs to account %s, and no import takes the message to it", cmp.Or(known[0].Account, accounts.Global))}}
	}
	if copies := importSteps(known, x, q.Edge != ""); len(copies) > 0 {
		links = append(slices.DeleteFunc(links, func(s admin.Step) bool { return s.Detail == live.Uncovered.Stopped }), copies...)
	}
	if len(links) == 0 {
		links = []admin.Step{why.CrossingStep("edges", live.Uncovered)}
		links[0].Detail += e.inThisCluster()
	}
	if x.Verdict == broker.DroppedByMapping {
		links = nil
	}
	order := func(s admin.Step) string { return fmt.Sprint(s.Reached, s.To) } // sort the unreached destinations first, so that they stay visible among the hundreds of destinations of a broadcast
	slices.SortStableFunc(links, func(a, b admin.Step) int { return cmp.Compare(order(a), order(b)) })
	here := admin.Path{From: "published at the hub", Steps: slices.Concat(why.Steps(rest), e.sinksReached(x), links)}
	if q.Edge != "" && len(arrivals) > 0 {
		arrivals[0].Steps = slices.Concat(arrivals[0].Steps, pausedExports(&known[0], q.Subject), stoppedAtEdge(&known[0], q.Subject))
	}
	sinksOf := func(stream string) []admin.Step { return e.onwardSteps(q.Account, stream, "") }
	return slices.Concat([]admin.Path{here}, arrivals, exportPaths(known, sinksOf, e.Deliverers.Status(), q)), nil
}

// named returns the edges with the requested name. It prefers those of the publisher's account.
func named(all []fleet.Edge, q admin.WhyRequest) []fleet.Edge {
	list := slices.DeleteFunc(slices.Clone(all), func(edge fleet.Edge) bool { return edge.Name != q.Edge })
	own := slices.DeleteFunc(slices.Clone(list), func(edge fleet.Edge) bool { return edge.Account != accounts.Short(q.Account) })
	if q.Account != "" && len(own) > 0 {
		return own
	}
	return list
}

// importedTo returns a request for each other account in which the dry run x meets an edge, or another
// node that may have one.
func importedTo(x broker.Explanation, q admin.WhyRequest) (list []admin.WhyRequest) {
	for _, r := range x.Receivers {
		next := admin.WhyRequest{Account: accounts.Short(r.Account), Subject: r.As, Edge: q.Edge}
		if next.Account != q.Account && (r.Kind == broker.KindLeaf || r.Kind == broker.KindNode) && !slices.Contains(list, next) {
			list = append(list, next)
		}
	}
	return list
}

// whyInAccount returns a step for each edge of q.Account that the message concerns, and the paths of a
// message from the edge that q names. subj is the subject after the account's mappings.
func (e *Explainer) whyInAccount(q admin.WhyRequest, subj string, known []fleet.Edge) (links []admin.Step, arrivals []admin.Path) {
	for _, paths := range e.Scope.Why(q) {
		links, arrivals = append(links, paths[0].Steps...), append(arrivals, paths[1:]...)
	}
	answered := map[string]bool{}
	for _, s := range links {
		answered[s.To] = true
	}
	for i := range known {
		edge := &known[i]
		if to := "edge " + edge.Name; !answered[to] && edge.Account == q.Account && (q.Edge != "" || !edge.Online && listens(edge, subj)) {
			answered[to] = true
			links = append(links, admin.Step{To: to, Detail: absence(edge)})
		}
	}
	return links, arrivals
}

// pausedExports returns a step for each export that the edge has reported as failing or paused, and
// that may select a message on subj.
func pausedExports(edge *fleet.Edge, subj string) (steps []admin.Step) {
	for i := range edge.Exports {
		x := &edge.Exports[i]
		if len(x.Subjects) > 0 && !MayExport(x.Set(), subj) { // only the edge knows the subjects of an exported stream
			continue
		}
		label := cmp.Or(strings.Join(x.Subjects, " "), x.Stream)
		if x.Error != "" {
			steps = append(steps, why.FailingExportStep(label, x.To, x.Error))
		} else if x.Paused != "" {
			steps = append(steps, why.PausedExportStep(label, x.To, x.Paused))
		}
	}
	return steps
}

// stoppedAtEdge returns a step for each stopped consumer that the edge has reported for an entry with subj.
func stoppedAtEdge(edge *fleet.Edge, subj string) (steps []admin.Step) {
	for i := range edge.Live {
		if l := &edge.Live[i]; l.Stopped != "" && l.Direction == "up" && plan.Matches(l.HubSubject(), subj) {
			steps = append(steps, admin.Step{To: "consumer for hub", Detail: l.Stopped})
		}
	}
	return steps
}

// inThisCluster returns the words that limit a statement about edges to this cluster, or "" for a
// hub without gateways.
func (e *Explainer) inThisCluster() string {
	if e.Node.Config().Gateway == nil {
		return ""
	}
	return " in this cluster"
}

// importSteps returns a step for each import of a stream that stores the message in the dry run x.
// Unless all is set, it omits the imports whose filter does not select the message.
func importSteps(known []fleet.Edge, x broker.Explanation, all bool) (steps []admin.Step) {
	for _, r := range x.Receivers {
		stream := r.Name
		if r.Kind == broker.KindNode || r.Kind == broker.KindCluster {
			stream = r.Leader
		} else if r.Kind != broker.KindStream {
			continue
		}
		for i := range known {
			edge := &known[i]
			im := edge.Import(stream)
			if im == nil || r.Refused != "" || r.Account != cmp.Or(edge.Account, accounts.Global) || !edge.Revoked.IsZero() {
				continue
			}
			if all || im.Filter == "" || subject.Matches(im.Selection().Subject(), r.As) {
				steps = append(steps, why.ImportStep("edge "+edge.Name, im, r.As, edge.Online))
			}
		}
	}
	return steps
}

// listens reports whether the edge, when it was last connected, was configured to receive live
// messages or JetStream requests that are published on subj at the hub.
func listens(edge *fleet.Edge, subj string) bool {
	if name, _, ok := domain.CutDomain(subj); ok {
		return name == edge.Domain
	}
	return slices.ContainsFunc(edge.Live, func(l fleet.Live) bool {
		_, ok := plan.Live{Down: l.Subject, Prefix: l.Prefix}.ToEdge(subj)
		return l.Direction != "up" && l.Subject != "" && ok
	})
}

// absence returns the text that explains why no cluster node has reported a connection from the
// edge.
func absence(edge *fleet.Edge) string {
	switch {
	case !edge.Revoked.IsZero():
		return "it is revoked"
	case edge.Online && edge.Node != "":
		return fmt.Sprintf("its node %s does not answer", edge.Node)
	case edge.Refused != "":
		return "the hub refuses its link: " + edge.Refused
	}
	return "it is not connected; live messages do not wait for it"
}
