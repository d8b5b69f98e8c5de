package reconcile

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestUnknownTimeIsClosedOnlyWithAPattern(t *testing.T) {
	day := time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	name, noon := book.Name{Edge: "ely"}, day.Add(12*time.Hour)
	r := &book.Report{Time: day.AddDate(0, 0, 2), Interval: book.Interval{Since: day, Until: day.AddDate(0, 0, 1)}}
	morning := []book.Closing{{Name: name, Closure: book.Closure{Interval: book.Interval{Since: day, Until: noon}, Unknown: true}}}
	for pattern, want := range map[string][]book.Closing{"": nil, "*": morning, "ely": morning} {
		var c closer
		for _, until := range []time.Time{noon, noon, {}} { // two sinks list it; endless time cannot be closed
			c.add(name, []book.Period{{Interval: book.Interval{Until: until}, State: book.Unknown}}, r, pattern)
		}
		if !slices.Equal(c.closings, want) || c.Unknown != len(want) || c.Gaps != 0 {
			t.Errorf("%q: %+v", pattern, c)
		}
	}
}

func TestClosureSparesUnlistedGaps(t *testing.T) {
	hours := func(since, until int) book.Interval {
		return book.Interval{Since: time.Date(2027, 1, 2, since, 0, 0, 0, time.UTC), Until: time.Date(2027, 1, 2, until, 0, 0, 0, time.UTC)}
	}
	gap := func(since, until int) book.Period { return book.Period{Interval: hours(since, until), State: book.Gap} }
	name := book.Name{Edge: "leeds"}
	c := closer{
		books:    map[book.Name][]book.Statement{name: {{Findings: []book.Finding{{Period: gap(2, 3)}, {Period: gap(8, 12)}, {Period: gap(14, 15)}}}}},
		sinkGaps: map[book.Name][]book.Period{name: {gap(1, 10), gap(5, 6)}},
		gaps:     map[book.Name][]book.Interval{},
	}
	c.add(name, []book.Period{gap(1, 10)}, &book.Report{Interval: hours(7, 9)}, "")
	var closed []book.Interval
	for _, closing := range c.closings {
		closed = append(closed, closing.Interval)
	}
	if want := []book.Interval{hours(1, 2), hours(3, 5), hours(6, 10), hours(8, 12)}; !slices.Equal(closed, want) {
		t.Errorf("closed %v, want %v", closed, want)
	}
	if want := []OpenGap{{name, hours(2, 3)}, {name, hours(5, 6)}}; !slices.Equal(c.LeftOpen, want) || c.Gaps != 1 {
		t.Errorf("got %+v, want 1 gap and %v", c.CloseResult, want)
	}
}

func TestHistoryHasTheSignedSpan(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC) }
	name, signature := book.Name{Stream: "SALES", Edge: "leeds"}, book.Signature{At: day(9), Reason: "till roll"}
	signed := func(since int, s book.Signature) book.Finding {
		return book.Finding{Period: book.Period{Interval: book.Interval{Since: day(since), Until: s.At}, State: book.Closed, Signature: s}}
	}
	gap := book.Period{Interval: book.Interval{Since: day(4), Until: day(5)}, State: book.Gap, Cause: book.Replaced}
	c := closer{signature: signature, taken: []takenPeriod{{name, gap}}}
	c.From = gap.Since
	c.describe([]book.Statement{{Name: name, Findings: []book.Finding{signed(1, book.Signature{At: day(6)}), signed(4, signature)}}})
	if !c.From.Equal(day(4)) || !c.Until.Equal(day(9)) {
		t.Errorf("signed from %v to %v", c.From, c.Until)
	}
	const want = "SALES from 2027-01-04 00:00 UTC to 2027-01-09 00:00 UTC"
	if got := c.history["leeds"]; len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("the history has %q", got)
	}
}
