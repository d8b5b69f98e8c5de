package tracker

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
)

// delivered returns an edge whose export has stored messages at the hub.
func delivered(stored, waiting uint64) fleet.Edge {
	e := reporting("U1", 1, 0, waiting)
	e.Exports[0].Ledger.Stored = stored
	return e
}

func (h *hub) counts() fleet.Ledger { return h.find(h.t, "shop").Exports[0].Counts() }

// The bucket has the counts that matter if the edge never returns.
func TestLastCountsAreSaved(t *testing.T) {
	for name, c := range map[string]struct {
		waiting uint64
		end     func(*hub)
	}{
		"a clean stop":          {40, func(h *hub) { h.flush(h.now) }},
		"the edge goes offline": {40, func(h *hub) { h.report(h.now); h.edges = nil; h.pass(scanInterval, scanInterval) }},
		"the backlog grows":     {900, func(h *hub) { h.pass(minWriteInterval, scanInterval) }},
		"time passes":           {40, func(h *hub) { h.pass(countEvery, time.Minute) }},
	} {
		h := startHub(t, t.TempDir(), noon, delivered(10, 40))
		h.pass(scanInterval, scanInterval)
		h.edges = []fleet.Edge{delivered(5000, c.waiting)}
		c.end(h)
		h.edges = nil
		h.open()
		if l := h.counts(); l.Stored != 5000 || l.Waiting != c.waiting {
			t.Errorf("%s: %d stored, %d waiting", name, l.Stored, l.Waiting)
		}
	}
}

// A node repeats a link's last state until the bucket has it. A repetition changes nothing, even
// after the device was replaced.
func TestEndedLink(t *testing.T) {
	h := startHub(t, t.TempDir(), noon)
	last := delivered(100, 7)
	last.Connected, last.Seen = noon.Add(-time.Second), noon
	links := h.o.Links
	h.o.Links = func(now time.Time) []fleet.Edge {
		e := last
		e.Exports = slices.Clone(e.Exports)
		return append(links(now), e)
	}
	saved := false
	h.o.Saved = func([]fleet.Link) { saved = true }
	for _, want := range []bool{false, true} {
		h.pass(scanInterval, scanInterval)
		if l := h.counts(); saved != want || l.Stored != 100 {
			t.Fatalf("saved %v, want %v: %+v", saved, want, l)
		}
	}
	h.edges = []fleet.Edge{reporting("U2", 9, 0, 0)}
	h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: "U2", Former: []string{"U1"}}} }
	h.pass(time.Minute, scanInterval)
	if l := h.counts(); l.Stored != 200 || l.Lost[fleet.EdgeReplaced].Msgs != 7 {
		t.Errorf("after the replacement: %+v", l)
	}
}

// The hub counts what it has lost of a revoked edge, across restarts, until the edge counts itself.
func TestStreamOfOfflineEdge(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, delivered(100, 0))
	h.pass(time.Minute, scanInterval)
	h.edges = nil
	h.pass(time.Minute, scanInterval)
	for _, step := range []struct {
		positions map[string]uint64 // nil: the stream does not exist
		stored    uint64
	}{{nil, 100}, {map[string]uint64{"U1": 100}, 100}, {map[string]uint64{"U1": 10}, 10}, {nil, 0}, {map[string]uint64{"U1": 70}, 70}} {
		h.open()
		h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: "U1", Revoked: noon}} }
		if step.positions != nil {
			h.positions(step.positions)
		}
		h.pass(time.Minute, scanInterval)
		if l := h.counts(); l.Stored != step.stored || l.Acknowledged() != 100 || h.find(t, "shop").Act != (step.stored < 100) {
			t.Errorf("%+v: %+v", step, l)
		}
	}
	h.edges = []fleet.Edge{reporting("U1", 2, 0, 0)} // it has sent them again
	if l := h.counts(); l.Stored != 100 || l.Lost.Total().Msgs != 0 {
		t.Errorf("after its return: %+v", l)
	}
}

// refusing is a set of buckets whose writes fail while err is set.
type refusing struct {
	Buckets
	err error
}

func (r *refusing) Write(account string, records []Record) error {
	if r.err != nil {
		return r.err
	}
	return r.Buckets.Write(account, records)
}

func TestUnsavedListIsReported(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("shop", 0))
	buckets := &refusing{Buckets: h.o.Buckets}
	h.o.Buckets = buckets
	for _, buckets.err = range []error{errors.New("no room"), nil} {
		h.pass(2*scanInterval, scanInterval)
		if advice := strings.Join(h.report(h.now).Advice, ""); strings.Contains(advice, "no room") != (buckets.err != nil) {
			t.Errorf("with the error %v, the advice is %q", buckets.err, advice)
		}
	}
}

// A deleted bucket returns although no record is due.
func TestDeletedBucketOfSilentEdge(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("shop", 0))
	h.pass(scanInterval, scanInterval)
	h.edges = nil
	h.pass(20*time.Second, scanInterval)
	st, _ := h.engine.Stream(Stream)
	if err := st.Delete(); err != nil {
		t.Fatal(err)
	}
	h.pass(scanInterval, scanInterval)
	h.open()
	h.find(t, "shop")
}

