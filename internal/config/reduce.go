package config

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

func reduceKey(to *string) key {
	return key{names: []string{"reduce"}, accepts: `a rule in quotes, such as "changes deadband=2" or "every=1h"`, set: func(d *decoder, v value, accepts string) {
		parsedKey(to, plan.ParseRule)(d, v, accepts)
		if what, remedy, ok := strings.Cut(rule.Typo(*to), "; "); ok {
			d.warn(v, what, remedy)
		}
	}}
}

// CheckRule returns an error if a rule of e, or of one of the others, forbids adding e to them.
func (e *Export) CheckRule(others []Export) error {
	if err := e.ExpectEach.Check(e.Reduce); err != nil {
		return err
	}
	if e.Reduce == "" && e.RawTo == "" && !slices.ContainsFunc(others, func(o Export) bool { return o.Reduce != "" }) {
		return nil
	}
	x := e.planned()
	if err := x.CheckRule(PlanOf(others).Exports); err != nil {
		return err
	}
	for _, o := range others {
		shared := e.Stream != "" && e.Stream == o.Stream || e.Set().Contests(o.Set())
		if shared && e.Account == o.Account && (e.Reduce != "" || o.Reduce != "") {
			return fmt.Errorf("the export %q takes the same messages, and one of the two has a rule; keep one of them", o.planned())
		}
	}
	return nil
}

// sameRule reports whether both exports apply one rule to the same messages, for the same streams.
func (e *Export) sameRule(o Export) bool {
	sameTargets := e.To == o.To && e.RawTo == o.RawTo
	return e.Reduce != "" && e.Reduce == o.Reduce && e.Account == o.Account && sameTargets && e.Stream == o.Stream && e.Set().Equal(o.Set())
}
