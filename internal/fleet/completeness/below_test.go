package completeness

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet"
)

// tiers has head office's log of a site, and the site's log of one gateway.
type tiers struct {
	office, plant *shop
	site, gateway *computer
	more          Supply // beside the gateway's log
}

func tierScenario(t *testing.T, name string, run func(*tiers)) {
	scenario(t, name, func(s *shop, pc *computer) {
		x := &tiers{office: s, plant: newShop(s.t), site: pc}
		x.gateway, pc.Site = x.plant.join("gw"), true
		run(x)
	})
}

// step lets an hour pass at both hubs, and compares head office's periods.
func (x *tiers) step(want string) {
	x.office.t.Helper()
	x.plant.now = x.plant.now.Add(time.Hour)
	x.plant.scan()
	supply := x.more
	supply.Statements = append(slices.Clip(supply.Statements), x.plant.Split())
	x.site.supply = &supply
	x.office.step(want)
}

func TestSiteAnswersForItsEdges(t *testing.T) {
	tierScenario(t, "a loss of the site reaches back to its slowest edge", func(x *tiers) {
		x.step("complete 1 waiting")
		x.gateway.cut()
		x.step("complete 1 waiting")
		x.gateway.link()
		x.site.lose(fleet.Dropped, 2)
		x.step("complete 1 gap:dropped:2 3 waiting")
	})
	tierScenario(t, "a gap keeps its times over an outage, and is closed at the site", func(x *tiers) {
		x.step("complete 1 waiting")
		x.site.cut()
		x.step("complete 1 waiting")
		x.gateway.lose(fleet.Deleted, 37)
		x.step("complete 1 waiting")
		x.site.link()
		x.step("complete 2 gap:deleted:37 3 complete 4 waiting")
		if x.office.wantAlarm(false); x.office.Summary().OpenGaps != 1 {
			x.office.t.Error("the gap does not count")
		}
		x.plant.closeGaps()
		x.gateway.cut()
		x.step("complete 2 closed:deleted:37 3 complete 4 waiting")
	})
	tierScenario(t, "a signature at head office covers no later loss", func(x *tiers) {
		x.step("complete 1 waiting")
		x.gateway.lose(fleet.Deleted, 1)
		x.step("complete 1 gap:deleted:1 2 waiting")
		x.office.closeGaps()
		x.gateway.lose(fleet.Dropped, 2)
		x.step("complete 1 closed:deleted:1 2 gap:dropped:2 3 waiting")
	})
	for want, drops := range map[string]uint64{"complete 1 complete:deleted 2 complete 5 waiting": 0, "complete 1 gap:dropped:1 4 complete 5 waiting": 1} {
		tierScenario(t, "a gap is filled unless the site may have lost those messages", func(x *tiers) {
			x.step("complete 1 waiting")
			x.gateway.lose(fleet.Deleted, 1)
			x.step("complete 1 gap:deleted:1 2 waiting")
			x.step("complete 1 gap:deleted:1 2 complete 3 waiting")
			x.gateway.ledger, x.site.ledger.Waiting = fleet.Ledger{}, 1
			x.site.lose(fleet.Dropped, drops)
			x.step("complete 1 gap:deleted:1 2 complete 3 " + []string{"waiting", "gap:dropped:1 4 waiting"}[drops])
			x.site.ledger.Waiting = 0
			x.step(want)
		})
	}
	tierScenario(t, "a restored site has forgotten a gap and an edge", func(x *tiers) {
		x.more.Statements = []Statement{{Watermarks: map[string]time.Time{"other": start.Add(day)}}}
		x.step("complete 1 waiting")
		x.gateway.lose(fleet.Deleted, 1)
		x.step("complete 1 gap:deleted:1 2 waiting")
		x.plant.Gaps, x.plant.memo, x.more = nil, memo{}, Supply{}
		x.step("complete 1 gap:deleted:1 2 gap:edges_missing 3 waiting")
		x.step("complete 1 gap:deleted:1 2 gap:edges_missing 4 waiting")
		x.office.closeGaps()
		x.step("complete 1 closed:deleted:1 2 closed:edges_missing 4 complete 5 waiting")
	})
	tierScenario(t, "a new edge does not stand in for a forgotten one", func(x *tiers) {
		x.more.Statements = []Statement{{Watermarks: map[string]time.Time{"forgotten": start.Add(day)}}}
		x.step("complete 1 waiting")
		x.more = Supply{}
		x.site.row.Epoch++ // the restore's own gap must not hide that cause
		x.step("complete 1 gap:edges_missing 2 waiting")
		x.more.Statements = []Statement{{Watermarks: map[string]time.Time{"new": start.Add(day)}}}
		x.step("complete 1 gap:edges_missing 3 waiting")
		x.office.closeGaps()
		x.step("complete 1 closed:edge_restored 2 closed:edges_missing 3 complete 4 waiting")
	})
	for cause, more := range map[string]Supply{
		":trimmed":  {Trimmed: true},
		":indirect": {Indirect: true},
		"":          {Statements: []Statement{{Began: start.Add(time.Hour), Watermarks: map[string]time.Time{"upgraded": start.Add(day)}}}},
	} {
		tierScenario(t, "only a later signature closes unknown"+cause, func(x *tiers) {
			sign := func() {
				x.office.Close(Closure{Until: x.office.now, SignOff: SignOff{"admin", x.office.now, "compared"}, Waiting: true})
			}
			sign()
			x.more = more
			x.step("unknown" + cause + " 1 waiting")
			if !Awaited([]Statement{x.office.Statement()}, Interval{Until: start}) {
				x.office.t.Error("nothing is left to sign")
			}
			sign()
			if more.Indirect {
				x.step("closed:indirect 1 unknown:indirect 2 waiting")
			} else {
				x.step("closed" + cause + " 1 complete 2 waiting")
			}
		})
	}
	tierScenario(t, "lost marks take nothing back, but a new edge does", func(x *tiers) {
		x.step("complete 1 waiting")
		x.step("complete 2 waiting")
		x.gateway.Online, x.plant.Lines[0].Watermarks = false, x.plant.Lines[0].Watermarks[:1]
		x.step("complete 2 waiting")
		x.more.Statements = []Statement{{Pending: []Finding{{State: Waiting, Device: "new"}}}}
		x.step("waiting:returned")
		x.more = Supply{}
		x.gateway.link()
		x.step("complete 5 waiting")
	})
	tierScenario(t, "unknown time stays so", func(x *tiers) {
		x.more.Trimmed = true
		x.step("unknown:trimmed 1 waiting")
		x.step("unknown:trimmed 1 complete 2 waiting")
		x.more.Indirect = true
		x.step("unknown:indirect 3 waiting")
		x.more.Indirect = false
		x.step("unknown:indirect 4 waiting")
		x.step("unknown:indirect 4 complete 5 waiting")
	})
	tierScenario(t, "the export ends while an edge is away", func(x *tiers) {
		x.step("complete 1 waiting")
		x.gateway.cut()
		x.office.plan.Exports, x.site.row.Retired = nil, true
		x.step("complete 1 gap:export_ended 2 complete:ended")
	})
	tierScenario(t, "a fast clock widens gaps", func(x *tiers) {
		x.site.Clock = 36 * time.Second
		x.step("complete 1 waiting")
		x.gateway.lose(fleet.Deleted, 1)
		x.step("complete 0.99 gap:deleted:1 2 waiting")
	})
}

