package periods

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestUnknownTimeIsClosedOnlyWithAPattern(t *testing.T) {
	day := time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	name, noon := completeness.Name{Edge: "ely"}, day.Add(12*time.Hour)
	r := &completeness.Report{Time: day.AddDate(0, 0, 2), Since: day, Until: day.AddDate(0, 0, 1)}
	morning := []completeness.Closing{{Name: name, Since: day, Until: noon, Unknown: true}}
	for pattern, want := range map[string][]completeness.Closing{"": nil, "*": morning, "ely": morning} {
		var c closer
		for _, until := range []time.Time{noon, noon, {}} { // two sinks list it; endless time cannot be closed
			c.add(name, []completeness.Period{{Until: until, State: completeness.Unknown}}, r, pattern)
		}
		if !slices.Equal(c.closings, want) || c.Unknown != len(want) || c.Gaps != 0 {
			t.Errorf("%q: %+v", pattern, c)
		}
	}
}

func TestClosureSparesUnlistedGaps(t *testing.T) {
	hours := func(since, until int) completeness.Interval {
		return completeness.Interval{Since: time.Date(2027, 1, 2, since, 0, 0, 0, time.UTC), Until: time.Date(2027, 1, 2, until, 0, 0, 0, time.UTC)}
	}
	gap := func(since, until int) completeness.Period {
		return completeness.Period{Interval: hours(since, until), State: completeness.Gap}
	}
	name := completeness.Name{Edge: "leeds"}
	c := closer{
		statements: map[completeness.Name][]completeness.Statement{name: {{Findings: []completeness.Finding{{Period: gap(2, 3)}, {Period: gap(8, 12)}, {Period: gap(14, 15)}}}}},
		sinkGaps:   map[completeness.Name][]completeness.Period{name: {gap(1, 10), gap(5, 6)}},
		gaps:       map[completeness.Name][]completeness.Interval{},
	}
	c.add(name, []completeness.Period{gap(1, 10)}, &completeness.Report{Interval: hours(7, 9)}, "")
	var closed []completeness.Interval
	for _, closing := range c.closings {
		closed = append(closed, closing.Interval)
	}
	if want := []completeness.Interval{hours(1, 2), hours(3, 5), hours(6, 10), hours(8, 12)}; !slices.Equal(closed, want) {
		t.Errorf("closed %v, want %v", closed, want)
	}
	if want := []OpenGap{{name, hours(2, 3)}, {name, hours(5, 6)}}; !slices.Equal(c.LeftOpen, want) || c.Gaps != 1 {
		t.Errorf("got %+v, want 1 gap and %v", c.CloseResult, want)
	}
}

func TestHistoryHasTheSignedSpan(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC) }
	name, signOff := completeness.Name{Stream: "SALES", Edge: "leeds"}, completeness.SignOff{At: day(9), Reason: "till roll"}
	signed := func(since int, s completeness.SignOff) completeness.Finding {
		return completeness.Finding{Since: day(since), Until: s.At, State: completeness.Closed, SignOff: s}
	}
	gap := completeness.Period{Since: day(4), Until: day(5), State: completeness.Gap, Cause: completeness.Replaced}
	c := closer{
		signOff: signOff, taken: []takenPeriod{{name, gap}},
		From: gap.Since,
	}
	c.describe([]completeness.Statement{{Name: name, Findings: []completeness.Finding{signed(1, completeness.SignOff{At: day(6)}), signed(4, signOff)}}})
	if !c.From.Equal(day(4)) || !c.Until.Equal(day(9)) {
		t.Errorf("signed from %v to %v", c.From, c.Until)
	}
	const want = "SALES from 2027-01-04 00:00 UTC to 2027-01-09 00:00 UTC"
	if got := c.history["leeds"]; len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("the history has %q", got)
	}
}
