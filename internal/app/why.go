package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/accounts"
	"petiole/internal/admin"
	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/plan"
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
	off := "this edge has no hub"
	if u, ok := n.currentLink().(uplink); ok {
		st := u.live.Status()
		if off = cmp.Or(st.Reason, "the hub is not connected"); st.State != live.StateUpgrade {
			l = u.live.Link()
		}
	}
	here := admin.Path{From: "published at this edge", Steps: Steps(WithoutLeaves(x))}
	offered, mapped := Offered(x, "hub"), cmp.Or(x.MappedTo, q.Subject)
	if linked := cmp.Or(s.Account, accounts.Global); cmp.Or(q.Account, accounts.Global) != linked {
		up := admin.Step{To: "hub", Reached: offered, Detail: "the link belongs to account " + linked}
		here.Steps = append(here.Steps, up)
		return []admin.Path{here}
	}
	up, down, arrived := unlinked(s, mapped, true, off), unlinked(s, q.Subject, false, off), broker.Explanation{}
	if l != nil {
		up = l.Outgoing(mapped, offered)
		down, arrived = l.Incoming(q.Subject)
	}
	refusedInPlan(&up, s, mapped, "up")
	refusedInPlan(&down, s, q.Subject, "down", "broadcast")
	if x.Verdict != broker.DroppedByMapping {
		here.Steps = append(here.Steps, CrossingStep("hub", up))
	}
	return []admin.Path{here, ArrivalPath("the hub", down, arrived)}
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

// Offered reports whether, in the dry run x, the broker would pass the message to the link with the
// given name.
func Offered(x broker.Explanation, name string) bool {
	return slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return r.Kind == broker.KindLeaf && r.Name == name && r.Refused == "" })
}

// WithoutLeaves returns the dry run x without the receivers that are links between edge and hub.
// [CrossingStep] describes those in more detail.
func WithoutLeaves(x broker.Explanation) broker.Explanation {
	x.Receivers = slices.DeleteFunc(slices.Clone(x.Receivers), func(r broker.Receiver) bool { return r.Kind == broker.KindLeaf })
	return x
}

// CrossingStep returns the step that says whether a message crosses the link to the edge or hub
// named to, and by which live entry.
func CrossingStep(to string, c live.Crossing) admin.Step {
	step := admin.Step{To: to, Reached: c.Stopped == "", Detail: c.Stopped}
	switch {
	case c.Entry == "":
	case step.Reached:
		step.Detail = fmt.Sprintf("as %s, by the live entry %q", c.Subject, c.Entry)
	default:
		step.Detail = fmt.Sprintf("live entry %q: %s", c.Entry, c.Stopped)
	}
	return step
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
	step.Detail = fmt.Sprintf("by the live entry %q", c.Entry)
	if p.Steps = Steps(x); !slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return r.Refused == "" }) {
		step.Reached, step.Detail = false, fmt.Sprintf("live entry %q: no subscriber at this end takes it", c.Entry)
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
		case r.Leader != "":
			detail = "serves " + r.Leader
		case r.Queue != "":
			detail += " in queue group " + r.Queue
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
