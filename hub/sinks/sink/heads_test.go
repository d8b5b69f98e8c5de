package sink

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

// record is the stored form of a completeness log with one computer. Tests change it freely, as a restore does.
type record struct {
	Began    time.Time              `json:"began"`
	Gaps     []completeness.Finding `json:"gaps"`
	Closures []completeness.Closure `json:"closures"`

	device string
	mark   time.Time
}

// split returns the statement that a cluster gives a sink.
func (r *record) split(t testing.TB) completeness.Statement {
	doc, err := json.Marshal(r)
	line := fmt.Sprintf(`{"lines": [{"device": %q, "marks": [{"t": %[2]q}], "proven": %[2]q}]}`, r.device, r.mark.Format(time.RFC3339))
	var b completeness.Log
	if err != nil || json.Unmarshal(doc, &b) != nil || json.Unmarshal([]byte(line), &b) != nil {
		t.Fatalf("cannot read the book %s: %v", doc, err)
	}
	s := b.Split()
	s.Epoch = 1
	return s
}

func (r *record) lose(since, until time.Time) completeness.Interval {
	gap := completeness.Period{Since: since, Until: until, State: completeness.Gap, Cause: completeness.ReusedID, Missing: new(uint64(2))}
	r.Gaps = append(slices.Clip(r.Gaps), completeness.Finding{Period: gap, Found: until})
	return gap.Interval
}

func (r *record) sign(v completeness.Interval, at time.Time) {
	r.Closures = append(slices.Clip(r.Closures), completeness.Closure{Interval: v, By: "anna", At: at, Reason: "keyed in"})
}

// A sink that skips the heads writes the same periods as one that reads whole completeness logs each time.
func TestHeadsChangeNoPeriods(t *testing.T) {
	skipped := 0
	for seed := range uint64(150) {
		r, now := rand.New(rand.NewPCG(seed, 1)), hour(1)
		rec := record{device: "pc", mark: now}
		backup := rec
		var quick, plain sheet
		both := func(change func(*sheet)) { change(&quick); change(&plain) }
		for step := range 120 {
			now = now.Add(time.Duration(1+r.IntN(100)) * time.Hour)
			earlier := now.Add(-time.Duration(1+r.IntN(1+r.IntN(3000))) * time.Hour)
			b := streamStatements{time: now}
			epoch := uint64(1)
			switch n := r.IntN(100); {
			case n < 12:
				rec.lose(rec.mark, now)
			case n < 22:
				rec.sign(completeness.Interval{Since: earlier, Until: now}, now)
			case n < 24:
				rec.lose(earlier, earlier.Add(time.Hour))
				rec.Gaps[len(rec.Gaps)-1].Reopens = r.IntN(2) == 0
			case n < 26 && len(rec.Gaps) > 0:
				rec.Gaps = slices.Clone(rec.Gaps)
				filled := &rec.Gaps[r.IntN(len(rec.Gaps))]
				filled.State, filled.Missing = completeness.Complete, nil
			case n == 26:
				backup = rec
			case n == 27:
				rec = backup
			case n == 28:
				both(func(s *sheet) { s.lose(loss{Time: now, Count: 3, Rows: step%4 == 0}) })
			case n == 29:
				both(func(s *sheet) { s.doubt(earlier) })
			case n == 30:
				both(func(s *sheet) { s.Digest = "edited"; *s = s.verified() })
			case n == 31:
				both(func(s *sheet) {
					found := newFindings(s.periods, localMidnight)
					found.miss("ely", earlier)
					*s, _ = s.counted(found, now)
				})
			case n == 32:
				b.silent = map[string]string{"us": "cut"}
			case n == 33:
				b.omissions = []completeness.Omission{{Edge: "ely", Cause: completeness.MistypedSource, Since: earlier}}
			case n == 34:
				epoch = 2
			case n == 35:
				rec.Began = earlier
			case n == 36 && step%4 == 0:
				rec.device += "2"
			}
			if r.IntN(4) > 0 {
				rec.mark = now
			}
			split := rec.split(t)
			b.edges = map[string][]completeness.Statement{"ely": {split}}
			was := quick.heads["ely"]
			if quick = quick.after(&b, epoch); was != (head{}) && was == quick.heads["ely"] {
				skipped++
			}
			b.edges = map[string][]completeness.Statement{"ely": {split.Whole()}}
			plain = plain.after(&b, epoch)
			if !quick.periods.Equal(plain.periods) || quick.coverage != plain.coverage || !reflect.DeepEqual(quick.rosters, plain.rosters) {
				got, _ := json.Marshal(quick.periods)
				want, _ := json.Marshal(plain.periods)
				t.Fatalf("seed %d, step %d:\n got %s\nwant %s", seed, step, got, want)
			}
		}
	}
	if skipped < 3000 {
		t.Errorf("only %d passes have skipped a head", skipped)
	}
}

