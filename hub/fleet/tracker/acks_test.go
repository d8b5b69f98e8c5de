package tracker

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

func TestAckOutlastsTheEdgesUpgrade(t *testing.T) {
	var l fleet.Ledger
	l.Lost[fleet.Dropped].Add(5, noon)
	judged := func(e fleet.Edge) fleet.Verdict {
		r := fleet.Report{Time: noon, Edges: []fleet.Edge{e}}
		r.Judge()
		return r.Edges[0].Verdict
	}
	had := fleet.Edge{Online: true, Exports: []fleet.Export{{To: "SALES", Ledger: &l}}, Clock: time.Minute}
	had.Acks = judged(had).Conditions.Acks()
	for later, alarms := range map[time.Duration]bool{0: false, time.Second: true} {
		is := had
		is.Reported = &fleet.Reported{Conditions: health.List{health.ExportLost.Plain().Occurred(5, noon.Add(had.Clock+later))}}
		rememberAcks(&had, &is)
		if v := judged(is); v.Act != alarms {
			t.Errorf("a loss %v later: %+v", later, v)
		}
	}
}

func TestAckCoversRepeatsThatAreReportedLate(t *testing.T) {
	for _, c := range []struct {
		code   health.Code
		online bool
		repeat time.Duration // after the acknowledgement
		covers bool
	}{
		{health.MQTTSharedID, true, -5 * time.Second, true},
		{health.MQTTSharedID, true, 0, false},
		{health.MQTTSharedID, true, -time.Hour, false}, // the clock has gone back
		{health.CopyLost, false, -5 * time.Second, false},
		{health.ExportLost, true, -5 * time.Second, false},
	} {
		for _, clock := range []time.Duration{0, time.Hour, -time.Hour} {
			seen := c.code.Plain().Occurred(1, noon.Add(clock-time.Minute))
			seen.Heard = noon
			var e fleet.Edge
			e.Online, e.Clock, e.Reported = c.online, clock, &fleet.Reported{Conditions: health.List{seen}}
			e.Acks, _ = nextAcks(noon, &e, "")
			e.Acks, _ = nextAcks(noon.Add(time.Minute), &e, health.Crashed) // this must not extend the first
			if got := e.Acks.Cover(seen.Occurred(2, noon.Add(clock+c.repeat))); got != c.covers || !e.Acks.Cover(seen) {
				t.Errorf("%+v, clock %v: %+v", c, clock, e.Acks)
			}
		}
	}
}

func TestAckReachesTheEdgeAfterAReportHasOvertakenIt(t *testing.T) {
	reporting := func(n uint64, seqs string) *fleet.Reported {
		c := health.DeliveryLost.Plain().Occurred(n, noon.Add(time.Duration(n)*time.Second))
		c.Unreceived = health.Unreceived{Stream: "CMD", Seqs: seqs}
		return &fleet.Reported{Conditions: health.List{c}}
	}
	e := fleet.Edge{Online: true, Reported: reporting(2, "1-2")}
	e.Acks, _ = nextAcks(noon, &e, "")
	e.Reported = reporting(3, "1-2 4")
	if notice, due := ackNotice(&e); !due || len(notice.Acks) != 1 || notice.Acks[0].Unreceived.Seqs != "1-2" {
		t.Errorf("the edge gets %+v, %v", notice, due)
	}
	e.Reported = reporting(3, "4")
	if notice, due := ackNotice(&e); due {
		t.Errorf("the edge has applied it, and gets %+v", notice)
	}
}