// A new offer knows no time of a message, and the edge's report may be old.
func TestLastMessageSurvivesOffer(t *testing.T) {
	var e entry
	for _, last := range []time.Time{noon, noon.Add(-time.Hour)} {
		is := delivered(1, 0)
		is.Exports[0].LastMessage = last
		e.observe(noon, &is)
		if got := is.Exports[0].LastMessage; !got.Equal(noon) {
			t.Errorf("the last message came at %v", got)
		}
	}
}

// The row of an edge that has joined another account is closed, unless that would hide a backlog.
func TestEdgeJoinsAnotherAccount(t *testing.T) {
	for _, c := range []struct {
		key     string
		waiting uint64
		want    fleet.State
	}{{"U1", 5, fleet.Revoked}, {"U2", 0, fleet.Revoked}, {"U2", 5, fleet.Silent}} {
		h := startHub(t, t.TempDir(), noon, delivered(100, c.waiting))
		h.pass(scanInterval, scanInterval)
		h.edges = nil
		h.o.Devices = func() []*registry.Device {
			d := &registry.Device{Key: c.key, Former: []string{"U1"}, Joined: h.now}
			d.Account = "B"
			return []*registry.Device{d}
		}
		if e := h.find(t, "shop"); e.State != c.want || e.Act != (c.want == fleet.Silent) {
			t.Errorf("%+v: %+v", c, e.Verdict)
		}
	}
}

// A refused export learns nothing from the hub, and then gets another target.
func TestStreamOfRemovedExport(t *testing.T) {
	for name, c := range map[string]struct {
		accepted  bool
		positions map[string]uint64 // nil: the stream does not exist
		lost      uint64
	}{
		"deleted":            {true, nil, 100},
		"restored":           {true, map[string]uint64{"U1": 70}, 30},
		"intact":             {true, map[string]uint64{"U1": 100}, 0},
		"in another cluster": {false, nil, 0},
	} {
		first, redirected := delivered(100, 0), delivered(10, 0)
		first.Exports[0].Accepted = c.accepted
		redirected.Exports[0].Key, redirected.Exports[0].To = ">OTHER", "OTHER"
		h := startHub(t, t.TempDir(), noon)
		if c.positions != nil {
			h.positions(c.positions)
		}
		for _, e := range []fleet.Edge{first, delivered(100, 10), redirected} {
			h.edges = []fleet.Edge{e}
			h.pass(time.Minute, scanInterval)
		}
		want := func(when string, lost uint64) {
			e, sum := h.find(t, "shop"), fleet.Ledger{}
			for i := range e.Exports {
				sum.Add(new(e.Exports[i].Counts()))
			}
			if sum.Lost.Total().Msgs != lost || sum.Waiting != 0 || e.Act != (lost > 0) {
				t.Errorf("%s, %s: %+v, advice %q", name, when, sum, e.Advice)
			}
		}
		want("at once", c.lost)
		h.open() // without the stream
		h.pass(time.Minute, scanInterval)
		want("after a restart", c.lost)
		h.pass(25*time.Hour, time.Hour)
		want("after a day", 0)
	}
}

// An edge that is back in its own cluster is not silent in the one that it has visited.
func TestVisitorIsForgotten(t *testing.T) {
	for _, c := range []struct{ accepted, elsewhere, listed bool }{{false, true, false}, {false, false, true}, {true, true, true}} {
		e := delivered(100, 50)
		e.Exports[0].Accepted = c.accepted
		h := startHub(t, t.TempDir(), noon, e)
		h.o.Elsewhere = func(_, device string) bool { return c.elsewhere && device == "U1" }
		h.pass(time.Minute, scanInterval)
		h.find(t, "shop")
		h.edges = nil
		h.pass(time.Minute, scanInterval)
		h.open()
		if listed := len(h.report(h.now).Edges) > 0; listed != c.listed {
			t.Errorf("%+v: listed is %v", c, listed)
		}
	}
}

// A restart explains the silence only of those edges that had not left before.
func TestSilenceOutlastsRestart(t *testing.T) {
	for silent, want := range map[time.Duration]fleet.State{2 * scanInterval: fleet.Awaited, 2 * absentAfter: fleet.Silent} {
		h := startHub(t, t.TempDir(), noon, edge("shop", 0))
		h.pass(scanInterval, scanInterval)
		h.edges = nil
		h.pass(silent, scanInterval)
		h.flush(h.now)
		h.open()
		if got := h.find(t, "shop").State; got != want {
			t.Errorf("silent for %v: %s after a restart", silent, got)
		}
	}
}

func TestFullHubSavesItsEdges(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, edge("first", 0))
	h.pass(scanInterval, scanInterval)
	h.engine.SetLimits(0, 1)
	h.edges = []fleet.Edge{edge("shop", 0)}
	h.pass(scanInterval, scanInterval)
	h.edges = nil
	h.open()
	h.find(t, "shop")
}
