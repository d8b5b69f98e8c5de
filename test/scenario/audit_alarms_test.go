package site_test

import (
	"slices"
	"testing"
	"time"

	"petiole/hub/periods"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/base/health"
)

func (w *works) blocks(within book.Interval) []book.Block {
	var r book.Report
	w.s.Must("reconcile", w.hub.Do(book.ReportCommand, book.Request{Interval: within, Fresh: true}, &r))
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
		var lost book.Interval
		w.offline(func() {
			lost = w.publish("hmi/denied", 3)
			time.Sleep(25 * time.Hour) // mqtt_lost has ended
		})
		w.wantOpen("")
		drops := w.blocks(book.Interval{})[0].Shops[0].Drops
		if drops.Since.Sub(lost.Since).Abs() > time.Second || drops.Until.Sub(lost.Until).Abs() > time.Second {
			t.Errorf("the drops are %v, want %v", drops, lost)
		}
		if later := w.blocks(book.Interval{Since: lost.Until.Add(time.Minute)})[0].Shops[0].Drops; !later.Until.IsZero() {
			t.Errorf("later time has the drops %v", later)
		}
	})
}

func TestSigningDropsNamesTheAlarmsThatRemain(t *testing.T) {
	runWorks(t, func(w *works) {
		w.invite(machinesBySubject)
		w.publish("mach/denied", 3)
		w.wantOpen("gap mqtt_dropped 3")
		var done reconcile.CloseResult
		w.s.Must("close", w.hub.Do(reconcile.CloseCommand, reconcile.CloseRequest{Reason: "keyed in"}, &done))
		if !slices.Contains(done.Unacknowledged, reconcile.Alarm{Edge: "gw", Code: health.MQTTLost}) {
			t.Fatalf("the result is %+v", done)
		}
		for _, a := range done.Unacknowledged {
			w.s.Must("ack", w.hub.Do(upkeep.AckCommand, edges.AckRequest{Pattern: a.Edge, Code: a.Code}, &edges.AckResult{}))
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
		for _, b := range w.blocks(book.Interval{}) {
			if state := book.Worst(b.Shops[0].Periods, book.Interval{}); state != book.Gap {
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
		if w.blocks(book.Interval{})[0].Deleted {
			t.Error("a restart has deleted the stream")
		}
		w.s.Must("delete", w.js(w.hub).DeleteStream("MACH"))
		time.Sleep(5 * time.Second)
		if !w.blocks(book.Interval{})[0].Deleted {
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