func TestSuccessorAnswersForAsManyEdges(t *testing.T) {
	second := Supply{Statements: []Statement{{Watermarks: map[string]time.Time{"second": start.Add(day)}}}}
	swap := func(x *tiers) {
		x.more = second
		x.step("complete 1 waiting")
		x.site.cut()
		x.site = x.site.replace(0)
		x.site.Site = true
	}
	tierScenario(t, "all edges join again", func(x *tiers) {
		swap(x)
		x.step("complete 1 gap:edge_replaced 1 waiting")
	})
	tierScenario(t, "one is forgotten", func(x *tiers) {
		swap(x)
		x.more = Supply{}
		x.step("complete 1 gap:edges_missing 2 waiting")
		x.step("complete 1 gap:edges_missing 3 waiting")
	})
}

func TestCondensingImprovesNoTime(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var list []Finding
	for range 500 {
		since := start.Add(time.Duration(r.IntN(10000)) * time.Hour)
		state, cause := []State{Complete, Closed, Gap}[r.IntN(3)], []Cause{Replaced, Uncounted}[r.IntN(2)]
		list = append(list, Finding{Interval: Interval{since, since.Add(9 * time.Hour)}, State: state, Cause: cause})
	}
	short := condense(slices.Clone(list), maxBasis)
	for _, f := range list {
		if len(short) != maxBasis || !slices.ContainsFunc(short, f.partOf) {
			t.Fatalf("%d periods, without %+v", len(short), f)
		}
	}
}

func TestSenselessPeriodsAreUnknown(t *testing.T) {
	for _, doc := range []string{``, `null`, `{"state":"fine"}`, `{"state":"gap","until":"9999-12-31T23:59:59-23:00"}`} {
		if p := decodePeriod(json.RawMessage(doc)); p != (Period{State: Unknown}) {
			t.Errorf("%s gives %+v", doc, p)
		}
	}
}

func TestSiteBlamesOnlyAnEdgeThatIsSlow(t *testing.T) {
	waits := func(edge string, d Delay) Statement {
		s := Statement{
			Delay: d, Pending: []Finding{{Since: start, State: Waiting}},
			Edge: edge,
		}
		return s
	}
	asked := Delay{Text: "asked", Brief: true}
	for want, second := range map[string]Delay{"some of its edges: asked": asked, "its edge b: no link": {Text: "no link"}} {
		s := Supply{Statements: []Statement{waits("a", asked), waits("b", second), waits("c", asked)}}
		if _, basis := s.Basis(start.Add(day), &Condensed{}); basis.Delay != want {
			t.Errorf("got %q, want %q", basis.Delay, want)
		}
	}
}
