package periods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/node/ops/admin"
)

// CloseCommand takes a [CloseRequest], and returns a [CloseResult].
const CloseCommand = "reconcile-close"

// CloseRequest closes the gaps that its request lists. With a pattern it also closes unknown time, and with a name
// waiting time.
type CloseRequest struct {
	completeness.Request
	Reason string `json:"reason"`
	// Names has several edges in place of a pattern.
	Names []string `json:"names,omitempty"`
}

// selector returns the name or pattern that selects a listed edge. It reports false if the request omits the edge.
func (r *CloseRequest) selector(edge string) (string, bool) {
	if len(r.Names) == 0 {
		return r.Pattern, true
	}
	return edge, slices.Contains(r.Names, edge)
}

// checkNames returns an error if a report of all clusters lacks a named edge.
func (r *CloseRequest) checkNames(report *completeness.Report) error {
	listed := map[string]bool{}
	for _, b := range report.Blocks {
		for i := range b.Shops {
			listed[b.Shops[i].Edge] = true
		}
	}
	for _, name := range r.Names {
		if !listed[name] && len(report.Silent) == 0 {
			return fmt.Errorf("nothing is closed, because of the name %.128q: %w", name, ErrNoMatch)
		}
	}
	return nil
}

// CloseResult says what a [CloseRequest] has done.
type CloseResult struct {
	Gaps    int `json:"closed_gaps"`
	Waiting int `json:"closed_waiting"`
	Unknown int `json:"closed_unknown,omitempty"`
	// From is the start of the earliest time that is closed now. It is zero if that has no start.
	From time.Time `json:"closed_from,omitzero"`
	// Until is the end of the latest such time. It is zero if that has no end.
	Until time.Time `json:"closed_until,omitzero"`
	// Endless says that a closed gap has no end yet.
	Endless bool `json:"endless,omitempty"`
	// Elsewhere names the other clusters that have further periods to close, or have not answered.
	Elsewhere []string `json:"other_clusters,omitempty"`
	// LeftOpen has the gaps that lie within a closed one, but outside the requested period.
	LeftOpen []OpenGap `json:"left_open,omitempty"`
	// Unacknowledged has the alarms that dropped messages raise beside their gap, and that still fail the check.
	Unacknowledged []Alarm `json:"unacknowledged,omitempty"`
}

// OpenGap is a gap that a closure has spared.
type OpenGap struct {
	completeness.Name
	completeness.Interval
}

// ErrNoMatch says that a request selects no edge.
var ErrNoMatch = errors.New("no export matches: `hub edges` lists the edges, and `hub reconcile` alone their streams and sinks")

func (s *Service) close(ctx context.Context, req CloseRequest) (*CloseResult, error) {
	if err := commands.CheckReason(req.Reason); err != nil {
		return nil, err
	}
	_ = s.Scope.ClosePeriods(nil) // the previous command may have caused a gap; an error recurs below
	req.Fresh = true
	r, groups, err := s.gather(ctx, req.Request, time.Time{})
	switch {
	case err != nil:
		return nil, err
	case r.Silent[""] != "":
		return nil, fmt.Errorf("nothing is closed, because the completeness logs do not answer: %s", r.Silent[""])
	case len(r.Blocks)+len(r.Silent) == 0:
		return nil, ErrNoMatch
	}
	if err := req.checkNames(r); err != nil {
		return nil, err
	}
	c := closer{
		signOff:    commands.SignOff(ctx, req.Reason, r.Time),
		statements: map[completeness.Name][]completeness.Statement{}, gaps: map[completeness.Name][]completeness.Interval{}, elsewhere: map[string]bool{},
		sinkGaps: s.sinkGaps(ctx, req.Request),
	}
	for _, statements := range groups {
		c.statements[statements[0].Name] = statements
	}
	for cluster := range r.Silent {
		c.elsewhere[cluster] = true
	}
	for _, b := range r.Blocks {
		for _, shop := range b.Shops {
			if pattern, ok := req.selector(shop.Edge); ok {
				c.add(completeness.Name{Account: b.Account, Stream: b.Stream, Edge: shop.Edge}, shop.Periods, r, pattern)
			}
		}
	}
	c.Elsewhere = slices.Sorted(maps.Keys(c.elsewhere))
	if len(c.closings) == 0 {
		return &c.CloseResult, nil
	}
	c.From = slices.MinFunc(c.starts, time.Time.Compare)
	if err := s.Scope.ClosePeriods(c.closings); err != nil {
		return nil, err
	}
	answer := s.Statements(ctx, completeness.Query{Stream: req.Stream, Pattern: req.Pattern})
	c.describe(answer.Statements[""])
	s.Log.Info("periods closed", "edges", cmp.Or(req.Pattern, strings.Join(req.Names, " "), "*"), "gaps", c.Gaps, "waiting", c.Waiting, "unknown", c.Unknown, "by", c.signOff.By, "reason", req.Reason)
	c.Unacknowledged = s.alarmsOfDrops(&c)
	req.Interval = r.Interval
	if s.Sinks != nil {
		s.Sinks(ctx, req.Request) // so that SQL shows the closures now
	}
	event := registry.Event{By: admin.CallerOf(ctx), Command: "close", Pattern: req.Pattern, Edges: slices.Sorted(maps.Keys(c.history)), ByEdge: c.history}
	if err := s.History.Record(event); err != nil {
		return nil, fmt.Errorf("the periods are closed, but the history may not say so: %w", err)
	}
	return &c.CloseResult, nil
}

