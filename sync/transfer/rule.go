package transfer

import (
	"cmp"
	"context"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/sync/export"
)

// Split returns the two exports that carry out x with a rule. The readings end at the reducer, and
// the results go to the hub.
func (x Export) Split(rule string) (results, readings Export) {
	results = x.OfResults()
	readings = Export{
		Account: x.Account, Stream: x.Stream, Subjects: x.Subjects, To: plan.RawRow(results.To),
		Keep: x.Keep, Outbox: x.Outbox, OnFull: x.OnFull, Expect: x.Expect, Reduce: rule,
	}
	return results, readings
}

// OfResults returns the export that sends the derived stream for x's destination.
func (x Export) OfResults() Export {
	x.To = cmp.Or(x.To, x.Stream)
	x.Stream, x.Subjects, x.Outbox, x.Expect, x.Results = plan.ReducedStream(x.To), nil, false, plan.Expect{}, true
	return x
}

// rule describes the rule of an export of readings.
func (x *Export) rule() *export.Rule {
	to, _ := plan.CutRawRow(x.To)
	return &export.Rule{
		Readings: export.Spec{Account: x.Account, Stream: x.Stream, To: x.To},
		Results:  export.SubjectExport{Account: x.Account, To: to, Keep: x.Keep, OnFull: x.OnFull, Results: true},
		Text:     x.Reduce,
	}
}

// Rules returns the rules of the exports.
func Rules(exports []Export) (rules []export.Rule) {
	for i := range exports {
		if exports[i].Reduce != "" {
			rules = append(rules, *exports[i].rule())
		}
	}
	return rules
}

// deleteEnded deletes the derived streams of former rules once the hub has their results. It returns
// when none is being sent any more, or ctx ends.
func (s *Sender) deleteEnded(ctx context.Context, deriver export.Deriver) {
	rules, sent := Rules(s.opts.Exports), 0
	for _, x := range s.opts.Exports {
		if x.Results {
			sent++
		}
	}
	for ctx.Err() == nil {
		if err := deriver.DeleteEnded(rules, func() { s.UpdateLedgers(time.Now()) }); err != nil {
			s.log.Warn("cannot delete the derived stream of a removed rule", "err", err)
		}
		if sent == len(rules) {
			return
		}
		sleep(ctx, progressDelay)
	}
}
