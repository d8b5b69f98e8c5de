package transfer

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/sync/frame"
)

// checkSubjects refuses a batch for a delivered stream that has a subject outside the edge's plan and rights.
// The hub would publish that message.
func (c *Receiver) checkSubjects(o *frame.Offer, b *frame.Batch) *frame.Error {
	g := c.id.Grant()
	if g == nil || g.Plan == nil || c.opts.Delivers == nil || !c.opts.Delivers(c.id.Account, o.To) {
		return nil
	}
	scope := plan.Scope(g.Plan.Exports, g.Backlogs, o.To, time.Now())
	if scope == nil {
		return nil
	}
	for i := range b.Msgs {
		subj := b.Msgs[i].Subject
		if o.Prefix != "" {
			subj = o.Prefix + "." + subj
		}
		has := func(s subject.Set) bool { return subject.In(s, subj) }
		if !slices.ContainsFunc(scope, has) && !g.Rights.MayPublish(subj) {
			const text = "the hub delivers stream %q, and the edge's plan does not export %.256q there, so the messages wait: if that subject is right, %s"
			return frame.Errorf(frame.CodeDenied, text, o.To, subj, c.id.Permit("publish", subj))
		}
	}
	return nil
}
