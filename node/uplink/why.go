package uplink

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/sync/live"
	"petiole/sync/transfer"
)

// SiteWhyCommand is [admin.WhyCommand] for a site's link. The first path has only the steps towards head office.
const SiteWhyCommand = "why-site"

// peerNames returns what `why` calls the other end: in a step, and in a sentence.
func (u *Uplink) peerNames() (step, text string) {
	if u.site != nil {
		return why.HeadOffice, why.HeadOffice
	}
	return "hub", "the hub"
}

// why runs [admin.WhyCommand].
func (u *Uplink) why(request []byte) ([]admin.Path, error) {
	q, err := node.ParseWhy(request)
	if err != nil {
		return nil, err
	}
	settings := u.node.Config().LinkSettings()
	q.Account = cmp.Or(q.Account, settings.Account)
	x, err := u.node.Explain(q.Account, q.Subject)
	if err != nil {
		return nil, err
	}
	return u.paths(q, settings, x), nil
}

// paths explains the paths of two messages on the requested subject: one that a client of the
// edge publishes, and one that comes from the hub.
func (u *Uplink) paths(q admin.WhyRequest, s *plan.Settings, x broker.Explanation) []admin.Path {
	var l *live.Link
	peer, thePeer := u.peerNames()
	off, connected := "this edge has no hub", false
	if u.site != nil {
		off = "the link does not run: see `hub status`"
	}
	hub := u.link.Load()
	if hub != nil {
		st := hub.live.Status()
		connected = hub.live.Link() != nil
		off = cmp.Or(st.Reason, thePeer+" is not connected")
		if st.State != live.StateRefused {
			l = hub.live.Link()
		}
	}
	offered, mapped := why.Offered(x, s.Account, "hub"), cmp.Or(x.MappedTo, q.Subject)
	if len(u.importsOf(s, mapped)) > 0 || strings.HasPrefix(mapped, api.HubAPIPrefix+".$KV.") { // the step of the import or of the link stands for the handler of writes
		x.Receivers = slices.DeleteFunc(x.Receivers, func(r broker.Receiver) bool { return r.Kind == broker.KindHandler })
	}
	var paused []admin.Step
	if hub != nil {
		paused, x.Exported = hub.pausedExports(x) // the broker knows of exports only beside live entries
	}
	here := admin.Path{From: "published at this edge", Steps: append(why.Steps(why.WithoutLeaves(x, s.Account)), paused...)}
	if u.site != nil {
		here.Steps = paused
	}
	here.Steps = append(here.Steps, why.UnstoredSteps(u.node.Unstored(), q.Account, mapped, time.Now())...)
	here.Steps = append(here.Steps, why.LockoutSteps(u.node.Lockouts())...)
	if linked := cmp.Or(s.Account, accounts.Global); cmp.Or(q.Account, accounts.Global) != linked {
		up := admin.Step{To: peer, Detail: "the link belongs to account " + linked}
		if i := slices.IndexFunc(x.Receivers, func(r broker.Receiver) bool { return why.IsLink(&r, linked) }); i >= 0 && l != nil {
			up = why.CrossingStep(peer, u.ifPermitted(l.Outgoing(x.Receivers[i].As, offered)))
		}
		here.Steps = append(here.Steps, up)
		return []admin.Path{here}
	}
	up, down, arrived := unlinked(s, mapped, true, off), unlinked(s, q.Subject, false, off), broker.Explanation{}
	if l != nil {
		up = l.Outgoing(mapped, offered)
		down, arrived = l.Incoming(q.Subject)
		up, down = u.ifPermitted(up), u.ifPermitted(down)
	}
	refusedInPlan(&up, s, mapped, "up")
	refusedInPlan(&down, s, q.Subject, "down", "broadcast")
	stored := slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool {
		return (r.Kind == broker.KindStream || r.Kind == broker.KindNode && r.Leader != "") && r.Refused != api.ReasonExcepted
	})
	if up == live.Uncovered && !stored {
		up.Stopped += ", and no export takes it"
	} else if up == live.Uncovered && x.Exported {
		up.Stopped += ", so " + thePeer + " gets it only by the export"
	}
	if x.Verdict != broker.DroppedByMapping {
		here.Steps = append(here.Steps, why.CrossingStep(peer, up))
	}
	if l != nil {
		here.Steps = append(here.Steps, why.StoppedSteps(peer, l.Stopped(), x, mapped)...)
	}
	for _, im := range u.importsOf(s, mapped) {
		stopped := off
		if l != nil {
			stopped = l.WhyNoWrite(mapped)
		}
		stopped = cmp.Or(hub.imports.WhyNoWrite(im.Selection(), mapped), stopped)
		here.Steps = append(here.Steps, admin.Step{To: "import " + im.Stream, Reached: stopped == "", Detail: cmp.Or(stopped, "passes it to "+thePeer+"'s stream")})
	}
	there, imports := why.ArrivalPath(thePeer, down, arrived), u.importsOf(s, q.Subject)
	delivered := u.deliverSteps(q.Subject)
	if len(imports)+len(delivered) > 0 && down == live.Uncovered {
		there.Steps = nil
	}
	for i := range imports {
		there.Steps = append(there.Steps, why.ImportStep("stream "+imports[i].Stream, &imports[i], q.Subject, connected))
	}
	there.Steps = append(there.Steps, delivered...)
	return []admin.Path{here, there}
}

