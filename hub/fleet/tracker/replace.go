package tracker

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// maxReplaced is the most replaced devices that an export's description lists individually. The
// counts of earlier devices remain in the export's totals.
const maxReplaced = 8

// inherit adds the message counts of the replaced hardware (former) to the edge that has replaced
// it. The messages that still waited on the old hardware, or were in its open windows, count as lost.
// How many messages that hardware accepted after its last report is unknown.
func (e *entry) inherit(now time.Time, former *entry) {
	for _, old := range former.exports {
		l := old.Counts()
		l.Readings.Unmatched = "" // the new hardware checks the fields again
		// If the old hardware no longer reported an export, another export has taken over its
		// backlog, which must not count twice.
		if indexOf(former.edge.Exports, &old) >= 0 {
			l.Lost[fleet.EdgeReplaced].Add(l.Waiting, now)
			l.LoseOpen(fleet.EdgeReplaced, now)
		}
		machine := fleet.Replaced{
			ID: former.edge.ID, Seen: former.edge.Seen.Round(0),
			Ledger: l, Held: old.Held, Missing: old.Missing,
		}
		var machines []fleet.Replaced
		for _, m := range old.Replaced {
			machine.Ledger = without(machine.Ledger, &m.Ledger)
			if m.ID == e.edge.ID { // the replaced device has come back, and reports these counts itself
				l = without(l, &m.Ledger)
			} else {
				machines = append(machines, m)
			}
		}
		if old.Carried != nil { // it also has the devices that are no longer listed
			machine.Ledger.Stored = old.Counts().Stored - min(old.Counts().Stored, old.Carried.Stored)
		}
		l.Waiting, l.Lost[fleet.EdgeReplaced].Unknown = 0, true
		machine.Ledger.Waiting = 0

		j := indexOf(e.exports, &old)
		if j < 0 {
			row := fleet.ExportReport{Stream: old.Stream, Subjects: old.Subjects, To: old.To}
			j, e.exports = len(e.exports), append(e.exports, fleet.Export{ExportReport: row})
		}
		x := &e.exports[j]
		x.Key = cmp.Or(x.Key, old.Key)
		machines = slices.Concat(x.Replaced, machines, []fleet.Replaced{machine})
		x.Replaced = machines[max(len(machines)-maxReplaced, 0):]
		addCarried(x, l)
		e.show(x)
	}
	e.edge.AwaitSources(now, &former.edge)
	e.edge.InheritClients(now, &former.edge)
	e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
	rememberLosses(now, &former.edge, &e.edge)
	rememberConditions(now, &former.edge, &e.edge)
	e.edge.Acks = former.edge.Acks.Add(e.edge.Acks)
	e.edge.MostUsed = higherUse(e.edge.MostUsed, former.edge.MostUsed)
	for to, damaged := range former.damage {
		if damaged.Msgs > e.damage[to].Msgs {
			e.setDamage(to, damaged)
		}
	}
	former.exports, e.wrote = nil, time.Time{} // force a write of the new edge, so that the bucket gets it together with the old edge's removal
}

// clientsNotice passes the known clients of replaced hardware to its successor.
func clientsNotice(e *fleet.Edge) (_ fleet.ClientsNotice, due bool) {
	return fleet.ClientsNotice{Account: e.Account, Edge: e.ID, Handover: e.FormerClients}, e.Online && e.AwaitsClients()
}

// justReplaced reports whether replaced hardware had the export within the last day. It may have lost
// messages that no count shows.
func justReplaced(now time.Time, x *fleet.Export) bool {
	return slices.ContainsFunc(x.Replaced, func(m fleet.Replaced) bool { return now.Sub(m.Seen) < health.Day })
}

// show puts an export whose counts the hub has changed into the edge's list of exports, in place of
// the previous description.
func (e *entry) show(x *fleet.Export) {
	e.edge.Exports = slices.Clone(e.edge.Exports) // copy before changing, because reports that were returned earlier share the slice
	if i := indexOf(e.edge.Exports, x); i >= 0 {
		e.edge.Exports[i] = *x
	} else {
		e.edge.Exports = append(e.edge.Exports, *x)
	}
}

// inheritReplaced transfers the message counts of each replaced device to its replacement, once the
// replacement has connected.
func (t *Tracker) inheritReplaced(now time.Time, invited map[id]standing, replaced []replacement, left leftovers) {
	for _, r := range replaced {
		former, next := t.edges[r.former], t.edges[r.next]
		if next == nil || next.gone {
			continue
		}
		if former.awaitsHeir() {
			d := t.delivering()
			former.loseUndelivered(now, d, left)
			t.reportUnfetched(now, former)
			t.reportSessions(now, d, former, next)
			next.takeHandovers(handoversOf(now, &former.edge, invited[r.next].joined))
			next.inherit(now, former)
			former.gone = true
		}
		if !next.firstLink.IsZero() && next.edge.Connected.Equal(next.firstLink) {
			next.doubtExports()
		}
	}
}

// awaitsHeir reports whether the counts of a replaced device are ready for its successor. e may be nil.
func (e *entry) awaitsHeir() bool { return e != nil && !e.gone && !e.edge.Online }

// reportSessions reports the messages in the MQTT sessions of replaced hardware. A client that has moved during
// a collection may have got the same ones from the new hardware.
func (t *Tracker) reportSessions(now time.Time, d delivering, former, next *entry) {
	leftBehind := func(c health.Condition) bool {
		return c.Code == health.MQTTWaiting && !t.relievedBefore(c.Oldest, d, former, next)
	}
	if slices.ContainsFunc(former.edge.Reported.List(), leftBehind) {
		name := next.edge.Name
		c := health.MQTTLeftBehind.New("the old computer of %q still had messages for MQTT clients, which `edge mqtt sessions` there lists. "+
			"A client has got those that were sent after it had moved to the new computer: publish again only what it has missed before, and run `hub ack`", name)
		t.o.RecordEvent(c.Of(objectOf(&former.edge, name)).Occurred(1, now))
	}
}

// relievedBefore reports whether next has answered for all commands since before a time, which may be zero.
func (t *Tracker) relievedBefore(when time.Time, d delivering, former, next *entry) bool {
	shop := d[former.edge.ID]
	if when.IsZero() || shop == nil {
		return false
	}
	return !slices.ContainsFunc(former.edge.Imports, func(im fleet.Import) bool {
		relieved := t.relievedAt(shop, former, im.Stream)
		return d.has(former, &im) && (relieved.IsZero() || !relieved.Before(when))
	})
}

// doubtExports gives an unknown loss to the exports with which new hardware starts. The old hardware may
// have had them, although the hub has never got its report, or has crashed before it saved that.
func (e *entry) doubtExports() {
	var doubt fleet.Ledger
	doubt.Lost[fleet.EdgeReplaced].Unknown = true
	for i := range e.exports {
		x := &e.exports[i]
		if x.Inferred || x.Counts().Lost[fleet.EdgeReplaced].Unknown {
			continue
		}
		addCarried(x, doubt)
		e.show(x)
	}
}

// replacement pairs a replaced device with its successor.
type replacement struct{ former, next id }
