package scenario_test

import (
	"slices"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/tracker"
	"petiole/hub/periods"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
)

func (w *works) blocks(within completeness.Interval) []completeness.Block {
	var r completeness.Report
	w.s.Must("reconcile", w.hub.Do(completeness.ReportCommand, completeness.Request{Interval: within, Fresh: true}, &r))
	return r.Blocks
}

func (w *works) failing() health.List {
	st, err := w.hub.Status()
	w.s.Must("status", err)
	return st.Conditions.Failing()
}

func TestDropsOutsideEveryExportAreNamed(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.publish("hmi/1", 3)
		var lost completeness.Interval
		w.offline(func() {
			lost = w.publish("hmi/denied", 3)
			time.Sleep(25 * time.Hour) // mqtt_lost has ended
		})
		w.wantOpen("")
		drops := w.blocks(completeness.Interval{})[0].Shops[0].Drops
		if drops.Since.Sub(lost.Since).Abs() > time.Second || drops.Until.Sub(lost.Until).Abs() > time.Second {
			t.Errorf("the drops are %v, want %v", drops, lost)
		}
		if later := w.blocks(completeness.Interval{Since: lost.Until.Add(time.Minute)})[0].Shops[0].Drops; !later.Until.IsZero() {
			t.Errorf("later time has the drops %v", later)
		}
	})
}

func TestSigningDropsNamesTheAlarmsThatRemain(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.publish("mach/denied", 3)
		w.wantOpen("gap mqtt_dropped 3")
		var done periods.CloseResult
		w.s.Must("close", w.hub.Do(periods.CloseCommand, periods.CloseRequest{Reason: "keyed in"}, &done))
		if !slices.Contains(done.Unacknowledged, periods.Alarm{Edge: "gw", Code: health.MQTTLost}) {
			t.Fatalf("the result is %+v", done)
		}
		for _, a := range done.Unacknowledged {
			w.s.Must("ack", w.hub.Do(upkeep.AckCommand, tracker.AckRequest{Pattern: a.Edge, Code: a.Code}, &tracker.AckResult{}))
		}
		time.Sleep(2 * time.Minute) // export_refusing ends
		if left := w.failing(); len(left) > 0 {
			t.Errorf("the check still fails: %v", left)
		}
	})
}

func TestDeadComputerAlarmsOnlyForTheStreamsItHasUsed(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.add(plan.Export{Subjects: []string{"door.>"}, To: "DOORS"})
		w.publish("mach/1", 3)
		w.wantOpen("")
		w.gw.PowerCut()
		token, err := w.hub.Replace("gw")
		w.s.Must("replace", err)
		w.s.Must("join", w.s.Edge(machineLogins, "spare").Join(token))
		time.Sleep(3 * time.Minute)
		for _, b := range w.blocks(completeness.Interval{}) {
			if state := completeness.Worst(b.Shops[0].Periods, completeness.Interval{}); state != completeness.Gap {
				t.Errorf("%s is %s", b.Stream, state)
			}
		}
		if lost := w.failing().Events(health.ExportLost); len(lost) != 1 || lost[0].Object.Name != "MACH" {
			t.Errorf("the alarms are %v", lost)
		}
	})
}

func TestBlockSaysThatItsStreamIsDeleted(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.publish("mach/1", 1)
		w.gw.Stop()
		w.hub.Stop()
		w.hub.Start()
		if w.blocks(completeness.Interval{})[0].Deleted {
			t.Error("a restart has deleted the stream")
		}
		w.s.Must("delete", w.js(w.hub).DeleteStream("MACH"))
		time.Sleep(5 * time.Second)
		if !w.blocks(completeness.Interval{})[0].Deleted {
			t.Error("the stream still exists")
		}
	})
}

func TestEdgeJoinsWithExpectEachOpen(t *testing.T) {
	runWorks(t, func(w *works) {
		x := machinesBySubject
		x.ExpectEach = "1m open"
		w.invite(x)
		w.gw.Stop()
		w.gw.Start()
		w.publish("mach/1", 5)
		time.Sleep(3 * time.Minute)
		if failing := w.failing(); !failing.Has(health.SourceQuiet) { // without hours it is always open
			t.Errorf("the hub has %v", failing)
		}
		st, err := w.gw.Status()
		w.s.Must("status", err)
		if !st.Conditions.Has(health.SourceQuiet) || len(st.Conditions.Failing()) > 0 {
			t.Errorf("the edge has %v", st.Conditions)
		}
	})
}
