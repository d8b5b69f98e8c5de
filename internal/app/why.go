package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/ops/admin"
	"petiole/internal/subject"
	"petiole/sync/live"
)

// This file implements the admin command `why`, which explains where a message would go. The broker
// and the link compute that in dry runs, without sending anything. The code here only turns their
// results into text.

// HubExplainer is implemented by a hub's Link. It explains which edges a message would reach, for
// the response of [admin.WhyCommand].
type HubExplainer interface {
	Why(admin.WhyRequest) ([]admin.Path, error)
}

// why handles [admin.WhyCommand].
func (n *Node) why(request []byte) ([]admin.Path, error) {
	var q admin.WhyRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, Exit(ExitUsage, err)
	}
	if !subject.ValidLiteral(q.Subject) {
		return nil, Exit(ExitUsage, fmt.Errorf("%q is not the subject of a message: name one without wildcards, such as alarm.fire", q.Subject))
	}
	if h, ok := n.currentLink().(HubExplainer); ok {
		return h.Why(q)
	}
	settings := n.Config().LinkSettings()
	q.Account = cmp.Or(q.Account, settings.Account)
	x, err := n.Explain(q.Account, q.Subject)
	if err != nil {
		return nil, err
	}
	if n.program.Program == config.Edge {
		return n.whyAtEdge(q, settings, x), nil
	}
	if q.Edge != "" {
		return nil, Exit(ExitUsage, fmt.Errorf("this hub accepts no edges, so it has none called %q", q.Edge))
	}
	return []admin.Path{{From: "published at the hub", Steps: Steps(x)}}, nil
}

// Explain returns where a message on subj would go in an account, without publishing it. The
// account "" is the global account.
func (n *Node) Explain(account, subj string) (broker.Explanation, error) {
	account = cmp.Or(account, accounts.Global)
	n.FindAccount(account)
	a, _ := n.Broker.Lookup(account)
	if a == nil {
		return broker.Explanation{}, Exit(ExitUsage, fmt.Errorf("there is no account %q", account))
	}
	return a.Explain(subj), nil
}

// whyAtEdge explains the paths of two messages on the requested subject: one that a client of the
// edge publishes, and one that comes from the hub.
func (n *Node) whyAtEdge(q admin.WhyRequest, s *plan.Settings, x broker.Explanation) []admin.Path {
	var l *live.Link
	off, connected := "this edge has no hub", false
	u, hasHub := n.currentLink().(uplink)
	if hasHub {
		st := u.live.Status()
		connected = u.live.Link() != nil
		if off = cmp.Or(st.Reason, "the hub is not connected"); st.State != live.StateUpgrade {
			l = u.live.Link()
		}
	}
	offered, mapped := Offered(x, s.Account, "hub"), cmp.Or(x.MappedTo, q.Subject)
	if len(n.importsOf(s, mapped)) > 0 || strings.HasPrefix(mapped, api.HubAPIPrefix+".$KV.") { // the step of the import or of the link stands for the handler of writes
		x.Receivers = slices.DeleteFunc(x.Receivers, func(r broker.Receiver) bool { return r.Kind == broker.KindHandler })
	}
	var paused []admin.Step
	if hasHub {
		var flows bool
		paused, flows = u.pausedExports(x)
		x.Exported = x.Exported && flows
	}
	here := admin.Path{From: "published at this edge", Steps: append(Steps(WithoutLeaves(x, s.Account)), paused...)}
	if linked := cmp.Or(s.Account, accounts.Global); cmp.Or(q.Account, accounts.Global) != linked {
		up := admin.Step{To: "hub", Detail: "the link belongs to account " + linked}
		if i := slices.IndexFunc(x.Receivers, func(r broker.Receiver) bool { return isLink(&r, linked) }); i >= 0 && l != nil {
			up = CrossingStep("hub", n.ifPermitted(l.Outgoing(x.Receivers[i].As, offered)))
		}
		here.Steps = append(here.Steps, up)
		return []admin.Path{here}
	}
	up, down, arrived := unlinked(s, mapped, true, off), unlinked(s, q.Subject, false, off), broker.Explanation{}
	if l != nil {
		up = l.Outgoing(mapped, offered)
		down, arrived = l.Incoming(q.Subject)
		up, down = n.ifPermitted(up), n.ifPermitted(down)
	}
	refusedInPlan(&up, s, mapped, "up")
	refusedInPlan(&down, s, q.Subject, "down", "broadcast")
	if x.Verdict != broker.DroppedByMapping {
		here.Steps = append(here.Steps, CrossingStep("hub", up))
	}
	if l != nil {
		here.Steps = append(here.Steps, StoppedSteps("hub", l.Stopped(), x, mapped)...)
	}
	for _, im := range n.importsOf(s, mapped) {
		stopped := off
		if l != nil {
			stopped = l.WhyNoWrite(mapped)
		}
		stopped = cmp.Or(u.imports.WhyNoWrite(im.Selection(), mapped), stopped)
		here.Steps = append(here.Steps, admin.Step{To: "import " + im.Stream, Reached: stopped == "", Detail: cmp.Or(stopped, "passes it to the hub's stream")})
	}
	there, imports := ArrivalPath("the hub", down, arrived), n.importsOf(s, q.Subject)
	if len(imports) > 0 && down == live.Uncovered {
		there.Steps = nil
	}
	for i := range imports {
		there.Steps = append(there.Steps, ImportStep("stream "+imports[i].Stream, &imports[i], q.Subject, connected))
	}
	return []admin.Path{here, there}
}