// sinkGaps returns the losses of all sinks, at any time. A closure is kept in the stream's completeness log, so it reaches them all.
func (s *Service) sinkGaps(ctx context.Context, req completeness.Request) map[completeness.Name][]completeness.Period {
	if s.Sinks == nil {
		return nil
	}
	gaps := map[completeness.Name][]completeness.Period{}
	blocks, _ := s.Sinks(ctx, completeness.Request{Pattern: req.Pattern, Stream: req.Stream})
	for _, b := range blocks {
		for _, shop := range b.Shops {
			name := completeness.Name{Account: b.Account, Stream: b.Stream, Edge: shop.Edge}
			for _, p := range shop.Periods {
				if p.Cause.OfSink() {
					gaps[name] = append(gaps[name], p)
				}
			}
		}
	}
	return gaps
}

// closer collects the closures of one request.
type closer struct {
	CloseResult
	signOff    completeness.SignOff
	statements map[completeness.Name][]completeness.Statement
	gaps       map[completeness.Name][]completeness.Interval // those that are counted; several sinks may list one
	sinkGaps   map[completeness.Name][]completeness.Period
	closings   []completeness.Closing
	taken      []takenPeriod
	starts     []time.Time // of the time that the closings accept
	elsewhere  map[string]bool
	history    map[string][]string // by edge
}

// takenPeriod is a period that the sign-off accepts.
type takenPeriod struct {
	name completeness.Name
	completeness.Period
}

// add closes the listed periods of one edge and stream, as [CloseRequest] says.
func (c *closer) add(name completeness.Name, listed []completeness.Period, r *completeness.Report, pattern string) {
	statements := c.statements[name]
	atHub := completeness.Periods(statements)
	unlisted := slices.DeleteFunc(slices.Concat(atHub, c.sinkGaps[name]), func(p completeness.Period) bool {
		return p.State != completeness.Gap || p.Overlaps(r.Interval)
	})
	var accepted []completeness.Period
	for _, p := range listed {
		if p.State == completeness.Unknown && pattern != "" && !p.Until.IsZero() && p.Overlaps(r.Interval) {
			accepted = append(accepted, completeness.Period{Interval: p.Within(r.Interval), State: completeness.Unknown})
		}
		if p.State != completeness.Gap {
			continue
		}
		accepted = append(accepted, p)
		for _, whole := range atHub { // a sink lists only the part that its rows lack
			requested := whole.State == completeness.Gap && whole.Overlaps(r.Interval)
			if requested && whole.Overlaps(p.Interval) && whole.Interval != p.Interval {
				accepted = append(accepted, whole)
			}
		}
	}
	if past := (completeness.Interval{Until: r.Time}); pattern == name.Edge && r.Overlaps(past) && completeness.Awaited(statements, r.Within(past)) {
		accepted = append(accepted, completeness.Period{Interval: r.Within(past), State: completeness.Waiting})
	}
	switch {
	case len(accepted) == 0:
	case len(statements) > 0 && statements[0].Cluster != "":
		c.elsewhere[statements[0].Cluster] = true
	case len(statements) > 0 || len(r.Silent) == 0:
		for _, p := range accepted {
			c.take(name, p, unlisted)
			c.starts = append(c.starts, firstOpen(atHub, p.Interval, p.State))
		}
	}
}