// ifPermitted adds a condition to a crossing by one of the edge's own entries. The hub may deny single
// subjects within those, and does not tell the edge.
func (u *Uplink) ifPermitted(c live.Crossing) live.Crossing {
	if slices.ContainsFunc(u.node.Config().Link.Live, func(l plan.Live) bool { return l.String() == c.Entry }) {
		c.Condition = "if the hub permits this subject, which `hub why` shows"
	}
	return c
}

// pausedExports returns a step for each export that selects the message in the dry run x, and that
// is held back, or that has a rule. flows says that another export
// sends the message.
func (l *hubLink) pausedExports(x broker.Explanation) (steps []admin.Step, flows bool) {
	for _, r := range x.Receivers {
		if r.Kind != broker.KindStream || r.Refused != "" {
			continue
		}
		for _, e := range l.Selecting(r.Account, r.Name, r.As) {
			to, raw := plan.CutRawRow(e.To)
			if !raw {
				paused := l.pauseOf(&e)
				steps, flows = append(steps, paused...), flows || paused == nil
				continue
			}
			steps = append(steps, why.RuleStep(to, config.PlanOf(l.uplink.node.Config().Exports).RuleFor(to), r.As, l.failureOf(&e)))
			for _, results := range l.Selecting(r.Account, plan.ReducedStream(to), r.As) {
				steps = append(steps, l.pauseOf(&results)...)
			}
		}
	}
	return steps, flows
}

// failureOf returns the error that blocks an export, or "".
func (l *hubLink) failureOf(e *transfer.Export) string {
	for _, x := range l.Status().Exports {
		if x.To == e.To && x.Account == e.Account && x.Failing && !x.Active {
			return x.LastError
		}
	}
	return ""
}

// pauseOf returns a step if the monthly budget, its schedule, an outage or an error holds the export back.
func (l *hubLink) pauseOf(e *transfer.Export) []admin.Step {
	st := l.Status()
	var now transfer.ExportStatus
	for _, x := range st.Exports {
		if x.To == e.To && !x.Retired && slices.Equal(x.Subjects, e.Subjects) && (len(e.Subjects) > 0 || x.Stream == e.Stream) {
			now = x
		}
	}
	switch {
	case e.Priority != plan.High && l.meter.Fleet().StopsBulk():
		return []admin.Step{why.PausedExportStep(e.String(), e.To, fleet.Exhausted)}
	case !e.Schedule.Open(time.Now()):
		return []admin.Step{why.PausedExportStep(e.String(), e.To, e.Schedule.Paused())}
	case now.Paused == fleet.TooLarge:
		return []admin.Step{why.PausedExportStep(e.String(), e.To, fleet.TooLarge)}
	case !st.Connected:
		detail := "the hub is not connected; the message waits at the edge"
		if l.uplink.site != nil {
			detail = "head office is not connected; the message waits at the site"
		}
		return []admin.Step{{To: "export to " + e.To, Detail: detail}}
	case now.Failing && !now.Active:
		return []admin.Step{why.FailingExportStep(e.String(), e.To, now.LastError)}
	}
	return nil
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

// importsOf returns the edge's imports whose stream at the hub stores messages on subj, as far as
// the edge knows that stream's subjects.
func (u *Uplink) importsOf(s *plan.Settings, subj string) (list []fleet.Import) {
	hub := u.link.Load()
	if hub == nil {
		return nil
	}
	for _, im := range hub.imports.Fleet() {
		subjects := []string{im.Selection().Subject()}
		if bucket, ok := strings.CutPrefix(im.Stream, plan.BucketPrefix); ok {
			subjects = append(subjects, "$KV."+bucket+".>")
		}
		if st, ok := u.node.Engine.StreamOf(cmp.Or(s.Account, accounts.Global), im.Selection().Name()); ok && st.SharedConfig().Import != nil {
			subjects = append(subjects, st.SharedConfig().Import.Subjects...)
		}
		if slices.ContainsFunc(subjects, func(pattern string) bool { return pattern != "" && subject.Matches(pattern, subj) }) {
			list = append(list, im)
		}
	}
	return list
}
