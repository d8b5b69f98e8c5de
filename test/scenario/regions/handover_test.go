package regions

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/base/health"
)

// wantAlarm waits until the check of a region fails with code.
func (w *world) wantAlarm(r *region, code health.Code) {
	w.T.Helper()
	w.shows("the check of "+r.name, fmt.Sprint(code), func() any {
		st, _ := r.Status()
		return st.Conditions.Failing()
	})
}

// The shop has a backlog when it is revoked, and dials its old region once more.
func TestOldRegionLetsGoOfAShop(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			run(t, nodes, func(w *world) {
				limit := func(msgs int64) {
					cfg := nats.StreamConfig{Name: "SALES", Replicas: nodes, MaxMsgs: msgs, Discard: nats.DiscardNew}
					w.Must("limit SALES", errorOf(w.north.js().UpdateStream(&cfg)))
				}
				bern := w.open(w.north, "bern", "", shopRights())
				w.sell(3, bern)
				w.wantRows()
				limit(3)
				w.sell(2, bern)
				w.wantRow(w.north, "stored 3, waiting 2, lost 0.", ledger)
				w.Must("revoke", w.north.Do(upkeep.RevokeCommand, "bern", &upkeep.Revocation{}))
				limit(-1)
				bern.Stop()
				bern.Start()
				w.wantAlarm(w.north, health.RevokedBacklog)
				w.wantAlarm(w.north, health.RefusedDeviceRuns)

				w.join(w.south, bern.Machine, shopRights())
				w.wantRows()
				w.wantRow(w.south, "stored 5, waiting 0, lost 0.", ledger)
				w.wantWell(bern)
				if list := w.list(w.north); len(list.Edges) > 0 {
					t.Errorf("north lists %+v", list.Edges)
				}
			})
		})
	}
}

// The new region's claim on the shop ends, and nobody has asked the old region meanwhile.
func TestOldRegionRemembersThatAShopHasLeft(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		run(t, nodes, func(w *world) {
			bern := w.open(w.north, "bern", "", shopRights())
			w.sell(1, bern)
			w.wantRows()
			revoke := func(r *region) {
				w.Must("revoke", r.Do(upkeep.RevokeCommand, "bern", &upkeep.Revocation{}))
				bern.Stop()
				bern.Start()
				w.wantAlarm(r, health.RefusedDeviceRuns)
			}
			revoke(w.north)
			w.join(w.south, bern.Machine, shopRights())
			revoke(w.south)
			w.north.Stop()
			w.north.Start()
			time.Sleep(time.Minute)
			if list := w.list(w.north); len(list.Edges) > 0 {
				t.Errorf("north lists %+v", list.Edges)
			}

			w.join(w.north, bern.Machine, shopRights())
			w.wantWell(bern)
			revoke(w.north)
		})
	}
}

func TestOldRegionKeepsTheLossOfAShopThatHasLeft(t *testing.T) {
	run(t, 3, func(w *world) {
		rome := w.open(w.south, "rome", "", shopRights())
		w.sell(3, rome)
		w.wantRow(w.south, "stored 3, waiting 0, lost 0.", ledger)
		rome.Stop()
		w.Must("delete", w.north.js().DeleteStream("SALES"))
		w.wantAlarm(w.south, health.ExportLost)
		w.Must("revoke", w.south.Do(upkeep.RevokeCommand, "rome", &upkeep.Revocation{}))
		rome.Start()
		w.join(w.north, rome.Machine, shopRights())
		for _, m := range w.south.nodes {
			w.shows("the row at "+m.Name, "moved true", func() any {
				r, _ := m.Edges()
				return fmt.Sprint("moved ", len(r.Edges) == 1 && r.Edges[0].Moved)
			})
		}
		w.wantAlarm(w.south, health.ExportLost)
	})
}

// A copy of the shop's disk still has the old region's address, and its sales arrive nowhere.
func TestOldRegionReportsACopyOfAShopThatHasLeft(t *testing.T) {
	run(t, 1, func(w *world) {
		bern := w.open(w.north, "bern", "", shopRights())
		w.sell(1, bern)
		w.wantRows()
		backup, err := bern.Backup()
		w.Must("back up", err)
		w.Must("revoke", w.north.Do(upkeep.RevokeCommand, "bern", &upkeep.Revocation{}))
		w.join(w.south, bern.Machine, shopRights())
		w.wantWell(bern)

		time.Sleep(time.Hour)
		bern.Stop()
		bern.Restore(backup)
		bern.Start()
		w.wantAlarm(w.north, health.RefusedDeviceRuns)
	})
}
