package reconcile

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet/book"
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
