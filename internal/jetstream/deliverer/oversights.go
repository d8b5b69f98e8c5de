package deliverer

import (
	"strings"
	"time"

	"petiole/internal/health"
)

// Oversight says that subscribers or a bridge miss messages only because their prefix is longer than the patterns allow.
type Oversight struct {
	Cause
	Example string // the subject of such a message
}

// Cause identifies an [Oversight].
type Cause struct {
	Prefix  string // of the export
	Bridge  string // empty if [Spec.Subjects] miss the messages
	Pattern string // the subject or topic filter to add
}

// reportOversights raises one alarm for each cause. The batch does not wait, because that would hold up the other
// edges, and the omission may be intended.
func (d *deliverer) reportOversights(spec *Spec, b *batch) {
	if spec.Oversights == nil {
		return
	}
	for _, o := range spec.Oversights(b.stored, d.acc.Mapped) {
		if d.reported[o.Cause] {
			continue
		}
		d.reported[o.Cause] = true
		code, receiver, setting := health.DeliveryLost, "its subscribers", "its `subjects` in `deliver`"
		if o.Bridge != "" {
			code, receiver, setting = health.BridgeDropped, "bridge "+o.Bridge, "`out`"
		}
		const text = "skips messages such as those on %.100q for %s, because their prefix is longer: add %q to %s and reload, unless that is intended; " +
			"then run `hub ack`. The skipped messages do not follow, but the stream has them"
		c := condition(code, d.id, text, o.Example, receiver, o.Pattern, setting).Occurred(1, time.Now())
		c.AtLeast = true
		c.Object.Part = strings.TrimSpace(o.Bridge + " " + o.Pattern)
		d.set.o.RecordEvent(c)
	}
}
