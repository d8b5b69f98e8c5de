package tracker

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// An edge notices a restored hub when it offers an export. This file covers the exports that it never offers
// again: the removed ones, and those of a replaced device.

// gap is a time in which the hub has heard nothing of an edge.
type gap struct{ from, to time.Time }

// longGap is longer than a restart of the hub, and shorter than a swap of computers and a restore.
const longGap = 10 * time.Minute

func (g gap) contains(t time.Time) bool { return !g.from.IsZero() && t.After(g.from) && t.Before(g.to) }

// hides reports whether a device was linked when a long gap began, and has not been seen since.
func (g gap) hides(seen time.Time) bool {
	return g.to.Sub(g.from) > longGap && (seen.Equal(g.from) || g.contains(seen))
}

// reopenRemoved takes the edge's last counts of its removed exports, and has closeRemoved compare them. A
// restored hub knows only those of its backup, and its streams agree with them.
func (e *entry) reopenRemoved(now time.Time, former []fleet.Export) {
	for i := range former {
		j := indexOf(e.exports, &former[i])
		if j < 0 && e.downtime.contains(former[i].LastMessage) && !former[i].Raw() { // the backup is older than the export
			e.exports = append(e.exports, former[i])
			e.exports[len(e.exports)-1].Accepted = true
		}
		if j < 0 || e.exports[j].Epoch != former[i].Epoch {
			continue
		}
		x, stored := &e.exports[j], former[i].Counts().Stored
		known := ownPart(x).Ledger.Stored + x.Missing
		had, closed := e.closedAt[x.Key]
		if stored <= known || !x.Accepted && (!closed || stored <= had) {
			continue
		}
		withdrawMissing(now, x)
		l := x.Counts()
		l.Stored += stored - known
		x.SetLedger(l)
		x.Accepted = true
	}
}

// reportUnfetched raises an event if a device is replaced that has not linked since a restore of the hub.
// No ledger knows what it delivered after the backup. Completeness logs need no such event: a restored one has no final report.
func (t *Tracker) reportUnfetched(now time.Time, former *entry) {
	e := &former.edge
	unheard := e.Seen.Before(t.o.Engine.HotRestoredAt()) || former.downtime.hides(e.Seen)
	if t.logs.kept() || len(former.exports) == 0 || !unheard {
		return
	}
	t.o.RecordEvent(health.ExportLost.New("the former device of %q has not linked since the hub was restored or down. A restored hub lacks what it sent after the backup: "+
		"run `hub edges collect` for that edge, start the device, and run `hub ack`", e.Name).Of(objectOf(e, e.Name)).Occurred(1, now))
}
