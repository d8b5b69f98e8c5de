package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
)

// Activity says when an export last got a message.
type Activity struct {
	LastMessage time.Time   `json:"last_message,omitzero"`
	Began       time.Time   `json:"began,omitzero"`  // when the export began; set only if it has never had a message
	Expect      plan.Expect `json:"expect,omitzero"` // from the edge's own configuration
	// Sources is nil while no source of the export needs a look.
	Sources *sources.Summary `json:"sources,omitempty"`
	Census  sources.Census   `json:"source_census,omitzero"`
}

// Accept converts the activity that an edge has reported to the hub's clock, and drops impossible
// values. ahead is how far the edge's clock is ahead.
func (a *Activity) Accept(ahead time.Duration, now time.Time) {
	accept := func(t time.Time) time.Time {
		here := t.Add(-ahead.Round(time.Minute)) // round, so that jitter does not change the time
		if t.IsZero() || here.Year() < 1970 || here.After(now.Add(time.Minute)) {
			return time.Time{}
		}
		return here
	}
	a.LastMessage, a.Began = accept(a.LastMessage), accept(a.Began)
	if a.Sources != nil {
		a.Sources = new(*a.Sources)
		a.Sources.Quiet.Since = accept(a.Sources.Quiet.Since)
	}
	if c := a.Census; c != (sources.Census{}) && (c.Learnt < 0 || c.Learnt > sources.Max || c.Expect.Validate() != nil) {
		a.Census = sources.Census{}
	}
	if a.Expect.Validate() != nil {
		a.Expect = plan.Expect{}
	}
}

// LastText returns "5 min ago", "never", or "-" if the time is unknown.
func (a *Activity) LastText(now time.Time) string {
	switch {
	case !a.LastMessage.IsZero():
		return Span(now.Sub(a.LastMessage)) + " ago"
	case !a.Began.IsZero():
		return "never"
	}
	return "-"
}

func (r *Report) quietConditions(e *Edge) (list health.List) {
	if advice := r.quietAdvice(e); advice != "" {
		list.Add(health.ExportQuiet.New("%s", advice))
	}
	return list
}

// quietAdvice returns the advice for a linked edge that has had no message for longer than expected,
// or "".
func (r *Report) quietAdvice(e *Edge) string {
	now := r.localTime(e)
	advice := func(what string, since time.Time, expect plan.Expect) string {
		text := fmt.Sprintf("Check the applications there, and their subjects: %s had no message for %s, and expects one within %v.", what, Span(now.Sub(since)), expect)
		if slices.ContainsFunc(e.Exports, func(x Export) bool { return !rule.IsStrict(x.Reduce) && x.Counts().Readings.Skipped > 0 }) {
			text += " Messages that a rule skips do not count, so check their fields too."
		}
		return text
	}
	newest := e.LiveQuiet
	var began time.Time              // when the first of the exports without a message began
	latest := map[string]time.Time{} // by target stream, because several local streams may fill one
	for i := range e.Exports {
		x := &e.Exports[i]
		if !x.Raw() && strings.HasSuffix(x.Stream, plan.ReducedStream(x.To)) && e.Reduces(x.To) { // the readings show whether the publishers live
			continue
		}
		since := cmp.Or(x.LastMessage, x.Began, x.Watched, e.Connected)
		if x.Paused != "" && x.Waiting > 0 && r.Here == "" { // a paused export sends few reports
			since = since.Add(x.Slack)
			if x.Slack <= 0 || since.After(now) {
				since = now
			}
		}
		if x.Raw() && r.Here == "" && !x.LastMessage.IsZero() { // later readings may wait for the next report
			since = since.Add(min(ReadingsInterval+maxLag, now.Sub(since)))
		}
		if !x.Retired && since.After(latest[x.Target()]) {
			latest[x.Target()] = since
		}
		switch {
		case x.Retired:
		case since.Equal(x.Began): // a further export is no sign of life
			if began.IsZero() || since.Before(began) {
				began = since
			}
		case since.After(newest):
			newest = since
		}
	}
	for i := range e.Exports {
		x := &e.Exports[i]
		to := x.Target()
		for _, expect := range []plan.Expect{x.Expect, e.Expect[to]} {
			if !x.Retired && e.misses(expect, latest[to], now) {
				return advice("the export to "+to+" has", latest[to], expect)
			}
		}
	}
	newest = cmp.Or(newest, began, e.Connected)
	if e.misses(e.Expect[""], newest, now) {
		return advice("it has", newest, e.Expect[""])
	}
	return ""
}
