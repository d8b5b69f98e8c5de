package tracker

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
)

// reporting returns an edge whose export reports the given numbers of dropped and waiting messages.
func reporting(device string, epoch uint32, dropped, waiting uint64) fleet.Edge {
	e := edge("shop", 0)
	l := fleet.Ledger{Stored: 100, Waiting: waiting}
	l.Lost[fleet.Dropped].Add(dropped, noon)
	e.ID, e.Exports[0].Key, e.Exports[0].Epoch = device, ">SALES", epoch
	e.Exports[0].SetLedger(l)
	return e
}

// The hub's count of losses never falls and never counts a loss twice, whatever happens to the
// edge.
func TestCarry(t *testing.T) {
	older, inferred, provisional := edge("shop", 0), edge("shop", 0), reporting("U1", 2, 20, 0)
	older.Exports[0].Lost, inferred.Exports[0].Inferred, provisional.Exports[0].Provisional = 5, true, true
	var e entry
	for _, s := range []struct {
		what string
		is   fleet.Edge
		want uint64
	}{
		{"an older version", older, 5},
		{"it is upgraded", reporting("U1", 1, 0, 0), 5},
		{"it drops more", reporting("U1", 1, 7, 0), 12},
		{"it has linked and not reported yet", inferred, 12},
		{"it reports", reporting("U1", 1, 7, 0), 12},
		{"it is restored and does not know yet", reporting("U1", 1, 3, 0), 12},
		{"it knows", reporting("U1", 2, 3, 0), 12},
		{"it drops more again", reporting("U1", 2, 4, 0), 13},
		{"it cannot tell whether the hub has some", provisional, 29},
		{"the hub has them", reporting("U1", 2, 4, 0), 13},
	} {
		if e.observe(noon, &s.is); e.edge.Exports[0].Lost != s.want {
			t.Errorf("%s: %d lost, want %d", s.what, e.edge.Exports[0].Lost, s.want)
		}
	}
}

// The hub keeps the count of possible duplicates that a restored edge has forgotten, but not one that the edge takes back.
func TestCarrySurplus(t *testing.T) {
	var e entry
	for _, s := range []struct {
		epoch          uint32
		reported, want uint64
	}{{1, 8, 8}, {1, 5, 5}, {2, 0, 5}, {2, 2, 7}} {
		is := reporting("U1", s.epoch, 0, 0)
		is.Exports[0].Ledger.PossibleDuplicates.Add(s.reported, noon)
		e.observe(noon, &is)
		if got := e.edge.Exports[0].Counts().PossibleDuplicates.Msgs; got != s.want {
			t.Errorf("%+v: the surplus is %d", s, got)
		}
	}
}

// The backlog of replaced hardware counts as lost exactly once, even across a restart of the hub.
func TestReplacedBacklog(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 2, 40))
	h.pass(time.Minute, scanInterval)
	h.edges = []fleet.Edge{reporting("U2", 9, 1, 0)}
	for range 2 {
		h.open()
		h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: "U2", Former: []string{"U1"}}} }
		h.pass(time.Minute, scanInterval)
		r := h.report(h.now)
		l := r.Edges[0].Exports[0].Counts()
		if gone := l.Lost[fleet.EdgeReplaced]; len(r.Edges) != 1 || gone.Msgs != 40 || !gone.Unknown || l.Acknowledged() != 243 || !r.Edges[0].Act {
			t.Fatalf("%d edges, the first with %+v", len(r.Edges), l)
		}
	}
}

// An older hub stores the losses of a newer edge as one sum, not by cause. After that hub is
// upgraded, the losses must not be counted twice.
func TestUpgradedHub(t *testing.T) {
	summary, is := edge("shop", 0), reporting("U1", 1, 2, 0)
	summary.Exports[0].Lost = 7
	is.Exports[0].Ledger.Lost[fleet.Deleted].Add(5, noon)
	e := entry{edge: summary}
	e.loadLosses()
	if e.observe(noon, &is); e.edge.Exports[0].Lost != 7 {
		t.Errorf("%+v", e.edge.Exports[0].Counts())
	}
}

// Messages that the hub's stream has rejected no longer count as lost once the edge has resent
// them. Restoring the edge from a backup does not clear their count.
func TestRejectedAndSentAgain(t *testing.T) {
	for stored, want := range map[uint64]uint64{103: 0, 100: 3} {
		before, after := reporting("U1", 1, 0, 0), reporting("U1", 1, 0, 0)
		before.Exports[0].Ledger.Lost[fleet.Rejected].Add(3, noon)
		after.Exports[0].Ledger.Stored = stored
		var e entry
		e.observe(noon, &before)
		if e.observe(noon, &after); e.edge.Exports[0].Lost != want {
			t.Errorf("%d stored: %+v", stored, e.edge.Exports[0].Counts())
		}
	}
}

