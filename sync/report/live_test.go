package report

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// Ordinary live traffic triggers no report. Dropped messages and refused live subjects do, and
// continued drops trigger one report a minute.
func TestLiveReports(t *testing.T) {
	var rep reporter
	now, entry := time.Now(), fleet.Live{Direction: "up", Subject: "a"}
	drop := func() { entry.Dropped, entry.DroppedLast = entry.Dropped+1, now }
	for i, s := range []struct {
		after       time.Duration
		change      func()
		along, sent bool
	}{
		{0, func() {}, false, true},
		{10 * time.Second, func() { entry.Msgs, entry.Waiting = 1000, 9 }, true, false},
		{10 * time.Second, drop, false, true},
		{10 * time.Second, drop, false, false},
		{10 * time.Second, func() {}, true, true},
		{2 * time.Minute, drop, false, true},
		{20 * time.Minute, func() {}, true, false},
		{10 * time.Second, func() { entry.Refused = "no" }, false, true},
	} {
		now = now.Add(s.after)
		s.change()
		doc := &document{Disk: &fleet.Disk{}, Clock: now, Live: troubled([]fleet.Live{entry})}
		if sent := len(rep.next(now, []*document{doc}, s.along)) > 0; sent != s.sent {
			t.Errorf("step %d: sent is %v", i, sent)
		}
	}
}

func TestLiveReportsFit(t *testing.T) {
	long := strings.Repeat(">", 255)
	all := make([]fleet.Live, 500)
	for i := range all {
		all[i] = fleet.Live{Direction: "up", Subject: long, Refused: long}
	}
	doc := (&document{Disk: &fleet.Disk{}, Live: troubled(all)}).encode()
	if doc == nil || len(doc) > frame.MaxReport {
		t.Errorf("%d bytes", len(doc))
	}
}

// The hub adds the edge's drops to its own, and trusts neither the edge's texts nor its times.
func TestLiveOfBothEnds(t *testing.T) {
	now := time.Now()
	e := fleet.Edge{Live: []fleet.Live{{Direction: "up", Subject: "a", Msgs: 5, Dropped: 1, DroppedLast: now.Add(-time.Hour)}}, Clock: time.Hour}
	addLive(&e, acceptLive([]fleet.Live{
		{Direction: "up", Subject: "a", Msgs: 99, Dropped: 2, DroppedLast: now.Add(time.Hour), DropReason: "full"},
		{Direction: "down", Subject: "b\x1b", Dropped: 1, DroppedLast: now.AddDate(5000, 0, 0)},
	}), now)
	if a := e.Live[0]; a.Msgs != 5 || a.Dropped != 3 || !a.DroppedLast.Equal(now) || a.DropReason != "full" {
		t.Errorf("got %+v", a)
	}
	if b := e.Live[1]; b.Subject != "b?" || b.Dropping(now) {
		t.Errorf("got %+v", b)
	}
}