// ifPermitted adds a condition to a crossing by one of the edge's own entries. The hub may deny single
// subjects within those, and does not tell the edge.
func (n *Node) ifPermitted(c live.Crossing) live.Crossing {
	if slices.ContainsFunc(n.Config().Link.Live, func(l plan.Live) bool { return l.String() == c.Entry }) {
		c.Condition = "if the hub permits this subject, which `hub why` shows"
	}
	return c
}

// pausedExports returns a step for each export that selects the message in the dry run x, and that
// the monthly budget or its schedule holds back. flows says that another export sends the message.
func (u uplink) pausedExports(x broker.Explanation) (steps []admin.Step, flows bool) {
	for _, r := range x.Receivers {
		if r.Kind != broker.KindStream || r.Refused != "" {
			continue
		}
		for _, e := range u.Selecting(r.Account, r.Name, r.As) {
			switch {
			case e.Priority != plan.High && u.meter.Fleet().StopsBulk():
				steps = append(steps, PausedExportStep(e.String(), e.To, fleet.Exhausted))
			case !e.Schedule.Open(time.Now()):
				steps = append(steps, PausedExportStep(e.String(), e.To, e.Schedule.Paused()))
			default:
				flows = true
			}
		}
	}
	return steps, flows
}

// PausedExportStep returns the step for an export that waits for its schedule or a budget.
func PausedExportStep(label, to, reason string) admin.Step {
	return admin.Step{To: "export to " + to, Detail: fmt.Sprintf("export %q is paused, because %s; its messages wait at the edge", label, reason)}
}

// unlinked describes what happens to a live message between edge and hub while they are not
// connected. It uses only the settings s. If a live entry matches subj, the result says that the
// message stops for the given reason. up selects the direction from edge to hub.
func unlinked(s *plan.Settings, subj string, up bool, reason string) live.Crossing {
	for _, l := range s.Live {
		if l.IsUp() == up && plan.Matches(l.Subject(), subj) {
			return live.Crossing{Entry: l.String(), Subject: l.ToHub(subj), Stopped: reason}
		}
	}
	if up && strings.HasPrefix(subj, api.HubAPIPrefix+".") {
		return live.Crossing{Domain: "hub", Stopped: reason}
	}
	return live.Uncovered
}

// refusedInPlan improves the explanation c if c says that no live entry covers subj. If the hub's
// plan has such an entry but the edge refuses it, c is changed to say so.
func refusedInPlan(c *live.Crossing, s *plan.Settings, subj string, directions ...string) {
	for _, r := range s.Refused {
		direction, pattern, _ := strings.Cut(r.Entry, " ")
		if *c == live.Uncovered && slices.Contains(directions, direction) && plan.Matches(pattern, subj) {
			*c = live.Crossing{Entry: r.Entry, Stopped: "this edge refuses that entry of its plan: " + r.Reason}
		}
	}
}

// Offered reports whether, in the dry run x, the broker would pass the message to the account's link
// with the given name.
func Offered(x broker.Explanation, account, name string) bool {
	return slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return isLink(&r, account) && r.Name == name && r.Refused == "" })
}

func isLink(r *broker.Receiver, account string) bool {
	return r.Kind == broker.KindLeaf && r.Account == cmp.Or(account, accounts.Global)
}

// WithoutLeaves returns the dry run x without the account's links between edge and hub.
// [CrossingStep] describes those in more detail.
func WithoutLeaves(x broker.Explanation, account string) broker.Explanation {
	x.Receivers = slices.DeleteFunc(slices.Clone(x.Receivers), func(r broker.Receiver) bool { return isLink(&r, account) })
	return x
}

