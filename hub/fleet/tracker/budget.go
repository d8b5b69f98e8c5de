package tracker

import (
	"cmp"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// An edge counts its monthly budget itself, so a restore from a backup or new hardware lowers the count. The hub
// remembers the highest count of the month, and returns it to an edge that reports less.

// rememberUse raises is.MostUsed.
func rememberUse(now time.Time, is *fleet.Edge) {
	b := is.Budget
	if b == nil || b.Month != now.UTC().Format(fleet.MonthLayout) {
		return
	}
	if b.Month != is.MostUsed.Month || b.Used > is.MostUsed.Used {
		is.MostUsed = fleet.Use{Month: b.Month, Used: b.Used}
	}
}

// higherUse returns the count of the later month, or else the higher one.
func higherUse(a, b fleet.Use) fleet.Use {
	if cmp.Or(cmp.Compare(a.Month, b.Month), cmp.Compare(a.Used, b.Used)) < 0 {
		return b
	}
	return a
}

// Hardware names an edge's device and those that it has replaced.
type Hardware struct {
	Account string   `json:"account,omitempty"`
	Keys    []string `json:"keys"`
}

// MostUsed returns the highest count that any of the devices has reported in the latest month.
func (t *Tracker) MostUsed(h Hardware) (most fleet.Use) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range h.Keys {
		if e := t.edges[id{cmp.Or(h.Account, accounts.Global), key}]; e != nil {
			most = higherUse(most, e.edge.MostUsed)
		}
	}
	return most
}

// forgotUse reports whether a connected edge counts less for this month than it has reported before.
func forgotUse(now time.Time, e *fleet.Edge) bool {
	b, most := e.Budget, e.MostUsed
	if !e.Online || b == nil || b.Monthly == 0 || most.Month != now.UTC().Format(fleet.MonthLayout) {
		return false
	}
	return b.Month != most.Month || b.Used < most.Used
}

// notifyUse sends one notice on each connection of such an edge. The caller holds t.writing.
func (t *Tracker) notifyUse(now time.Time, edges []fleet.Edge) {
	t.sentUse.send(edges, t.o.NotifyUse, func(e *fleet.Edge) (fleet.UseNotice, bool) {
		return fleet.UseNotice{Account: e.Account, Edge: e.ID, Use: e.MostUsed}, forgotUse(now, e)
	})
}
