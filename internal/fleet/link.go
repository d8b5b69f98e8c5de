package fleet

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// sentence returns an error's text for use before a full stop.
func sentence(text string) string { return strings.TrimSuffix(text, ".") }

func linkCondition(code health.Code, reason string) health.Condition {
	return code.New("Look at its link to the hub: %s.", sentence(reason)).Because(reason)
}

// silence says why an edge has no link.
func (r *Report) silence(e *Edge, neighbours, hasLost bool) health.Condition {
	const unreachable = "Check that the hub runs, then the network cable and the router: the hub cannot be reached."
	const moveLink = " If the site is a cluster, `nats server cluster step-down` there moves the link to another node."
	switch here := r.Here != ""; {
	case e.Refused != "":
		return linkCondition(health.LinkRefused, e.Refused)
	case here && e.Obstacle != "":
		return linkCondition(health.LinkObstacle, e.Obstacle)
	case e.Site && here:
		return health.LinkDown.New("Check that head office runs, then the network: it cannot be reached." + moveLink)
	case here && (hasLost || e.Disk.Full || e.Disk.Limit != ""):
		return health.LinkDown.New(unreachable)
	case here:
		return health.LinkDown.New(unreachable + " Messages are kept here until then.")
	case e.Orphaned && slices.ContainsFunc(r.Hub.Nodes, func(n Node) bool { return n.Name == e.Node && !n.Well }):
		return health.LinkNodeDown.New("Look at node %s of the hub: it is down or cut off, and the edge has reached no other.", e.Node)
	case r.Rollout.onTrial(e.Name):
		return health.LinkDown.New("Wait: it has restarted for an upgrade. If the new version does not link, the old one returns.")
	case e.Site:
		return health.LinkDown.New("Call the site: are the router and its computers switched on?" + moveLink)
	case neighbours:
		return health.LinkDown.New("Check its power and network cable: its neighbours are in touch.")
	}
	return health.LinkDown.New("Call the shop: are the router and the machine switched on?")
}

// strangerCondition describes an unknown edge. Anyone can send a wrong login, so that raises no alarm.
func (e *Edge) strangerCondition() health.Condition {
	if e.Stray != nil {
		return *e.Stray
	}
	c := linkCondition(health.StrangerRefused, e.Refused)
	if e.BadLogin {
		return c.AsNote()
	}
	return c
}

// revokedConditions treats the backlog of a revoked edge as a loss, because it will not arrive by itself.
func (e *Edge) revokedConditions(now time.Time) (list health.List) {
	waiting := e.Unsent()
	backlog := health.RevokedBacklog.New("Invite it again, or keep its disk: it is revoked, and %s not reached the hub.",
		Plural(waiting, "message has", "messages have")).Occurred(waiting, e.Revoked)
	if waiting > 0 && !e.Moved && !backlog.Expired(now) {
		list.Add(backlog)
	}
	if e.Refused != "" && e.Stray == nil {
		list.Add(health.RevokedDials.New("A revoked device still dials, and the hub refuses it. Switch it off if it is yours."))
	}
	return list
}

// blocks lists what keeps the messages of a linked edge from the hub.
func (e *Edge) blocks() (list health.List) {
	if e.Disk.Full {
		list.Add(health.DiskFull.New("Free space on its disk: it is full, and new messages are refused."))
	}
	if e.Disk.Limit != "" {
		list.Add(health.StoreLimit.New("Raise %s there: its streams have reached it, and new messages are refused.", e.Disk.Limit))
	}
	if e.Obstacle != "" {
		list.Add(linkCondition(health.LinkObstacle, e.Obstacle))
	}
	for i := range e.Exports {
		x := &e.Exports[i]
		if x.StreamMissing {
			list.Add(health.StreamMissing.New("Create the stream %s there, or export its subjects instead: it does not exist, so nothing is stored for %s.", x.Stream, x.Target()).Of(x.object()))
		}
		if x.Error != "" {
			list.Add(health.ExportFailing.New("Look at the export to %s: %s.", x.To, sentence(x.Error)).Of(x.object()).Because(x.Error).Occurred(0, x.Occurred))
		}
	}
	if advice := e.budgetAdvice(); advice != "" {
		list.Add(health.BudgetUsed.New("%s", advice))
	}
	return list
}

func (r *Report) planConditions(e *Edge) (list health.List) {
	p := e.Plan
	switch {
	case p == nil:
		return nil
	case p.Reason != "" && p.State == plan.Pending && r.Here == "": // the edge's owner may delay the plan
		list.Add(health.PlanUnapplied.New("Ask its owner about its new plan: %s.", p.Reason).AsNote())
	case p.Reason != "":
		list.Add(health.PlanUnapplied.New("Look at its new plan: %s.", sentence(p.Reason)))
	}
	if p.Warning != "" {
		list.Add(health.PlanMistake.New("Correct its configuration: %s.", p.Warning))
	}
	if i := slices.IndexFunc(p.Refused, func(r plan.Refusal) bool { return r.Unsupported }); i >= 0 {
		list.Add(health.PlanUnapplied.New("Change or remove %q in its plan: %s.", p.Refused[i].Entry, p.Refused[i].Reason))
	} else if len(p.Refused) > 0 {
		list.Add(health.PlanDenied.New("Remove %q from its plan, or permit it there: %s.", p.Refused[0].Entry, p.Refused[0].Reason))
	}
	return list
}

// clockConditions judges the edge's clock. off is how far the hub's clock is behind.
func (e *Edge) clockConditions(off time.Duration) (list health.List) {
	if (e.Clock - off).Abs() > maxClockSkew {
		list.Add(health.ClockWrong.New("Switch on time synchronisation there: its clock is %s.", offset(e.Clock-off)))
	} else if off != 0 {
		list.Add(health.HubClockWrong.New("Switch on time synchronisation at the hub: its clock is %s.", offset(-off)))
	}
	return list
}
