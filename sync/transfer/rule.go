package transfer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/sync/export"
	"petiole/sync/frame"
)

// Split returns the two exports that carry out the rule of x. The readings end at the reducer, and
// the results go to the hub.
func (x Export) Split() (results, readings Export) {
	results, readings = x.OfResults(), x
	readings.To, readings.Audience = plan.RawRow(results.To), x.Prefix
	readings.Prefix, readings.Origin, readings.Priority, readings.Schedule = "", false, plan.Normal, "" // these concern the hub and the line
	return results, readings
}

// OfRawTo returns the export that sends the readings of x's rule to its RawTo.
func (x Export) OfRawTo() Export {
	x.To, x.ExportSettings, x.Expect, x.Unreduced = x.RawTo, x.ExportSettings.Unreduced(), plan.Expect{}, true
	return x
}

// OfResults returns the export that sends the derived stream for x's destination.
func (x Export) OfResults() Export {
	x.To = cmp.Or(x.To, x.Stream)
	x.Stream, x.Subjects, x.Except, x.Results = plan.ReducedStream(x.To), nil, nil, true
	x.Outbox, x.Reduce, x.RawTo, x.Expect, x.ExpectEach = false, "", "", plan.Expect{}, "" // these concern the readings
	return x
}

// rule describes the rule of an export of readings.
func (x *Export) rule() *export.Rule {
	to, _ := plan.CutRawRow(x.To)
	return &export.Rule{
		Readings: export.Spec{Account: x.Account, Stream: x.Stream, Subjects: x.Subjects, To: x.To},
		Results:  export.SubjectExport{Account: x.Account, To: to, ExportSettings: x.OfResults().ExportSettings, Results: true},
		Text:     x.Reduce,
		Audience: x.Audience,
		Edited:   x.Edited,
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

// reducerFor returns the export of readings whose results go to the same stream at the hub as x, or nil.
func (s *Sender) reducerFor(x *Export) *exporter {
	for _, o := range s.exports {
		if o.conf.Account == x.Account && o.conf.To == plan.RawRow(x.To) {
			return o
		}
	}
	return nil
}

// ruleFor returns the rule of [Sender.reducerFor], or "".
func (s *Sender) ruleFor(x *Export) string {
	if o := s.reducerFor(x); o != nil {
		return o.conf.Reduce
	}
	return ""
}

// Heirs chooses the export that sends the last results of an ended rule. That is one to the same stream
// at the hub, or else one that takes all of the rule's readings.
func Heirs(exports []Export) export.HeirOf {
	return func(ended export.Spec) (heir export.SubjectExport, found bool) {
		takes := func(x *Export) bool {
			return len(ended.Subjects) == 1 && x.set().Names(ended.Subjects[0])
		}
		for _, x := range exports {
			x.To, _ = plan.CutRawRow(x.To)
			results, _ := new(x.OfResults()).BySubject()
			switch {
			case x.Unreduced, cmp.Or(x.Account, accounts.Global) != ended.Account:
			case results.To == ended.To:
				return results, true
			case results.To == ended.RawTo: // that stream gets the readings of these results, so it would count them twice
			case x.Stream != "" && x.Stream == ended.Stream, takes(&x):
				heir, found = results, true
			}
		}
		return heir, found
	}
}

// orderLeftovers makes each export wait for the last results of the rules that have ended before it
// began. Otherwise an old change could become a subject's last message at the hub.
func (s *Sender) orderLeftovers() {
	ended := func(x *exporter) bool {
		return x.conf.Results && (x.conf.Stream != plan.ReducedStream(x.conf.To) || s.ruleFor(&x.conf) == "")
	}
	leftovers := slices.DeleteFunc(slices.Clone(s.exports), func(x *exporter) bool { return !ended(x) })
	slices.SortStableFunc(leftovers, func(a, b *exporter) int { return cmp.Compare(a.namedState().LastTime, b.namedState().LastTime) })
	for _, x := range s.exports {
		for _, o := range leftovers {
			if o == x {
				break
			}
			if o.conf.Account == x.conf.Account && o.conf.To == x.conf.To {
				x.after = append(x.after, o)
			}
		}
	}
}

// namedState returns the state of the stream that the export names, or zero if it is missing.
func (x *exporter) namedState() storage.State {
	if src, ok := x.sender.opts.Sources.Stream(x.conf.Account, x.conf.Stream); ok {
		return src.DurableState()
	}
	return storage.State{}
}

// awaited returns an export whose results must reach the hub before x sends anything, or nil. Until
// the hub has answered its offer, it is unknown whether the hub has lost some.
func (x *exporter) awaited() *exporter {
	for _, o := range x.after {
		have := o.namedState()
		o.mu.Lock()
		waits := have.Msgs > 0 && (o.through < have.Last || !o.active && !o.failing)
		o.mu.Unlock()
		if waits {
			return o
		}
	}
	return nil
}

// deleteEnded deletes the derived streams of former rules once nothing needs their results. It returns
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
		retry.Sleep(ctx, progressDelay)
	}
}

// askPosition returns the hub's position of another stream at the export's destination. Only the response
// to an offer has chain points, so it makes an offer and withdraws it.
func (x *exporter) askPosition(s *outbound, uid exportdata.UID) (frame.Position, error) {
	r := &run{x: x, s: s, accept: make(chan frame.Accept, 1)}
	r.ctx, r.cancel = context.WithCancelCause(s.Context())
	defer r.cancel(nil)
	if err := s.offer(r, frame.Offer{
		Account: x.conf.Account, Stream: x.stream(), To: x.conf.To, UID: uid,
		Incarnation: 1, Base: 1, Prefix: x.conf.Prefix, Origin: x.conf.Origin,
	}); err != nil {
		return frame.Position{}, err
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.runs, r.id)
	}()
	select {
	case <-r.ctx.Done():
		return frame.Position{}, context.Cause(r.ctx)
	case a := <-r.accept:
		if a.Error.Code != frame.CodeNone {
			return frame.Position{}, &a.Error
		}
		s.Send((&frame.Error{Code: frame.CodeNone, Offer: r.id, Text: "only the position was needed"}).Append)
		return a.Position, nil
	}
}