// The hub may store a resent message before the edge reports that it is no longer rejected.
func TestResentBeforeReport(t *testing.T) {
	before, after := reporting("U1", 1, 0, 0), reporting("U1", 1, 0, 0)
	before.Exports[0].Ledger.Lost[fleet.Rejected].Add(3, noon)
	before.Exports[0].SinceReport = 3
	var e entry
	e.observe(noon, &before)
	if e.observe(noon, &after); e.edge.Exports[0].Lost != 0 {
		t.Errorf("%+v", e.edge.Exports[0].Counts())
	}
}

// An export offers another stream before the edge reports. Its backlog still counts once.
func TestInferredBacklogCountsOnce(t *testing.T) {
	first, offered, reported := reporting("U1", 1, 0, 0), edge("shop", 4), reporting("U1", 1, 0, 4)
	offered.Exports[0].Stream, offered.Exports[0].Inferred, reported.Exports[0].Stream = "OTHER", true, "OTHER"
	var former, next entry
	for _, is := range []fleet.Edge{first, offered, reported} {
		former.observe(noon, &is)
	}
	if next.inherit(noon, &former); len(next.edge.Exports) != 1 || next.edge.Exports[0].Lost != 4 {
		t.Errorf("%+v", next.edge.Exports)
	}
}

// The old hardware's counts reach the export of the new one, whichever streams the two read, and
// whatever the hub knows of the export before the first report.
func TestReplacedBeforeFirstReport(t *testing.T) {
	for _, streams := range [][3]string{{"TILLS", "EXPORT", "EXPORT"}, {"EXPORT", "EXPORT", "TILLS"}} {
		for _, hubRestarts := range []bool{false, true} {
			old, offered, silent, reported := reporting("U1", 1, 0, 0), edge("shop", 0), edge("shop", 0), reporting("U2", 9, 0, 0)
			old.Exports[0].Stream, offered.Exports[0].Stream, reported.Exports[0].Stream = streams[0], streams[1], streams[2]
			old.Seen, offered.Exports[0].Inferred, silent.Exports = noon, true, nil
			var former, next entry
			former.observe(noon, &old)
			next.observe(noon, &offered)
			next.inherit(noon, &former)
			if hubRestarts {
				next.observe(noon, &silent)
				next = entry{edge: next.edge}
				next.loadLosses()
			}
			next.observe(noon, &reported)
			if l := next.edge.Exports[0].Counts(); len(next.edge.Exports) != 1 || l.Stored != 200 || !l.Lost[fleet.EdgeReplaced].Unknown {
				t.Errorf("%v, restart %v: %d exports, the first with %+v", streams, hubRestarts, len(next.edge.Exports), l)
			}
		}
	}
}

// An edge loses messages early in a long outage. The hub flags the loss for a day from when it
// learns of it, not from when it happened.
func TestLossDuringOutage(t *testing.T) {
	const day = 24 * time.Hour
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 0, 0))
	h.pass(time.Minute, scanInterval)
	h.now, h.edges = noon.Add(3*day), []fleet.Edge{reporting("U1", 1, 5, 0)}
	for _, want := range []bool{true, true, false} {
		h.pass(time.Minute, scanInterval)
		h.open()
		if e := h.report(h.now).Edges[0]; e.Act != want {
			t.Errorf("after %v: %+v", h.now.Sub(noon), e.Verdict)
		}
		h.now = h.now.Add(day * 2 / 3)
	}
}

// replace connects replacement hardware for the edge "shop", restarts the hub, and returns the
// message counts of the edge's export. The hub's stream has stored messages of each device.
func (h *hub) replace(by fleet.Edge, stored uint64, former ...string) fleet.Ledger {
	by.Exports[0].Accepted = true // so the edge counts its own losses
	h.edges = []fleet.Edge{by}
	for range 2 {
		h.open()
		h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: by.ID, Former: former}} }
		h.positions(map[string]uint64{"U1": stored, "U2": stored})
		h.pass(time.Minute, scanInterval)
	}
	return h.report(h.now).Edges[0].Exports[0].Counts()
}

// positions sets how many messages the hub's stream has of each device.
func (h *hub) positions(msgs map[string]uint64) {
	h.o.Shares = func(senders []Sender) (list []Share) {
		for _, from := range senders {
			s := Share{Sender: from, Msgs: msgs[from.Device]}
			for _, n := range msgs {
				s.Total += n
			}
			list = append(list, s)
		}
		return list
	}
}

