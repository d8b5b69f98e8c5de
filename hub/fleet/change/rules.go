package change

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/nats/access/accounts"
)

// This file guards the commands that add or end the rule of an export.

// checkRules returns an error if a change of a joined edge's plan needs --force because of a rule.
// report is the edge's last known state, and may be nil.
func checkRules(before, next *plan.Plan, report *fleet.Edge) error {
	if x, ok := endedRule(before, next); ok {
		return fmt.Errorf("the rule of the export %q would end, and %s; nothing is changed: add --force if you mean that", x, afterEnd(x, next))
	}
	if report == nil {
		return nil
	}
	for _, x := range next.Exports {
		// An edge refuses the plan of a restored hub, but would take this newer one.
		stricter := func(y fleet.Export) bool {
			return y.To == plan.RawRow(x.To) && !y.Retired && plan.Reveals(y.Reduce, x.Reduce)
		}
		if report.Plan != nil && report.Plan.State == plan.Refused && slices.ContainsFunc(report.Exports, stricter) {
			return fmt.Errorf("it has a rule for the export %q that the hub's plan lacks, as after a restore of the hub; nothing is changed: set the rule again with --reduce, or add --force to end it", x)
		}
	}
	return nil
}

// endedRule returns an export of before whose rule does not go on in next for all its readings, under
// any target. Changes do not continue summaries, because they are readings.
func endedRule(before, next *plan.Plan) (plan.Export, bool) {
	for _, x := range before.Exports {
		if x.Reduce == "" {
			continue
		}
		unreduced := func(y plan.Export) bool { return plan.Reveals(x.Reduce, y.Reduce) && y.Conflicts(x) }
		moved := func(y plan.Export) bool {
			sameKind := y.Reduce != "" && plan.Summarises(y.Reduce) == plan.Summarises(x.Reduce)
			sameSource := y.Stream == x.Stream && slices.Equal(y.Subjects, x.Subjects)
			return sameKind && sameSource
		}
		stays := func(y plan.Export) bool { return y.To == x.To && !plan.Reveals(x.Reduce, y.Reduce) && takesAll(y, x) }
		goesOn := slices.ContainsFunc(next.Exports, stays) || slices.ContainsFunc(next.Exports, moved)
		if !goesOn || slices.ContainsFunc(next.Exports, unreduced) {
			return x, true
		}
	}
	return plan.Export{}, false
}

// takesAll reports whether y surely selects all readings of the rule of x.
func takesAll(y, x plan.Export) bool {
	if x.Stream != "" {
		return y.Stream == x.Stream
	}
	return slices.ContainsFunc(y.Subjects, func(pattern string) bool { return subject.Subset(x.Subjects[0], pattern) })
}

// afterEnd says what follows if the plan next ends the rule of x.
func afterEnd(x plan.Export, next *plan.Plan) string {
	const leak = "readings, also those that the edge has kept, may then reach the hub"
	if i := slices.IndexFunc(next.Exports, func(y plan.Export) bool { return y.To == x.To }); i >= 0 {
		if y := next.Exports[i]; !plan.Reveals(x.Reduce, y.Reduce) && !takesAll(y, x) {
			return fmt.Sprintf("%q may leave some of its readings out; a later export would send those that the edge has kept", y)
		}
		return leak
	}
	if x.RawTo != "" && next.Fills(x.RawTo) {
		return fmt.Sprintf("its open windows and unsent results count as lost until the edge exports to %s again", x.To)
	}
	return fmt.Sprintf("%s; its open windows and unsent results go to an export that has all its subjects, or else count as lost until the edge exports to %s again", leak, x.To)
}

// endsChanges reports whether x has summaries in place of the changes in the plan before.
func endsChanges(before *plan.Plan, x plan.Export) bool {
	was := before.RuleFor(x.To)
	return was != "" && !plan.Summarises(was) && plan.Summarises(x.Reduce)
}

// CheckReinvited returns an error if a new invitation for a known edge drops one of its rules.
func CheckReinvited(d *registry.Device, next *plan.Plan) error {
	if x, ok := endedRule(&d.Plan, next); ok {
		return fmt.Errorf("the export %q of %s has a rule, which this invitation would end: repeat it with --reduce '%s', or leave out the entries and change them afterwards with `hub edges set`", x, d.Name, x.Reduce)
	}
	return nil
}

// ruleNotes returns the warnings about the rules in an edge's new plan.
func (j *judge) ruleNotes(u *registry.Updated) []string {
	known := u.Before.RuleBypasses()
	notes := slices.DeleteFunc(u.RuleBypasses(), func(w string) bool { return slices.Contains(known, w) })
	for _, x := range u.Before.Exports {
		if x.RawTo != "" && !u.Fills(x.RawTo) {
			notes = append(notes, fmt.Sprintf("%s gets no more readings from it", x.RawTo))
		}
	}
	for _, x := range u.Exports {
		if was := u.Before.RuleFor(x.To); u.Key != "" && x.Reduce != "" && x.Reduce != was {
			notes = append(notes, forgottenNotes(was, x.Reduce, x.To, j.Reports[u.Key])...)
		}
		if !plan.Summarises(x.Reduce) || plan.Summarises(u.Before.RuleFor(x.To)) {
			continue
		}
		if u.Key != "" && endsChanges(&u.Before.Plan, x) {
			notes = append(notes, "the hub rejects the changes that its previous rule selects until the edge applies this plan, and counts them as lost")
		}
		to := accounts.StreamOf(u.Account, x.To)
		if j.Streams[to].Msgs > 0 && (j.senders[sending{to, false}] || !j.senders[sending{to, true}]) {
			notes = append(notes, fmt.Sprintf("summaries will join the messages that %s already has; if its readers expect readings, export to a new stream", x.To))
		}
	}
	return notes
}

// forgottenNotes says which totals an edit of a rule makes too low. e may be nil.
func forgottenNotes(former, edited, to string, e *fleet.Edge) (notes []string) {
	r, err := rule.Parse(former)
	if err != nil { // the export had no rule
		return nil
	}
	var kept []int
	var counts bool
	gapFrom := "the last message before it"
	if next, err := rule.Parse(edited); err == nil {
		kept = r.KeptHolds(next)
		if e != nil {
			counts, gapFrom = r.KeptCounters(next) != nil, "the edit"
		}
	}
	if r.Hold > 0 && (kept == nil || slices.Contains(kept, -1)) {
		notes = append(notes, fmt.Sprintf("the edit ends the holds for %s, so run time does not count between %s and each device's next value: let the devices repeat their state", to, gapFrom))
	}
	if r.Stats&rule.Increase != 0 && !counts {
		notes = append(notes, fmt.Sprintf("the edit forgets the counters for %s, so each loses the step to its next reading", to))
	}
	return notes
}
