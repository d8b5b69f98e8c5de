package health

import (
	"fmt"
	"testing"
	"time"
)

var (
	noon  = time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	sales = Object{Type: "export", Name: "SALES"}
)

func TestAckCoversOnlyWhatWasReported(t *testing.T) {
	lost := ExportLost.Plain().Of(sales).Occurred(10, noon)
	doubted := lost
	doubted.AtLeast = true
	for name, c := range map[string]struct {
		now     Condition
		covered bool
	}{
		"the same":               {lost, true},
		"some were found":        {lost.Occurred(7, noon), true},
		"more in that second":    {lost.Occurred(11, noon), false},
		"an unknown number more": {doubted, false},
		"the count restarts":     {lost.Occurred(1, noon.Add(time.Hour)), false},
		"the clock goes back":    {lost.Occurred(1, noon.Add(-time.Hour)), false},
		"another export":         {lost.Of(Object{Type: "export", Name: "DOORS"}), false},
		"another kind":           {ExportRefused.Plain().Of(sales).Occurred(10, noon), false},
		"a state":                {DiskFull.Plain(), false},
	} {
		got := List{lost, DiskFull.Plain()}.Acks().Apply(List{c.now})[0]
		if got.Acknowledged != c.covered || got.Fails() == c.covered || got.Count != c.now.Count {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestJournalIsBoundedAndCountsAll(t *testing.T) {
	var j Journal
	for i := range 1000 {
		c := CopyLost.Plain().Of(Object{Name: fmt.Sprint(i)}).Occurred(1, noon)
		j.Record(c)
		j.Acks = j.Acks.Add(List{c}.Acks())
	}
	var sum uint64
	for _, c := range j.Conditions(noon) {
		sum += c.Count
	}
	if sum != 1000 || len(j.Events) > maxEvents+1 || len(j.Acks) > maxEarlierAcks+1 {
		t.Errorf("%d events count %d, with %d acknowledgements", len(j.Events), sum, len(j.Acks))
	}
}

func TestEventsEnd(t *testing.T) {
	const lasting Code = "lasting"
	byCode[lasting] = &Kind{Code: lasting, Severity: Warning, Lasts: UntilAcknowledged}
	defer delete(byCode, lasting)
	var j Journal
	j.Record(CopyLost.Plain().Occurred(1, noon))
	j.Record(lasting.Plain().Occurred(1, noon))
	want := func(after time.Duration, n int) {
		t.Helper()
		if got := j.Conditions(noon.Add(after)); len(got) != n {
			t.Errorf("after %v: %+v", after, got)
		}
	}
	want(23*time.Hour, 2)
	want(25*time.Hour, 1)
	want(1000*Day, 1)
	j.Acks = j.Events.Acks()
	want(1000*Day, 0)
}