// Replaced hardware reconnects and sends its backlog to the hub. Those messages are counted only
// once.
func TestHardwareComesBack(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 2, 40))
	h.pass(time.Minute, scanInterval)
	h.replace(reporting("U2", 9, 1, 0), 100, "U1")
	back := reporting("U1", 1, 2, 0)
	back.Exports[0].Ledger.Stored = 140
	if l := h.replace(back, 140, "U2"); l.Stored != 240 || l.Lost.Total().Msgs != 3 {
		t.Errorf("%+v", l)
	}
}

// The messages of replaced hardware count as lost while the hub's stream lacks them.
func TestStreamOfReplacedHardware(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 0, 0))
	h.pass(time.Minute, scanInterval)
	for _, step := range []struct {
		what                      string
		stored, restored, deleted uint64
	}{
		{"the replacement", 100, 0, 0},
		{"the restore of an old backup", 10, 90, 0},
		{"the deletion", 0, 90, 10},
		{"the restore of a newer backup", 70, 30, 0},
		{"the restore of a complete backup", 100, 0, 0},
	} {
		l := h.replace(reporting("U2", 9, 0, 0), step.stored, "U1")
		if l.Stored != 100+step.stored || l.Lost[fleet.HubRestored].Msgs != step.restored || l.Lost[fleet.HubDeleted].Msgs != step.deleted {
			t.Errorf("after %s: %+v", step.what, l)
		}
	}
}

// Two exports of replaced hardware may count the same messages, or different ones.
func TestTwoExportsOfReplacedHardware(t *testing.T) {
	for _, c := range []struct{ held, left, lost uint64 }{{100, 100, 0}, {200, 200, 0}, {200, 150, 50}, {200, 30, 170}} {
		old, is := reporting("U1", 1, 0, 0), reporting("U2", 9, 0, 0)
		old.Exports = append(old.Exports, old.Exports[0])
		old.Exports[1].Key = "TILLS>SALES"
		var former, next entry
		former.observe(noon, &old)
		next.observe(noon, &is)
		next.inherit(noon, &former)
		for _, n := range []uint64{c.held, c.left} {
			next.countMissing(noon, &Share{Sender: next.replacedSenders()[0], Msgs: n})
		}
		if got := next.edge.Exports[0].Lost + next.edge.Exports[1].Lost; got != c.lost {
			t.Errorf("%+v: %d lost", c, got)
		}
	}
}

