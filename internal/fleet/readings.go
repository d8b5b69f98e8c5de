package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

// ReadingsInterval is how often an edge reports the progress of a rule to its hub.
const ReadingsInterval = 5 * time.Minute

// Readings counts what an export's rule has made of the readings. It is part of the ledger whose
// destination is [plan.RawRow]. In that ledger, Stored counts the reduced readings:
//
//	reduced = summarised + in open windows + sent + unchanged + skipped + unreadable
type Readings struct {
	Summarised uint64 `json:"summarised_msgs,omitempty"` // in windows that have closed
	Open       uint64 `json:"open_msgs,omitempty"`       // in windows that are still open
	Sent       uint64 `json:"sent_msgs,omitempty"`       // passed on as changes
	Unchanged  uint64 `json:"unchanged_msgs,omitempty"`
	Skipped    uint64 `json:"skipped_msgs,omitempty"` // without news for the rule, reduced by a former one, or only an order to the server
	Unreadable Count  `json:"unreadable,omitzero"`

	// Late readings and Partial summaries stand beside the sum.
	Late    uint64 `json:"late_msgs,omitempty"`
	Partial uint64 `json:"partial_summaries,omitempty"`
	// Untracked counts the readings that were sent without a comparison, because the rule has too many keys.
	Untracked uint64 `json:"untracked_msgs,omitempty"`

	// Unmatched lists the rule's fields that it has never found, or lately without a number, in quotes.
	Unmatched string `json:"unmatched_fields,omitempty"`

	LastUnreadable Unreadable `json:"last_unreadable,omitzero"`

	// Doubtful counts the summaries with a counter's step that may be false. Resumed counts those whose step is
	// doubtful only because it has followed a pause. The texts have the subject and the key of the last one.
	Doubtful     Count  `json:"doubtful_summaries,omitzero"`
	Resumed      Count  `json:"resumed_summaries,omitzero"`
	LastDoubtful string `json:"last_doubtful,omitempty"`
	LastResumed  string `json:"last_resumed,omitempty"`
}

// Unreadable identifies a reading that a rule could not use.
type Unreadable struct {
	Seq    uint64 `json:"seq"`    // in the stream of readings
	Reason string `json:"reason"` // goes to the hub, so it must not quote the reading
	// FormerRule says that the rule has changed since.
	FormerRule bool `json:"former_rule,omitempty"`
}

// Reduced returns how many readings the rule has handled.
func (r *Readings) Reduced() uint64 {
	return r.Summarised + r.Open + r.Sent + r.Unchanged + r.Skipped + r.Unreadable.Msgs
}

// Counters returns the counts that are no [Ledger.Alarms], always in the same order.
func (r *Readings) Counters() [8]*uint64 {
	return [...]*uint64{&r.Summarised, &r.Open, &r.Sent, &r.Unchanged, &r.Skipped, &r.Late, &r.Partial, &r.Untracked}
}

// add adds all counts but the [Ledger.Alarms].
func (r *Readings) add(o *Readings) {
	theirs := o.Counters()
	for i, n := range r.Counters() {
		*n += *theirs[i]
	}
	r.LastUnreadable = cmp.Or(r.LastUnreadable, o.LastUnreadable)
	r.Unmatched = cmp.Or(r.Unmatched, o.Unmatched)
	r.LastDoubtful, r.LastResumed = cmp.Or(r.LastDoubtful, o.LastDoubtful), cmp.Or(r.LastResumed, o.LastResumed)
}

// Raw reports whether x counts the readings of an export with a rule. These stay at the edge.
func (x *Export) Raw() bool { return plan.IsRawRow(x.To) }

// Target returns the hub's stream that gets the export's messages, or the results of its rule.
func (x *Export) Target() string {
	to, _ := plan.CutRawRow(x.To)
	return to
}

// Reduces reports whether the edge applies a rule to its export to that stream.
func (e *Edge) Reduces(to string) bool {
	return slices.ContainsFunc(e.Exports, func(x Export) bool { return x.Raw() && x.Target() == to && !x.Retired })
}

// Unsent counts the messages that would be lost with the edge's disk: those that wait, and the readings in
// open windows.
func (e *Edge) Unsent() (n uint64) {
	for i := range e.Exports {
		n += e.Exports[i].Waiting + e.Exports[i].Counts().Readings.Open
	}
	return n
}

