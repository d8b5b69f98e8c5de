package fleet

import (
	"cmp"

	"petiole/internal/fleet/plan"
)

// Readings counts what an export's rule has made of the readings. It is part of the ledger whose
// destination is [plan.RawRow]. In that ledger, Stored counts the reduced readings:
//
//	reduced = summarised + in open windows + sent + unchanged + unreadable
type Readings struct {
	Summarised uint64 `json:"summarised_msgs,omitempty"` // in windows that have closed
	Open       uint64 `json:"open_msgs,omitempty"`       // in windows that are still open
	Sent       uint64 `json:"sent_msgs,omitempty"`       // passed on as changes
	Unchanged  uint64 `json:"unchanged_msgs,omitempty"`
	Unreadable Count  `json:"unreadable,omitzero"`

	// Late readings and Partial summaries stand beside the sum.
	Late    uint64 `json:"late_msgs,omitempty"`
	Partial uint64 `json:"partial_summaries,omitempty"`

	LastUnreadable Unreadable `json:"last_unreadable,omitzero"`
}

// Unreadable identifies a reading that a rule could not use.
type Unreadable struct {
	Seq    uint64 `json:"seq"`    // in the stream of readings
	Reason string `json:"reason"` // goes to the hub, so it must not quote the reading
}

// Reduced returns how many readings the rule has handled.
func (r *Readings) Reduced() uint64 {
	return r.Summarised + r.Open + r.Sent + r.Unchanged + r.Unreadable.Msgs
}

// Counters returns the counts other than Unreadable, always in the same order.
func (r *Readings) Counters() [6]*uint64 {
	return [...]*uint64{&r.Summarised, &r.Open, &r.Sent, &r.Unchanged, &r.Late, &r.Partial}
}

// add adds all counts but Unreadable, which is one of the [Ledger.Alarms].
func (r *Readings) add(o *Readings) {
	theirs := o.Counters()
	for i, n := range r.Counters() {
		*n += *theirs[i]
	}
	r.LastUnreadable = cmp.Or(r.LastUnreadable, o.LastUnreadable)
}

// Raw reports whether x counts the readings of an export with a rule. These stay at the edge.
func (x *Export) Raw() bool { return plan.IsRawRow(x.To) }
