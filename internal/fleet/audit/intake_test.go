package audit

import (
	"testing"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/unstored"
)

func TestGivenUpSubjectCountsUntilADayAfterItsFirstLoss(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	scope := Scope{ID: "stream", Set: subject.SetOf("plant.>")}
	var target Target
	target.Configure([]string{scope.ID}, now)
	target.Start(scope, Stream{UID: "a"}, nil, now)
	list := unstored.Open(unstored.Record{}, now)
	audit := func() bool {
		lost, _ := target.CountUncaptured(scope, "a", map[string][]unstored.Entry{"": list.Record(now).Entries}, now)
		return lost
	}
	audit()
	scope.Set = subject.SetOf("plant.m1.>")
	for i, step := range []struct {
		pause time.Duration
		lost  bool
	}{{30 * noticeTime, true}, {noticeTime - time.Second, true}, {time.Second, false}, {noticeTime, false}} {
		now = now.Add(step.pause)
		audit()
		list.Add(unstored.One(unstored.Key{Subject: "plant.m7", Cause: unstored.NoStream, Acknowledged: true}, "m7", now))
		if lost := audit(); lost != step.lost {
			t.Errorf("step %d: lost is %v", i, lost)
		}
	}
}