// CrossingStep returns the step that says whether a message crosses the link to the edge or hub
// named to, and by which live entry or domain.
func CrossingStep(to string, c live.Crossing) admin.Step {
	step := admin.Step{To: to, Reached: c.Stopped == "", Detail: c.Stopped}
	switch {
	case c.Entry == "" && c.Domain == "":
	case step.Reached:
		step.Detail = fmt.Sprintf("as %s, %s", c.Subject, crossesBy(c))
	default:
		step.Detail = way(c) + ": " + c.Stopped
	}
	return step
}

// StoppedSteps returns a step for each consumer that keeps its messages from the edge or hub named to, if
// it delivers to subj, or if its stream stores the message in the dry run x.
func StoppedSteps(to string, stopped []live.StoppedConsumer, x broker.Explanation, subj string) (steps []admin.Step) {
	for _, c := range stopped {
		stores := func(r broker.Receiver) bool {
			stream := r.Kind == broker.KindStream && r.Name == c.Stream || r.Kind == broker.KindNode && r.Leader == c.Stream
			return stream && (c.Filter == "" || subject.Matches(c.Filter, r.As))
		}
		if guard.Inner(c.To) == subj || slices.ContainsFunc(x.Receivers, stores) {
			steps = append(steps, admin.Step{To: "consumer for " + to, Detail: c.Reason})
		}
	}
	return steps
}

// way names the live entry or the domain that concerns a message.
func way(c live.Crossing) string {
	if c.Domain != "" {
		return "JetStream domain " + c.Domain
	}
	return fmt.Sprintf("live entry %q", c.Entry)
}

func crossesBy(c live.Crossing) string {
	return strings.TrimSuffix("by the "+way(c)+", "+c.Condition, ", ")
}

// ArrivalPath returns the path of a message that is published at the other end of a link: whether
// it crosses the link (c), and where it goes after it arrives (x).
func ArrivalPath(from string, c live.Crossing, x broker.Explanation) admin.Path {
	p := admin.Path{From: "published at " + from}
	if c.Subject != "" {
		p.From += " as " + c.Subject
	}
	step := CrossingStep("the link", c)
	if !step.Reached {
		p.Steps = []admin.Step{step}
		return p
	}
	step.Detail = crossesBy(c)
	if p.Steps = Steps(x); !slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return r.Refused == "" }) {
		step.Reached, step.Detail = false, way(c)+": no subscriber at this end takes it"
	}
	p.Steps = append([]admin.Step{step}, p.Steps...)
	return p
}

// Steps converts the broker's dry run of a message into the steps that `why` prints.
func Steps(x broker.Explanation) []admin.Step {
	steps := []admin.Step{}
	if x.MappedTo != "" {
		steps = append(steps, admin.Step{To: "mapping", Reached: true, Detail: "changes the subject to " + x.MappedTo})
	}
	if x.Verdict != broker.Delivered && x.Verdict != broker.NoReceiver {
		return append(steps, admin.Step{To: "subscribers", Detail: x.Verdict.String()})
	}
	for _, r := range x.Receivers {
		detail := "subscribes to " + r.Subject
		switch {
		case r.Kind == broker.KindStream && x.Exported:
			detail = "stores it, and its export sends it to the hub"
		case r.Kind == broker.KindStream:
			detail = "stores it"
		case r.Kind == broker.KindImport:
			detail = "imports " + r.Subject
		case r.Kind == broker.KindCluster:
			detail = "that cluster has a subscriber, a stream or an edge for it; `hub why` there shows which"
		case r.Leader != "":
			detail = "serves " + r.Leader
		case r.Queue != "":
			detail += " in queue group " + r.Queue
		}
		if r.Condition != "" {
			detail += ", " + r.Condition
		}
		kind := cmp.Or(receiverNames[r.Kind], string(r.Kind))
		steps = append(steps, admin.Step{To: strings.TrimSpace(kind + " " + r.Name), Reached: r.Refused == "", Detail: cmp.Or(r.Refused, detail)})
	}
	return steps
}

// receiverNames holds the display names for those kinds of receivers whose internal name would mean
// nothing to an operator.
var receiverNames = map[broker.ReceiverKind]string{
	broker.KindHandler: "the server", broker.KindImport: "account", broker.KindLeaf: "edge", broker.KindCluster: "gateway to",
}