// Outcome is one term of the sum of reduced readings.
type Outcome struct {
	Name, Text string // for metrics, and for display
	Count
}

// Outcomes returns the terms of [Readings.Reduced].
func (r *Readings) Outcomes() []Outcome {
	return []Outcome{
		{"summarised", "summarised", Count{Msgs: r.Summarised}},
		{"open", "in open windows", Count{Msgs: r.Open}},
		{"sent", "sent", Count{Msgs: r.Sent}},
		{"unchanged", "unchanged", Count{Msgs: r.Unchanged}},
		{"skipped", "skipped", Count{Msgs: r.Skipped}},
		{"unreadable", "unreadable", r.Unreadable},
	}
}

// details returns a phrase for each count that is not zero.
func (r *Readings) details() (list []string) {
	for _, o := range r.Outcomes() {
		if o.Msgs > 0 {
			list = append(list, o.String()+" "+o.Text)
		}
	}
	if r.Late > 0 {
		list = append(list, Number(r.Late)+" came late")
	}
	if r.Partial > 0 {
		list = append(list, Plural(r.Partial, "partial summary", "partial summaries"))
	}
	if r.Untracked > 0 {
		list = append(list, Number(r.Untracked)+" sent because the rule has too many subjects")
	}
	return list
}

// LoseOpen counts the readings in open windows as lost. No summary will have them.
func (l *Ledger) LoseOpen(cause Cause, now time.Time) {
	n := min(l.Readings.Open, l.Stored)
	l.Stored, l.Readings.Open = l.Stored-n, 0
	l.Lost[cause].Add(n, now)
}

// unreadableAdvice returns what to do about the export's unreadable readings.
func (x *Export) unreadableAdvice(r *Readings) string {
	advice := fmt.Sprintf("Check the rule for %s, and the publishers of %s: %s unreadable.", x.Target(), x.Label(), Plural(r.Unreadable.Msgs, "reading was", "readings were"))
	if last := r.LastUnreadable; last.Seq > 0 {
		advice += fmt.Sprintf(" The last is message %d of %s: %s.", last.Seq, x.Stream, strings.TrimSuffix(last.Reason, "."))
	}
	if r.LastUnreadable.Reason == rule.NoFields {
		advice += " Check the spelling in fields=. " + rule.PartialUpdates
	}
	return advice
}

// unmatchedAdvice returns what to do about [Readings.Unmatched].
func (x *Export) unmatchedAdvice(fields string) string {
	advice := fmt.Sprintf("Check the rule for %s, and the publishers of %s: readings lack a usable value in %s.", x.Target(), x.Label(), fields)
	if strings.HasPrefix(x.Reduce, "changes") && rule.IsStrict(x.Reduce) {
		advice += " " + rule.PartialUpdates
	}
	return advice
}

// ruleLossAdvice returns the advice for a loss that means something else with a rule, or "".
func (x *Export) ruleLossAdvice(cause Cause, n uint64) string {
	results := !x.Raw() && strings.HasSuffix(x.Stream, plan.ReducedStream(x.To))
	switch {
	case x.Raw() && (cause == EdgeRestored || cause == EdgeReplaced): // results may have followed the last report
		return fmt.Sprintf("Keep the edge's former disk: at its last report, %s no result yet. Look in %s before you repeat any, or they may count twice.", Plural(n, "reading had", "readings had"), x.Target())
	case cause == Dropped && (results || x.Raw() && strings.HasSuffix(x.Stream, plan.RawStream(x.Target()))):
		return fmt.Sprintf("Raise max_file_store at the edge, or free some of its disk: %s been dropped from %s.", Plural(n, "message has", "messages have"), x.Stream)
	case cause == Unexported && results:
		return fmt.Sprintf("Export to %s again: the edge still has %s of the removed rule in %s.", x.To, Plural(n, "result", "results"), x.Stream)
	case cause == Rejected && results:
		return fmt.Sprintf("The hub has rejected %s for %s. It takes no more changes once a rule has `every`. If there was no such edit, check the stream's limits.", Plural(n, "result", "results"), x.To)
	}
	return ""
}
