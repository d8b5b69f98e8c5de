package completeness

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
)

// export changes the plan. A word with a leading minus is an exception.
func (s *shop) export(words string) {
	x := plan.Export{To: "SALES"}
	for word := range strings.FieldsSeq(words) {
		if excepted, ok := strings.CutPrefix(word, "-"); ok {
			x.Except = append(x.Except, excepted)
		} else {
			x.Subjects = append(x.Subjects, word)
		}
	}
	s.plan.Exports, s.plan.Changed = []plan.Export{x}, s.now
}

// The plan changes at 1, 2 and 3. The last audit finds messages from before the first change until 2.5.
func TestSubjectsThatArePutBack(t *testing.T) {
	const note = "complete 4 waiting"
	const since1, since2 = "complete 1 gap:no_stream:5 2.5 complete 4 waiting", "complete 2 gap:no_stream:5 2.5 complete 4 waiting"
	for name, c := range map[string]struct {
		plans [3]string
		want  string
	}{
		"a typo":               {[3]string{"poss.>", "poss.>", "pos.>"}, since1},
		"two typos":            {[3]string{"poss.>", "ops.>", "pos.>"}, since1},
		"a later typo":         {[3]string{"pos.>", "poss.>", "pos.>"}, since2},
		"narrowed":             {[3]string{"pos.sale", "pos.sale", "pos.>"}, since1},
		"back in parts":        {[3]string{"poss.>", "pos.sale", "pos.sale pos.void"}, since1},
		"back in a wider one":  {[3]string{"poss.>", "poss.>", "*.>"}, since1},
		"an exception":         {[3]string{"pos.> -pos.sale", "pos.> -pos.sale", "pos.>"}, since1},
		"a new subject":        {[3]string{"pos.>", "pos.>", "pos.> stock.>"}, note},
		"new after a removal":  {[3]string{"poss.>", "poss.>", "stock.>"}, note},
		"new after a put back": {[3]string{"poss.>", "pos.>", "pos.> stock.>"}, note},
		"never exported":       {[3]string{"pos.> stock.> -stock.a", "pos.> stock.> -stock.a", "pos.> stock.>"}, note},
	} {
		scenario(t, name, func(s *shop, pc *computer) {
			pc.row.Audit = &fleet.Audit{}
			for i, words := range c.plans {
				s.step(fmt.Sprintf("complete %d waiting", i+1))
				s.export(words)
			}
			lost := unstored.TimedCount{Msgs: 5, First: start.Add(30 * time.Minute), Last: start.Add(150 * time.Minute)}
			pc.row.Audit = &fleet.Audit{Misses: []fleet.Miss{{Cause: fleet.NoStream, Early: true, TimedCount: lost}}}
			s.step(c.want)
			if noted := s.Undue != (Interval{}); noted != (c.want == note) {
				s.t.Errorf("the note is %v", s.Undue)
			}
		})
	}
}

func TestWithdrawnSubjectsAreBounded(t *testing.T) {
	s := newShop(t)
	s.join("old")
	for i := range 2 * maxWithdrawn {
		s.export(fmt.Sprint("pos.", i))
		s.scan()
	}
	if len(s.Withdrawn) != maxWithdrawn {
		t.Errorf("%d subjects", len(s.Withdrawn))
	}
}
