package fleet

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
)

func TestASitesAcknowledgementCounts(t *testing.T) {
	now := onDay(1, 12, 0)
	at := now.Add(-time.Hour)
	for name, c := range map[string]struct {
		code            health.Code
		site, wantFail  bool
		dropped, ledger uint64 // in the hub's figures
	}{
		"an event of the site":      {code: health.MQTTLeftBehind, site: true},
		"an event of an edge":       {code: health.MQTTLeftBehind, wantFail: true},
		"an event in the figures":   {code: health.MQTTLost, site: true, dropped: 3},
		"an event that has grown":   {code: health.MQTTLost, site: true, dropped: 4, wantFail: true},
		"a loss that has a gap too": {code: health.ExportLost, site: true, ledger: 3, wantFail: true},
	} {
		const ahead = 2 * time.Minute
		reported := c.code.Plain().Occurred(3, at.Add(ahead))
		reported.Acknowledged = true
		e := Edge{Online: true, Site: c.site}
		e.Clock, e.Reported = ahead, &Reported{Conditions: health.List{reported}}
		e.MQTTLoss = &MQTTLoss{Msgs: c.dropped, Last: at}
		var l Ledger
		l.Lost[Dropped] = Count{Msgs: c.ledger, Last: at}
		e.Exports = make([]Export, 1)
		e.Exports[0].SetLedger(l)
		r := Report{Time: now, Edges: []Edge{e}}
		r.Judge()
		if got := r.Edges[0].Conditions; !got.Has(c.code) || got.Failing().Has(c.code) != c.wantFail {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// Head office accepts its own restore for a site's imports. A restored site accepts its own for its edges.
func TestWhoReleasesASitesHeldImport(t *testing.T) {
	for _, ownImport := range []bool{true, false} {
		e := Edge{Online: true, Site: true, Reported: &Reported{Conditions: health.List{health.ImportHeld.Reported(true)}}}
		e.Imports = []Import{{Stream: "ORDERS", Held: ownImport}}
		r := Report{Time: onDay(1, 12, 0), Edges: []Edge{e}}
		r.Judge()
		held := r.Edges[0].Conditions.Filter(func(c health.Condition) bool { return c.Code == health.ImportHeld })
		if len(held) != 1 || strings.HasSuffix(held[0].Text, "Do that at the site.") == ownImport {
			t.Errorf("its own import is held: %t; the check says %+v", ownImport, held)
		}
	}
}
