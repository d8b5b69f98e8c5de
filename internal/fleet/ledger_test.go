package fleet

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestLedgerJSON(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	l := Ledger{Stored: 10, Waiting: 2}
	l.Lost[HubRestored].Add(5, now)
	l.Lost[EdgeReplaced].Unknown = true
	b, err := json.Marshal(l)
	const want = `{"stored_msgs":10,"waiting_msgs":2,"lost":{"edge_replaced":{"msgs":0,"unknown":true},` +
		`"hub_restored":{"msgs":5,"last":"2026-03-10T12:00:00Z"}},"acknowledged_msgs":17}`
	if err != nil || string(b) != want {
		t.Fatalf("%s, %v", b, err)
	}
	var got Ledger
	if err := json.Unmarshal(b, &got); err != nil || got != l {
		t.Errorf("decoded %+v, %v", got, err)
	}
	if err := json.Unmarshal([]byte(`{"lost":{"flood":{"msgs":3},"fire":{"msgs":4}}}`), &got); err != nil || got.Lost[Other].Msgs != 7 {
		t.Errorf("causes of a later version: %+v, %v", got.Lost, err)
	}
}

// After any kind of message loss, and after a refused publish, the edge needs an operator's
// attention for a day.
func TestLossNeedsAttention(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for c := range NumCauses + 1 {
		var l Ledger
		if c == NumCauses {
			l.Refused.Add(1234, now)
		} else {
			l.Lost[c].Add(1234, now)
		}
		x := Export{Stream: "POS", To: "SALES"}
		x.SetLedger(l)
		for after, want := range map[time.Duration]bool{23 * time.Hour: true, 24 * time.Hour: false} {
			r := Report{Time: now.Add(after), Edges: []Edge{{Online: true, Exports: []Export{x}}}}
			r.Judge()
			if v := r.Edges[0].Verdict; v.Act != want || strings.Contains(v.Advice, "1,234") != want {
				t.Errorf("cause %d after %v: %+v", c, after, v)
			}
		}
	}
}

func TestAdviceAboutOneMessage(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	plural := regexp.MustCompile(`messages|have|they|were`)
	for c := range NumCauses + 1 {
		x := Export{Ledger: &Ledger{}}
		if c == NumCauses {
			x.Ledger.Refused.Add(1, now)
		} else {
			x.Ledger.Lost[c].Add(1, now)
		}
		if advice := x.losses(now)[0].Text; !strings.Contains(advice, "1 message") || plural.MatchString(advice) {
			t.Errorf("cause %d: %s", c, advice)
		}
	}
}

// A clock that was ahead keeps an alarm on for one day only. A clock that is slow for a while does not
// end an alarm early.
func TestReview(t *testing.T) {
	const year = 365 * 24 * time.Hour
	start := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		lost   time.Duration
		clock  []time.Duration
		alarms int // for how many of the clock's times
	}{
		"ahead": {year, []time.Duration{0, 23 * time.Hour, 25 * time.Hour, year + time.Hour}, 2},
		"slow":  {0, []time.Duration{-year, -year + time.Hour, 23 * time.Hour, 25 * time.Hour}, 3},
	} {
		var l Ledger
		l.Lost[Deleted].Add(5, start.Add(c.lost))
		for i, d := range c.clock {
			l.Review(start.Add(d))
			if l.Recent(start.Add(d)) != (i < c.alarms) {
				t.Errorf("%s, at %v: %+v", name, d, l.Lost[Deleted].Last)
			}
		}
	}
}
