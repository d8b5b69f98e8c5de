package periods

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

const hoursOfYear = 365 * 24

func hourOfYear(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

// agedStatement returns a statement with up to n findings of every kind. Its closures may cover those of another.
func agedStatement(r *rand.Rand, n int) completeness.Statement {
	span := func() completeness.Interval {
		since, length := r.IntN(hoursOfYear/6)*6, 6*(1+r.IntN(8)) // so that many touch
		if r.IntN(40) == 0 {
			length *= 50
		}
		return completeness.Interval{Since: hourOfYear(since), Until: hourOfYear(since + length)}
	}
	closure := func(v completeness.Interval) completeness.Closure {
		signOff := completeness.SignOff{By: "admin", At: v.Until.Add(time.Duration(r.IntN(99)-9) * time.Hour), Reason: "keyed in"}
		return completeness.Closure{Interval: v, SignOff: signOff, Waiting: r.IntN(8) == 0, Unknown: r.IntN(8) == 0}
	}
	watermark := hourOfYear(hoursOfYear - r.IntN(1+r.IntN(hoursOfYear)))
	s := completeness.Statement{Stream: "SALES", Edge: "leeds", Watermarks: map[string]time.Time{"pc": watermark}}
	s.Pending = []completeness.Finding{{Since: watermark, State: completeness.Waiting, Device: "pc"}}
	if r.IntN(3) == 0 {
		s.Began = span().Since
	}
	for range r.IntN(n) {
		f := completeness.Finding{Interval: span(), State: completeness.Gap, Cause: completeness.Uncounted, Device: "old"}
		f.Found = f.Until
		list := &s.Findings
		switch r.IntN(12) {
		case 0, 1, 2:
			f.State = completeness.States[r.IntN(len(completeness.States))]
		case 3:
			list = &s.Pending
		case 4:
			s.Closures, s.Drops = append(s.Closures, closure(span())), append(s.Drops, span())
		default:
			f.Cause, f.Missing = completeness.Clock, new(r.Uint64N(9))
		}
		*list = append(*list, f)
		if r.IntN(5) > 0 {
			s.Closures = append(s.Closures, closure(f.Interval))
		}
	}
	return s
}

// A question for a range gives the same periods as one for all time, whichever clusters honour it.
func TestARangeGivesTheSamePeriods(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var whole, sent, repeats int
	size := func(s completeness.Statement) int { return len(s.Findings) + len(s.Closures) }
	for range 1000 {
		statements, older := map[string][]completeness.Statement{"": {agedStatement(r, 100)}}, map[string]bool{}
		for _, cluster := range []string{"north", "south"} {
			if r.IntN(5) == 0 {
				statements[cluster], older[cluster] = []completeness.Statement{agedStatement(r, 100)}, r.IntN(2) == 0
			}
		}
		s := Service{Statements: func(_ context.Context, q completeness.Query) completeness.Answer {
			answer := completeness.Answer{Statements: map[string][]completeness.Statement{}}
			for cluster, list := range statements {
				statement := list[0]
				if !older[cluster] && !slices.Contains(q.Whole, statement.Edge) {
					statement = statement.Around(completeness.Interval{Since: q.From, Until: q.Until})
				}
				answer.Statements[cluster] = []completeness.Statement{statement}
				if len(statements) == 1 {
					whole, sent = whole+size(list[0]), sent+size(statement)
				}
			}
			if len(q.Whole) > 0 {
				repeats++
			}
			return answer
		}}
		since := r.IntN(hoursOfYear)
		within := completeness.Interval{Since: hourOfYear(since), Until: hourOfYear(since + 1 + r.IntN(100))}
		got, err := s.report(t.Context(), completeness.Request{Interval: within})
		if err != nil {
			t.Fatal(err)
		}
		if want := streamBlocks(completeness.ByName(statements), within); !reflect.DeepEqual(got.Blocks, want) {
			gotText, _ := json.Marshal(got.Blocks)
			wantText, _ := json.Marshal(want)
			t.Fatalf("within %v:\n got %s\nwant %s", within, gotText, wantText)
		}
	}
	if sent > whole/2 || repeats == 0 {
		t.Errorf("%d of %d entries were sent, and %d questions repeated", sent, whole, repeats)
	}
}