// agedFleet returns the sheet of shops with a signed gap in each month, and their completeness logs after one more mark.
func agedFleet(t testing.TB, shops, months int) (sheet, *streamStatements) {
	rec := record{device: "pc", mark: hour(1)}
	for range months {
		gap := rec.lose(rec.mark, rec.mark.Add(time.Hour))
		rec.sign(gap, gap.Until)
		rec.mark = rec.mark.AddDate(0, 1, 0)
	}
	booksNow := func() *streamStatements {
		b, statements := &streamStatements{time: rec.mark, edges: map[string][]completeness.Statement{}}, []completeness.Statement{rec.split(t)}
		for shop := range shops {
			b.edges[fmt.Sprint("shop-", shop)] = statements
		}
		return b
	}
	s := sheet{}.after(booksNow(), 1).after(booksNow(), 1)
	rec.mark = rec.mark.Add(15 * time.Minute)
	return s, booksNow()
}

func TestAMarkDoesNotGrowWithThePast(t *testing.T) {
	var allocs []float64
	for _, months := range []int{3, 100} {
		s, b := agedFleet(t, 10, months)
		allocs = append(allocs, testing.AllocsPerRun(5, func() {
			next := s.after(b, 1).periods
			if edit := next.EditOf(s.periods); len(edit.Insert) != 2*10 || next.digest() == "" {
				t.Fatalf("%d rows are written after %d months", len(edit.Insert), months)
			}
		}))
	}
	if allocs[1] > allocs[0]*1.05 {
		t.Errorf("young and aged need %v allocations", allocs)
	}
}

func BenchmarkRoundOfMarks(b *testing.B) {
	for _, months := range []int{0, 2, 36} {
		s, marked := agedFleet(b, 2000, months)
		b.Run(fmt.Sprint("periods/months=", months), func(b *testing.B) {
			for b.Loop() {
				s.after(marked, 1).periods.EditOf(s.periods)
			}
		})
		b.Run(fmt.Sprint("digest/months=", months), func(b *testing.B) {
			for b.Loop() {
				s.periods.digest()
			}
		})
	}
}

// Earlier releases take the digest of what package json gives.
func TestDigestIsThatOfTheRows(t *testing.T) {
	const odd = "<O'Hara> \"\\\u2028\té"
	signed := completeness.Period{
		Interval: hours(0, 2), State: completeness.Closed, Cause: completeness.SinkGap, Missing: new(uint64(7)),
		SignOff: completeness.SignOff{By: odd, At: hour(3).Add(time.Microsecond), Reason: odd},
	}
	for _, all := range []Periods{{}, {odd: {signed, {Interval: hours(2, 0), State: completeness.Waiting}}, "": {{State: completeness.Complete}}}} {
		doc, _ := json.Marshal(all.Rows(all.Edges()))
		if want := fmt.Sprintf("%.12x", sha256.Sum256(append(doc, '\n'))); all.digest() != want {
			t.Errorf("the digest of %s is %s, not %s", doc, all.digest(), want)
		}
	}
}

func TestEditsOfThePeriodsAreNoticed(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 1)
		want := len(c.periods().Rows(chainShops))
		read := func() (n int) {
			c.table.with(func() { n, c.table.periodsRead = c.table.periodsRead, 0 })
			return n
		}
		edit := func() {
			c.table.with(func() {
				c.table.periods = append(c.table.periods, PeriodRow{Edge: "ely", Since: "-infinity", Until: "1999-01-01T00:00:00.000000Z", State: completeness.Complete})
			})
		}
		wantMended := func(fixed bool) {
			c.Helper()
			c.table.with(func() {
				if got := len(c.table.periods); (got == want) != fixed {
					c.Fatalf("the table has %d rows, and should have %d", got, want)
				}
			})
		}
		read()
		edit()
		time.Sleep(rereadEvery - 2*time.Minute)
		if n := read(); n > 0 {
			c.Errorf("%d rows were read back", n)
		}
		time.Sleep(3 * time.Minute)
		wantMended(true)

		edit()
		c.Periods(c.Context(), completeness.Request{Since: time.Now().Add(-time.Minute), Fresh: true})
		wantMended(false)
		c.Periods(c.Context(), completeness.Request{Until: time.Unix(0, 0), Fresh: true})
		wantMended(true)
	})
}