// firstOpen returns where the time begins that a closure changes. One for waiting time spans the whole request.
func firstOpen(periods []completeness.Period, closure completeness.Interval, state completeness.State) time.Time {
	i := slices.IndexFunc(periods, func(p completeness.Period) bool { return !p.State.Final() && p.Overlaps(closure) })
	if i < 0 || state != completeness.Waiting {
		return closure.Since
	}
	return periods[i].Within(closure).Since
}

func (c *closer) take(name completeness.Name, p completeness.Period, unlisted []completeness.Period) {
	closure := completeness.Closure{Interval: p.Interval, SignOff: c.signOff, Waiting: p.State == completeness.Waiting, Unknown: p.State == completeness.Unknown}
	closing := completeness.Closing{Name: name, Closure: closure}
	gap := p.State == completeness.Gap
	switch {
	case !gap && slices.Contains(c.closings, closing), gap && slices.Contains(c.gaps[name], closure.Interval):
		return
	case closure.Waiting:
		c.Waiting++
	case closure.Unknown:
		c.Unknown++
	case !slices.ContainsFunc(c.gaps[name], closure.Overlaps):
		c.Gaps++
	}
	c.taken = append(c.taken, takenPeriod{name, p})
	if !gap {
		c.closings = append(c.closings, closing)
		return
	}
	c.gaps[name] = append(c.gaps[name], closure.Interval)
	for _, part := range c.spare(name, closure.Interval, unlisted) {
		closing.Interval = part
		c.closings = append(c.closings, closing)
		c.Endless = c.Endless || part.Until.IsZero()
	}
}

// spare cuts an interval around the gaps that the signer has not seen, and records those.
func (c *closer) spare(name completeness.Name, whole completeness.Interval, unlisted []completeness.Period) []completeness.Interval {
	parts := []completeness.Interval{whole}
	for _, p := range unlisted {
		if open := (OpenGap{name, p.Interval}); p.Overlaps(whole) && !slices.Contains(c.LeftOpen, open) {
			c.LeftOpen = append(c.LeftOpen, open)
		}
		var rest []completeness.Interval
		for _, part := range parts {
			rest = append(rest, part.Without(p.Interval)...)
		}
		parts = rest
	}
	return parts
}

// describe gives the result and the history the time that is signed, by the statements after the closure.
// A sign-off that ends an old computer's line reaches beyond its period.
func (c *closer) describe(after []completeness.Statement) {
	findings := map[completeness.Name][]completeness.Finding{}
	for i := range after {
		findings[after[i].Name] = after[i].Findings
	}
	for _, t := range c.taken {
		listed := t.Interval
		for _, f := range findings[t.name] {
			signedNow := f.State == completeness.Closed && f.At.Equal(c.signOff.At)
			if signedNow && f.Overlaps(listed) {
				t.Interval = t.Join(f.Interval)
				c.From = fleet.Earlier(c.From, f.Since)
			}
		}
		c.Until = fleet.Later(c.Until, t.Until)
		c.record(t.name, t.Period)
	}
	if c.Endless {
		c.Until = time.Time{}
	}
}

// record says in the history what the sign-off has accepted.
func (c *closer) record(name completeness.Name, p completeness.Period) {
	bound := func(t time.Time, open string) string {
		if t.IsZero() {
			return open
		}
		return t.UTC().Format("2006-01-02 15:04 MST")
	}
	text := fmt.Sprintf("%s from %s to %s, %s", name.Stream, bound(p.Since, "the beginning"), bound(p.Until, "no end"), cmp.Or(p.Cause.Text(), string(p.State)))
	if p.Missing != nil {
		text += ", " + fleet.Number(*p.Missing) + " missing"
	}
	if c.history == nil {
		c.history = map[string][]string{}
	}
	c.history[name.Edge] = append(c.history[name.Edge], fmt.Sprintf("%s: %q", text, c.signOff.Reason))
}
