package deliver

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/storage"
)

// Finding says that subscribers or a bridge miss messages only because a pattern is mistyped, or because their
// prefix is longer than the patterns allow.
type Finding struct {
	Cause
	Example string // the subject of such a message
}

// Cause identifies an [Finding].
type Cause struct {
	Prefix   string // of the export, if that is too long
	Mistyped string // or else the pattern to replace
	Bridge   string // empty if [Spec.Subjects] miss the messages
	Pattern  string // the subject or topic filter to add
}

// Finder returns the findings that a batch shows. mapped applies the account's mappings.
type Finder func(msgs []storage.Message, mapped func(string) string) []Finding

// sendSkipped is the remedy for messages that a delivery has passed.
const sendSkipped = "To send the skipped messages too, add a new stream to `deliver`, reload, and then create it with a source that copies them"

// reportFindings raises one alarm for each cause. The batch does not wait, because that would hold up the other
// edges, and the omission may be intended.
func (d *deliverer) reportFindings(spec *Spec, b *batch) {
	for _, find := range spec.Findings {
		for _, o := range find(b.stored, d.acc.Mapped) {
			hasAlarm := o.Mistyped != "" && o.Bridge != "" && d.unbridged.get().cause != "" // see awaitBridges
			if !d.reported[o.Cause] && !hasAlarm {
				d.reported[o.Cause] = true
				d.report(o)
			}
		}
	}
}

func (d *deliverer) report(o Finding) {
	code, receiver, setting := health.DeliveryLost, "its subscribers", "its `subjects` in `deliver`"
	if o.Bridge != "" {
		code, receiver, setting = health.BridgeDropped, "bridge "+o.Bridge, "`out`"
	}
	mistake := fmt.Sprintf("their prefix is longer: add %q to %s", o.Pattern, setting)
	if o.Mistyped != "" {
		mistake = fmt.Sprintf("%q matches nothing: write %.200q in %s", o.Mistyped, o.Pattern, setting)
	}
	const text = "skips messages such as those on %.100q for %s, because %s and reload, unless that is intended; then run `hub ack`. " + sendSkipped
	c := condition(code, d.id, text, o.Example, receiver, mistake).Occurred(1, time.Now())
	c.AtLeast = true
	c.Object.Part = strings.TrimSpace(o.Bridge + " " + cmp.Or(o.Mistyped, o.Pattern))
	d.set.o.RecordEvent(c)
}
