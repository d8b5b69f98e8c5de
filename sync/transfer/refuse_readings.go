package transfer

import (
	"petiole/internal/fleet/plan"
	"petiole/internal/subject"
	"petiole/sync/frame"
)

// The hub refuses the readings that a rule in an edge's plan covers. An edge offers them while it
// runs its previous plan: the new one has not arrived, waits for consent, or is too new. The edge
// keeps what is refused, and reduces it later.

// planned returns the exports in the edge's plan.
func (c *Receiver) planned() []plan.Export {
	if g := c.id.Grant(); g != nil && g.Plan != nil {
		return g.Plan.Exports
	}
	return nil
}

// checkOffer refuses an offer of anything but results for a stream that has a rule.
func (c *Receiver) checkOffer(o *frame.Offer) *frame.Error {
	for _, x := range c.planned() {
		if x.Reduce != "" && x.To == o.To && o.Stream != plan.ReducedStream(x.To) {
			return c.refuseReadings(x)
		}
	}
	return nil
}

// checkBatch refuses a rule's readings on their way to another stream, which the previous plan may
// name. After the edge has applied its plan, such an export is its owner's choice.
func (c *Receiver) checkBatch(o *frame.Offer, b *frame.Batch) *frame.Error {
	for _, x := range c.planned() {
		if x.Reduce != "" && o.Stream != plan.ReducedStream(o.To) && hasReadings(x, o, b) && !c.opts.PlanApplied() {
			return c.refuseReadings(x)
		}
	}
	return nil
}

// hasReadings reports whether the batch has a message that x selects.
func hasReadings(x plan.Export, o *frame.Offer, b *frame.Batch) bool {
	for _, pattern := range x.Subjects {
		for i := range b.Msgs {
			if subject.Matches(pattern, b.Msgs[i].Subject) {
				return true
			}
		}
	}
	return x.Stream == o.Stream
}

func (c *Receiver) refuseReadings(x plan.Export) *frame.Error {
	remedy := "they wait until the edge applies that export; `edge plan` shows why it has not"
	if !c.s.Has(frame.FeatureRules) {
		remedy = "upgrade the edge, which keeps them until then"
	}
	return frame.Errorf(frame.CodeDenied, "the plan's export %q has a rule, so the hub takes no readings: %s", x, remedy)
}
