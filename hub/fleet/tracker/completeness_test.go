package tracker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

type noInvitations struct{}

func (noInvitations) Records() []*registry.Device          { return nil }
func (noInvitations) RiskyChanges() []registry.RiskyChange { return nil }
func (noInvitations) Strays() ([]registry.Stray, []string) { return nil, nil }
func (noInvitations) Dismiss(string, string) error         { return nil }
func (noInvitations) Departures() map[string]time.Time     { return nil }

// startShops returns a hub without completeness logs, whose edges know watermarks.
func startShops(t testing.TB, n int) *hub {
	h := startHub(t, t.TempDir(), noon)
	if _, err := h.engine.EnsureStreamOf(accounts.Global, api.StreamConfig{Name: "SALES", Replicas: 1}); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		e := edge(fmt.Sprint("shop-", i), 0)
		e.Connected, e.KnowsRules, e.Watermarking = noon, true, fleet.Watermarking{Whole: true}
		x := &e.Exports[0]
		x.Key, x.Epoch, x.Accepted, x.Ledger = "POS>SALES", 1, true, &fleet.Ledger{}
		h.edges = append(h.edges, e)
	}
	return h
}

// openBooks restarts the tracker with completeness logs. It counts the notices, which the edges answer at once.
func (h *hub) openBooks() (notices *int) {
	o, notices := h.o, new(0)
	o.Completeness = &CompletenessOptions{Registry: noInvitations{}, Ask: func(n fleet.WatermarkNotice) []fleet.Link {
		*notices++
		for i := range h.edges {
			h.edges[i].Exports[0].Watermark = fleet.Watermark{Asked: n.Time, Through: n.Time}
		}
		return n.Links
	}}
	h.Tracker = newTracker(o, h.now)
	return notices
}

func (h *hub) wantPeriods(want string) {
	h.t.Helper()
	var got string
	for _, p := range completeness.Periods(h.logs.statements(h.now, completeness.Query{Pattern: "shop-0"})) {
		if got += string(p.State); !p.Until.IsZero() {
			got += p.Until.Format(" 15:04 ")
		}
	}
	if got != want {
		h.t.Fatalf("got %s, want %s", got, want)
	}
}

func (h *hub) drop(n uint64) {
	x := &h.edges[0].Exports[0]
	l := x.Counts()
	l.Lost[fleet.Dropped].Add(n, h.now)
	x.SetLedger(l)
}

func TestMarksAreAskedEachQuarterAndSavedHourly(t *testing.T) {
	h := startShops(t, 3)
	notices := h.openBooks()
	h.pass(10*time.Minute, time.Minute)
	bucket, _ := h.engine.Stream(CompletenessStream)
	before := bucket.State().Last
	h.pass(2*time.Hour, time.Minute)
	h.wantPeriods("complete 14:00 waiting")
	if writes := bucket.State().Last - before; *notices != 9 || writes != 2*3 {
		t.Fatalf("%d notices and %d records", *notices, writes)
	}
}

func TestTimeBeforeTheBooksIsUnknown(t *testing.T) {
	h := startShops(t, 1)
	h.drop(7)
	h.pass(5*time.Minute, time.Minute)
	h.openBooks()
	h.pass(15*time.Minute, time.Minute)
	h.wantPeriods("unknown 12:05 complete 12:15 waiting")
}

// A status sees the edge's offer, and its node stops before a scan does.
func TestEdgeThatOnlyAReportHasSeenHasAKnownPast(t *testing.T) {
	for name, meanwhile := range map[string]func(e fleet.Edge) []fleet.Edge{
		"it is away": func(fleet.Edge) []fleet.Edge { return nil },
		"its next offer waits": func(e fleet.Edge) []fleet.Edge {
			e.Exports = slices.Clone(e.Exports)
			e.Exports[0].Accepted = false
			return []fleet.Edge{e}
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := startShops(t, 1)
			h.openBooks()
			h.report(h.now)
			linked := h.edges
			h.edges = meanwhile(linked[0])
			h.pass(time.Minute, time.Minute)
			h.edges = linked
			h.openBooks()
			h.pass(15*time.Minute, time.Minute)
			h.wantPeriods("complete 12:15 waiting")
		})
	}
}

func TestAGapOutlastsADayAKillAndItsBucket(t *testing.T) {
	h := startShops(t, 1)
	h.openBooks()
	h.pass(20*time.Minute, time.Minute)
	h.drop(7)
	h.pass(time.Minute, time.Minute)
	bucket, _ := h.engine.Stream(CompletenessStream)
	if err := bucket.Delete(); err != nil {
		t.Fatal(err)
	}
	h.pass(time.Minute, time.Minute)
	h.openBooks()
	h.pass(48*time.Hour, 12*time.Hour)
	alarms := func() bool { return h.find(t, "shop-0").Conditions.Failing().Has(health.ExportLost) }
	if !alarms() {
		t.Fatal("the alarm has ended")
	}
	h.acknowledge(h.now, AckRequest{Pattern: "*"})
	if h.openBooks(); alarms() {
		t.Fatal("the acknowledgement was not saved")
	}
	h.wantPeriods("complete 12:15 gap 12:21 complete 12:22 waiting")
}

// Allocations stand for the cost, because they do not depend on the machine.
func TestAnAnswerCostsInProportionToTheFleet(t *testing.T) {
	cost := func(shops int) float64 {
		h := startShops(t, shops)
		h.openBooks()
		h.pass(2*time.Minute, time.Minute)
		return testing.AllocsPerRun(1, h.answer)
	}
	if few, many := cost(200), cost(2000); many > 15*few {
		t.Fatalf("%v allocations for 200 shops, and %v for 2,000", few, many)
	}
}

func (h *hub) answer() {
	for _, of := range completeness.ByName(map[string][]completeness.Statement{"": h.logs.statements(h.now, completeness.Query{Fresh: h.now})}) {
		if completeness.Periods(of)[0].State != completeness.Complete {
			h.t.Fatalf("%+v", of)
		}
	}
}

func BenchmarkAnswer(b *testing.B) {
	for _, shops := range []int{200, 2000} {
		b.Run(fmt.Sprint(shops), func(b *testing.B) {
			h := startShops(b, shops)
			h.openBooks()
			h.pass(2*time.Minute, time.Minute)
			for b.Loop() {
				h.answer()
			}
		})
	}
}