// ReadBucket finds every key of the key-value bucket, even while the hub overwrites the keys.
func TestReadBucketWhileWritten(t *testing.T) {
	h := startHub(t, t.TempDir(), noon)
	st, err := h.engine.EnsureStream(BucketConfig(Stream))
	if err != nil {
		t.Fatal(err)
	}
	records := make([]Record, 600)
	for i := range records {
		records[i] = Record{fmt.Sprint("shop", i), noon, make([]byte, 300)}
	}
	if err := WriteBucket(h.engine, st, records); err != nil {
		t.Fatal(err)
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	done := make(chan struct{})
	writer.Go(func() {
		defer close(done)
		for i := range 40 {
			if err := WriteBucket(h.engine, st, records[i%4*150:][:150]); err != nil {
				t.Error(err)
			}
		}
	})
	for writing := true; writing; {
		select {
		case <-done:
			writing = false
		default:
		}
		if got, err := ReadBucket(st); err != nil || len(got) != len(records) {
			t.Fatalf("%d of %d keys, %v", len(got), len(records), err)
		}
	}
}

// A loss needs attention for one day from when the hub hears of it, whatever the edge's clock says.
func TestLossIsNewsForOneDay(t *testing.T) {
	const day, year = 24 * time.Hour, 365 * 24 * time.Hour
	for name, offsets := range map[string][2]time.Duration{
		"an old loss in the first report": {-2 * day, -2 * day},
		"a time in the future":            {year, year},
		"a slow clock is corrected":       {0, -year},
		"a fast clock is corrected":       {0, year},
	} {
		h := startHub(t, t.TempDir(), noon)
		for i, after := range []time.Duration{0, day / 2, 3 * day / 2, year + time.Hour} {
			is := reporting("U1", 1, 5, 0)
			is.Exports[0].Ledger.Shift(offsets[min(i, 1)])
			h.now, h.edges = noon.Add(after), []fleet.Edge{is}
			if e := h.report(h.now).Edges[0]; e.Act != (after < day) {
				t.Errorf("%s, after %v: %+v", name, after, e.Verdict)
			}
		}
	}
}

// Damage at the hub counts for the edge that fills the stream alone, and otherwise for the stream.
// Either way it fails the check, and counts once across restarts of the hub.
func TestDamageAtTheHub(t *testing.T) {
	for _, c := range []struct {
		edges []fleet.Edge
		own   bool
		other uint64 // messages of the device U2
		lost  uint64
	}{
		{[]fleet.Edge{reporting("U1", 1, 0, 0)}, false, 0, 10},
		{[]fleet.Edge{reporting("U1", 1, 0, 0)}, false, 100, 0}, // U2 is forgotten
		{[]fleet.Edge{reporting("U1", 1, 0, 0)}, true, 0, 0},
		{[]fleet.Edge{reporting("U1", 1, 0, 0), reporting("U2", 1, 0, 0)}, false, 100, 0},
	} {
		h := startHub(t, t.TempDir(), noon, c.edges...)
		stream := fleet.Stream{Name: "SALES", Own: c.own}
		stream.Damaged.Add(10, noon)
		for range 2 {
			h.open()
			h.positions(map[string]uint64{"U1": 100, "U2": c.other})
			h.o.Measure = func([]fleet.Stream) []fleet.Stream { return []fleet.Stream{stream} }
			h.pass(time.Minute, scanInterval)
			r := h.report(h.now)
			r.Hub.Streams = []fleet.Stream{stream}
			r.Judge()
			l := r.Edges[0].Exports[0].Counts()
			if l.Lost[fleet.HubDamaged].Msgs != c.lost || l.Acknowledged() != 100 || r.Edges[0].Act != (c.lost > 0) || (r.Hub.Streams[0].Advice == "") != (c.lost > 0) {
				t.Errorf("%d edges, own %v: %+v, %+v", len(c.edges), c.own, l, r.Edges[0].Verdict)
			}
		}
	}
}

// Damage that has counted for an edge stays with it when a second edge joins, also across a restart.
// Later damage counts for the stream.
func TestDamageStaysWithItsEdge(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 0, 0))
	for _, step := range []struct {
		what          string
		do            func()
		damaged, lost uint64
	}{
		{"alone", func() {}, 10, 10},
		{"with a second edge", func() { h.edges = append(h.edges, reporting("U2", 1, 0, 0)) }, 10, 10},
		{"after a restart", func() { h.open() }, 10, 10},
		{"after more damage", func() {}, 15, 10},
		{"after a restore", func() {}, 0, 0},
		{"after new damage", func() {}, 5, 0},
	} {
		step.do()
		h.positions(map[string]uint64{"U1": 100, "U2": 100 * uint64(len(h.edges)-1)})
		stream := fleet.Stream{Name: "SALES"}
		stream.Damaged.Add(step.damaged, noon)
		h.o.Measure = func([]fleet.Stream) []fleet.Stream { return []fleet.Stream{stream} }
		h.pass(time.Minute, scanInterval)
		for _, e := range h.report(h.now).Edges {
			want := map[string]uint64{"U1": step.lost}[e.ID]
			if l := e.Exports[0].Counts(); l.Lost[fleet.HubDamaged].Msgs != want || l.Acknowledged() != 100 {
				t.Errorf("%s, %s: %+v", step.what, e.ID, l)
			}
		}
	}
}

// A new connection is no message, on an export of an older edge or on a live subject.
func TestQuietSurvivesReconnect(t *testing.T) {
	var e entry
	for _, s := range []struct {
		minute, connected, msgs, quiet int
	}{{1, 0, 0, 0}, {2, 0, 5, 2}, {3, 0, 5, 2}, {4, 4, 0, 2}, {5, 4, 1, 5}} {
		at := func(minute int) time.Time { return noon.Add(time.Duration(minute) * time.Minute) }
		is := edge("shop", 0)
		is.Connected, is.Live = at(s.connected), []fleet.Live{{Direction: "up", Subject: "a", Msgs: uint64(s.msgs)}}
		e.observe(at(s.minute), &is)
		if !is.LiveQuiet.Equal(at(s.quiet)) || !is.Exports[0].Watched.Equal(noon) {
			t.Errorf("%+v: quiet since %v, watched since %v", s, is.LiveQuiet, is.Exports[0].Watched)
		}
	}
}

