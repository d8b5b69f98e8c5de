package sources

import (
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

// reportLag is how long a hub may take to hear of a learnt source.
const reportLag = 10 * time.Second

// Census says how many sources an export's expect_each watches. It is zero without that setting.
type Census struct {
	Learnt int         `json:"learnt"`
	Expect plan.Expect `json:"expect"`
}

// Census counts the watched sources.
func (t *Table) Census() Census {
	if t.each.Within == 0 {
		return Census{}
	}
	return Census{len(t.byName) - len(t.candidates), t.each.Expect}
}

// Learning returns the expectation that an empty table learns every healthy source.
func (c Census) Learning() plan.Expect {
	learning := c.Expect
	learning.Within = learnAfter*learning.Within + reportLag
	return learning
}

// Waited reports whether enough days have passed for a table to learn its sources, however short their hours are.
func Waited(since, now time.Time) bool { return now.Sub(since) >= learnAfter*rule.Day }

// Settled reports whether a table that was empty at since must have learnt every healthy source.
// It is false outside the working hours. now is in the edge's time zone.
func (c Census) Settled(since, now time.Time) bool {
	learning := c.Learning()
	if c.Expect.Within == 0 || learning.Validate() != nil { // one day's hours are too short
		return c.Expect.Missed(since.Add(learnAfter*rule.Day), now)
	}
	return learning.Missed(since, now)
}
