// Package why words the steps of the command `why`, which says where a message would go. The broker and
// the link find that in dry runs, without sending anything.
package why

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/unstored"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/sync/live"
)

// PausedExportStep returns the step for an export that waits for its schedule or a budget.
func PausedExportStep(label, to, reason string) admin.Step {
	return admin.Step{To: "export to " + to, Detail: fmt.Sprintf("export %q is paused, because %s; its messages wait at the edge", label, reason)}
}

// FailingExportStep returns the step for an export that has an error.
func FailingExportStep(label, to, reason string) admin.Step {
	return admin.Step{To: "export to " + to, Detail: fmt.Sprintf("export %q fails: %s", label, reason)}
}

// UnstoredSteps names the MQTT clients whose recent messages on a subject were denied or rejected. A dry run has
// neither a login nor a payload, so it cannot find these.
func UnstoredSteps(entries []unstored.Entry, account, subj string, now time.Time) (steps []admin.Step) {
	for _, e := range entries {
		stopped := e.Cause == unstored.Denied || e.Cause == unstored.Rejected
		same := subject.Matches(e.Subject, subj) && cmp.Or(e.Account, accounts.Global) == cmp.Or(account, accounts.Global)
		if age := now.Sub(e.Last); stopped && same && age < 24*time.Hour {
			detail := fmt.Sprintf("its messages were not stored, the last one %s ago: %s", fleet.Span(age), e.Cause.Text())
			steps = append(steps, admin.Step{To: "from client " + e.Client, Detail: detail})
		}
	}
	return steps
}

// LockoutSteps names the clients that cannot log in. Their subjects are unknown, so any of them may be the publisher.
func LockoutSteps(lockouts health.List) (steps []admin.Step) {
	for _, c := range lockouts {
		steps = append(steps, admin.Step{To: "from locked-out clients", Detail: c.Text})
	}
	return steps
}

// Offered reports whether, in the dry run x, the broker would pass the message to the account's link
// with the given name.
func Offered(x broker.Explanation, account, name string) bool {
	return slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return IsLink(&r, account) && r.Name == name && r.Refused == "" })
}

// IsLink reports whether r is a link of the account.
func IsLink(r *broker.Receiver, account string) bool {
	return r.Kind == broker.KindLeaf && r.Account == cmp.Or(account, accounts.Global)
}

// WithoutLeaves returns the dry run x without the account's links between edge and hub.
// [CrossingStep] describes those in more detail.
func WithoutLeaves(x broker.Explanation, account string) broker.Explanation {
	x.Receivers = slices.DeleteFunc(slices.Clone(x.Receivers), func(r broker.Receiver) bool { return IsLink(&r, account) })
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
	p.Steps = Steps(x)
	if !slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return r.Refused == "" }) {
		step.Reached, step.Detail = false, way(c)+": no subscriber at this end takes it"
	}
	p.Steps = append([]admin.Step{step}, p.Steps...)
	return p
}

// HeadOffice is the name of the hub above a site.
const HeadOffice = "head office"

// AndExports ends the step of an exported stream.
const AndExports = ", and its export sends it to the hub"

// Steps converts the broker's dry run of a message into the steps that `why` prints.
func Steps(x broker.Explanation) []admin.Step {
	steps := []admin.Step{}
	if x.MappedTo != "" {
		steps = append(steps, admin.Step{To: "mapping", Reached: true, Detail: "changes the subject to " + x.MappedTo})
	}
	if x.Verdict != broker.Delivered && x.Verdict != broker.NoReceiver && x.Verdict != broker.StreamExported {
		return append(steps, admin.Step{To: "subscribers", Detail: x.Verdict.String()})
	}
	for _, r := range x.Receivers {
		detail := "subscribes to " + r.Subject
		switch {
		case r.Kind == broker.KindStream && x.Exported:
			detail = "stores it" + AndExports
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

// ImportStep returns the step that says whether an import gets a message that the hub's stream has
// stored under subj. online says that the edge is connected.
func ImportStep(to string, im *fleet.Import, subj string, online bool) admin.Step {
	step := admin.Step{To: to, Detail: fmt.Sprintf("import %q: ", im.Label())}
	switch filter := im.Selection().Subject(); {
	case im.As != "" && plan.HasKeys(im.As) && subject.Matches(plan.Import{Stream: im.As}.Bound(), subj):
		step.Detail += "its keys have this subject only at the edge"
	case filter != "" && !subject.Matches(filter, subj):
		step.Detail += "its filter does not select " + subj
	case im.Error != "":
		step.Detail += im.Error
	case im.Paused != "":
		step.Detail += "it is paused, because " + im.Paused + "; the edge gets the message later, if the hub still has it"
	case !online:
		step.Detail += "the link is down; the edge gets the message later, if the hub still has it"
	default:
		step.Reached, step.Detail = true, fmt.Sprintf("copies it from the hub's stream, by the import %q (%s)", im.Label(), im.State())
	}
	return step
}

// RuleStep returns the step of an export that applies a rule to a message on subj. failure says why the
// export has stopped, and may be empty.
func RuleStep(to, text, subj, failure string) admin.Step {
	if failure != "" {
		return admin.Step{To: "export to " + to, Detail: failure}
	}
	r, err := rule.Parse(text)
	if err == nil && len(r.Tokens) > 0 && slices.Max(r.Tokens) > subject.NumTokens(subj) {
		return admin.Step{To: "export to " + to, Detail: "its rule '" + text + "' cannot read it, because the subject has too few tokens"}
	}
	sends := "sends it to the hub only if it is a change, or a heartbeat is due"
	if err == nil && r.Read.HasTags() {
		sends = "sends to the hub only those of its tags that have changed, or whose heartbeat is due"
	}
	if plan.Summarises(text) {
		sends = "sends only summaries to the hub; the message stays at the edge"
	} else if err == nil && r.Every > 0 {
		sends += "; it also sends summaries"
	}
	return admin.Step{To: "export to " + to, Reached: true, Detail: "its rule '" + text + "' " + sends}
}