// The hub observes each edge every two seconds, so a copy of each ledger would be most of its garbage.
func TestUnchangedLedgerIsShared(t *testing.T) {
	reported := reporting("U1", 1, 0, 0).Exports[0]
	var e entry
	for range 2 {
		is := edge("shop", 0)
		is.Exports[0] = reported
		e.observe(noon, &is)
		if e.edge.Exports[0].Ledger != reported.Ledger {
			t.Fatal("the hub has copied an unchanged ledger")
		}
	}
	changed := reported
	changed.SetLedger(fleet.Ledger{Stored: 101})
	if got := e.edge.Exports[0].Counts().Stored; got != 100 {
		t.Errorf("a change of one copy has changed another to %d stored", got)
	}
}

// The backlog that the hub knew of counts as lost if the edge's backup lacks it.
func TestRestoredBacklog(t *testing.T) {
	for _, c := range []struct {
		what    string
		restore fleet.Restore
		want    uint64
	}{
		{"a backup before the backlog", fleet.Restore{ID: 7, Taken: 60}, 40},
		{"a backup with a part of it", fleet.Restore{ID: 7, Taken: 117}, 25},
		{"a backup with all of it", fleet.Restore{ID: 7, Taken: 150}, 0},
		{"a mirror", fleet.Restore{ID: 7, Taken: 60, Copies: true}, 0},
		{"an earlier restore", fleet.Restore{ID: 6, Taken: 10}, 0},
	} {
		before, offered := reporting("U1", 1, 2, 40), edge("shop", 0)
		before.Exports[0].Restore, offered.Exports[0].Inferred = fleet.Restore{ID: 6, Taken: 10}, true
		var e entry
		e.observe(noon, &before)
		e.observe(noon, &offered)
		for epoch := range uint32(2) { // the edge also notices that the hub is ahead
			after := reporting("U1", 2+epoch, 2, 50) // with new messages
			after.Exports[0].Restore = c.restore
			e.observe(noon, &after)
			if got := e.edge.Exports[0].Counts().Lost[fleet.EdgeRestored].Msgs; got != c.want {
				t.Errorf("%s: %d lost, want %d", c.what, got, c.want)
			}
		}
	}
}

// Readings in open windows have no results by which the edge could notice an image of its store.
func TestReadingsLostToAnImage(t *testing.T) {
	var e entry
	for _, s := range []struct {
		what       string
		connection int
		open, want uint64
	}{
		{"the first report", 1, 105, 0},
		{"an observation that was overtaken", 1, 90, 0},
		{"the next one", 1, 105, 0},
		{"a restart", 2, 105, 0},
		{"an image", 3, 5, 100},
		{"a late one of the former link", 2, 105, 100},
		{"the image again", 3, 5, 100},
		{"its restart", 4, 6, 100},
	} {
		is := edge("shop", 0)
		is.Connected, is.Exports = noon.Add(time.Duration(s.connection)*time.Minute), []fleet.Export{{To: "SALES/raw", Key: ">SALES/raw", Epoch: 1}}
		is.Exports[0].SetLedger(fleet.Ledger{Stored: s.open, Readings: fleet.Readings{Open: s.open}})
		e.observe(noon, &is)
		if l := e.edge.Exports[0].Counts(); l.Lost[fleet.EdgeRestored].Msgs != s.want || l.Acknowledged() != s.open+s.want {
			t.Errorf("%s: %+v", s.what, l)
		}
	}
}

// The hub may have no record of the old hardware's exports. An export that begins later was never there.
func TestReplacedWithoutRecord(t *testing.T) {
	silent := edge("shop", 0)
	silent.ID, silent.Exports = "U1", nil
	for _, before := range [][]fleet.Edge{nil, {silent}} {
		h := startHub(t, t.TempDir(), noon, before...)
		h.pass(time.Minute, scanInterval)
		h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: "U2", Former: []string{"U1"}}} }
		next, added := reporting("U2", 1, 0, 0), reporting("U2", 2, 0, 0).Exports[0]
		next.Connected, added.Key, added.To = h.now, ">STOCK", "STOCK"
		h.edges = []fleet.Edge{next}
		h.pass(time.Minute, scanInterval)
		h.edges[0].Connected, h.edges[0].Exports = h.now, []fleet.Export{next.Exports[0], added}
		for range 2 {
			unknown := map[string]bool{}
			for _, x := range h.find(t, "shop").Exports {
				unknown[x.To] = x.Counts().Lost[fleet.EdgeReplaced].Unknown
			}
			if got, want := fmt.Sprint(unknown), "map[SALES:true STOCK:false]"; got != want {
				t.Errorf("with %d records of the old hardware: unknown losses %s, want %s", len(before), got, want)
			}
			h.flush(h.now)
			h.open()
		}
	}
}
