package completeness

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func (s *shop) pass(d time.Duration) {
	s.now = s.now.Add(d)
	s.scan()
}

// live lets some days pass, with a random event.
func (s *shop) live(r *rand.Rand) {
	pc := s.computers[len(s.computers)-1]
	switch r.IntN(16) {
	case 0, 1, 2:
		pc.lose(fleet.Dropped, 1+r.Uint64N(5))
	case 3, 4, 5:
		s.closeGaps()
	case 6:
		pc.cut()
	case 7, 8:
		pc.link()
	case 9:
		pc.cut()
		pc.Out, pc.Cause, pc.Invited = s.now, Replaced, s.now
		s.join(s.now.String())
	case 10:
		lost := &pc.ledger.Lost[fleet.Dropped].Msgs
		*lost -= min(*lost, r.Uint64N(3))
	case 11:
		since := start.Add(time.Duration(r.Int64N(int64(s.now.Sub(start)) + 1))).Truncate(time.Hour)
		s.Close(Closure{Interval: Interval{since, s.now.Add(time.Hour)}, SignOff: SignOff{"anna", s.now, "refit"}, Waiting: r.IntN(2) == 0})
	case 12:
		pc.Watermarking.Whole = !pc.Watermarking.Whole
	}
	s.pass(time.Duration(1+r.IntN(200)) * time.Hour)
}

func overlapping(s Statement, v Interval) []Period {
	return filter(Periods([]Statement{s}), func(p Period) bool { return p.Overlaps(v) })
}

// A question for a range gives the same periods as one for all time, and split logs give a site the same basis.
func TestThePastChangesNoAnswer(t *testing.T) {
	var splits, spared, reused int
	for seed := range uint64(100) {
		r, s := rand.New(rand.NewPCG(seed, 1)), newShop(t)
		s.join("first")
		s.pass(time.Hour)
		var pasts Pasts
		var last Condensed
		for range 60 {
			s.live(r)
			whole := s.Statement()
			since := s.now.Add(-time.Duration(r.IntN(1+r.IntN(3000))) * time.Hour)
			v := Interval{since, since.Add(day)}
			if got, want := overlapping(s.Answer(&Query{From: v.Since, Until: v.Until}), v), overlapping(whole, v); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d, within %v:\n got %s\nwant %s", seed, v, format(got), format(want))
			}

			split := []Statement{s.Answer(&Query{Split: true, Pasts: pasts.IDs()})}
			if past := split[0].Past; past != nil {
				splits++
				if past.Findings == nil {
					spared++
				}
			}
			pasts = pasts.Complete(split)
			before, limit := last.periods, s.now.Add(-time.Duration(r.IntN(2)*r.IntN(50))*day) // as by a slower edge
			gotThrough, got := (&Supply{Statements: split}).Basis(limit, &last)
			wantThrough, want := (&Supply{Statements: []Statement{whole}}).Basis(limit, &Condensed{})
			if !gotThrough.Equal(wantThrough) || !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d:\n got %v, %s\nwant %v, %s", seed, gotThrough, got.Periods, wantThrough, want.Periods)
			}
			if len(before) > 0 && len(got.Periods) > 0 && &before[0] == &got.Periods[0] {
				reused++
			}
		}
	}
	if splits < 1000 || spared < 500 || reused < 500 {
		t.Errorf("only %d statements were split, %d pasts spared, and %d bases reused", splits, spared, reused)
	}
}

// agedShop returns a shop that has had a signed gap in each of some months.
func agedShop(t *testing.T, months int) *shop {
	s := newShop(t)
	pc := s.join("pc")
	for range months {
		s.pass(time.Hour)
		pc.lose(fleet.Dropped, 1)
		s.pass(time.Hour)
		s.closeGaps()
		s.pass(30 * day)
	}
	return s
}

func TestWorkDoesNotGrowWithThePast(t *testing.T) {
	for name, work := range map[string]func(s *shop) func() any{
		"a scan": func(s *shop) func() any {
			return func() any { return s.Summary().OpenGaps }
		},
		"yesterday": func(s *shop) func() any {
			return func() any { return s.Answer(&Query{From: s.now.Add(-day), Until: s.now}) }
		},
		"a sink's question": func(s *shop) func() any {
			q := &Query{Split: true, Pasts: []uint64{s.Split().Past.ID}}
			return func() any { return s.Answer(q) }
		},
		"a site's mark": func(s *shop) func() any {
			var last Condensed
			return func() any {
				_, basis := (&Supply{Statements: []Statement{s.Split()}}).Basis(s.now, &last)
				return basis.Completeness
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			var allocs []float64
			var sizes []int
			for _, months := range []int{3, 100} {
				s := agedShop(t, months)
				run := work(s)
				doc, _ := json.Marshal(run())
				built := s.memo
				if s.pass(15 * time.Minute); s.memo != built {
					t.Error("a mark has dropped the book's memo")
				}
				allocs, sizes = append(allocs, testing.AllocsPerRun(10, func() { run() })), append(sizes, len(doc))
			}
			if allocs[1] > allocs[0] || sizes[1] > sizes[0]+2 { // an ID may have more digits
				t.Errorf("young and aged need %v allocations, and answer with %v bytes", allocs, sizes)
			}
		})
	}
}

func TestAnOldDayComesWithoutTheRest(t *testing.T) {
	since := start.Add(1000 * day)
	s := agedShop(t, 100).Answer(&Query{From: since, Until: since.Add(day)})
	if len(s.Findings) != 2 || len(s.Closures) != 2 || !slices.ContainsFunc(s.Findings, func(f Finding) bool { return f.Since.After(since) }) {
		t.Errorf("the answer has %d findings and %d closures", len(s.Findings), len(s.Closures))
	}
}
