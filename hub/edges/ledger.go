package edges

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// The edge keeps the ledger of each export. The hub adds what only it knows (fleet.Export.Carried):
// the counts of replaced hardware, and losses that the edge's ledger has forgotten.

// sameExport reports whether two descriptions are of one export.
func sameExport(a, b *fleet.Export) bool {
	if a.Key != "" && b.Key != "" {
		return a.Key == b.Key
	}
	return a.Stream == b.Stream && a.To == b.To
}

// mergeLedgers completes the ledgers of an edge that is connected, and remembers them.
func (e *entry) mergeLedgers(now time.Time, is *fleet.Edge) {
	reported := make([]bool, len(e.exports))
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Ledger != nil && x.Key == "" { // the first export to that stream has the losses
			continue
		}
		j := slices.IndexFunc(e.exports, func(was fleet.Export) bool { return sameExport(&was, x) })
		if j < 0 {
			j, e.exports, reported = len(e.exports), append(e.exports, fleet.Export{}), append(reported, true)
		}
		was := &e.exports[j]
		reported[j], x.Replaced = true, was.Replaced
		switch {
		case x.Ledger != nil:
			carry(now, was, x)
		case was.Key != "" && x.Inferred: // its report is on its way
			l := was.Counts()
			l.Waiting = x.Waiting
			x.Key, x.Epoch, x.Carried, x.Provisional = was.Key, was.Epoch, was.Carried, was.Provisional
			x.SetLedger(l)
		default:
			e.accumulateLosses(now, x)
			if x.Carried = was.Carried; x.Carried != nil {
				l := x.Counts()
				l.Add(x.Carried)
				x.SetLedger(l)
			}
		}
		*was = *x
	}
	// The edge cannot report a loss that only the hub knows of.
	kept := e.exports[:0]
	for j, was := range e.exports {
		if !reported[j] && was.Carried != nil && was.Carried.Recent(now) {
			x := fleet.Export{Stream: was.Stream, Subjects: was.Subjects, To: was.To, Key: was.Key, Carried: was.Carried, Replaced: was.Replaced, Retired: true}
			x.SetLedger(*was.Carried)
			is.Exports = append(is.Exports, x)
		}
		if reported[j] || len(e.exports)-j <= maxExports {
			kept = append(kept, was)
		}
	}
	e.exports = kept
}

// maxExports bounds the exports that are remembered of an edge beside those that it reports.
const maxExports = 512

// own returns the losses and refusals that the edge itself has reported.
func own(x *fleet.Export) fleet.Ledger {
	l := x.Counts()
	if x.Carried != nil {
		l = without(l, x.Carried)
	}
	return fleet.Ledger{Lost: l.Lost, Refused: l.Refused}
}

// without returns a ledger less a part of it.
func without(l fleet.Ledger, part *fleet.Ledger) fleet.Ledger {
	l.Stored -= min(l.Stored, part.Stored)
	l.Superseded -= min(l.Superseded, part.Superseded)
	l.Refused = above(l.Refused, part.Refused)
	for c := range l.Lost {
		l.Lost[c] = above(l.Lost[c], part.Lost[c])
	}
	return l
}

// above returns by how much a exceeds b.
func above(a, b fleet.Count) fleet.Count {
	if a.Msgs <= b.Msgs {
		return fleet.Count{}
	}
	return fleet.Count{Msgs: a.Msgs - b.Msgs, Last: a.Last, Heard: a.Heard}
}

// lateReportAge is the age from which the hub notes when it has heard of a loss or refusal.
const lateReportAge = time.Hour

// heard notes when the hub has learned of a count, so that an outage cannot use up the day for
// which it asks for attention.
func heard(now time.Time, c *fleet.Count, before fleet.Count) {
	if c.Heard = before.Heard; c.Msgs > before.Msgs && now.Sub(c.Last) > lateReportAge {
		c.Heard = now.Round(0).Truncate(time.Second).UTC()
	}
}

// carry adds to a reported ledger what the hub knew before and the edge no longer does.
func carry(now time.Time, was, x *fleet.Export) {
	var carried fleet.Ledger
	if was.Carried != nil {
		carried = *was.Carried
	}
	l, before := *x.Ledger, own(was)
	forgotten := without(before, &l)
	if was.Epoch == 0 { // a summary, as older hubs keep it, has all other causes under Dropped
		others := l.Lost.Total()
		others.Msgs -= l.Lost[fleet.Damaged].Msgs + l.Lost[fleet.Rejected].Msgs
		forgotten.Lost[fleet.Dropped] = above(before.Lost[fleet.Dropped], others)
	} else {
		heard(now, &l.Refused, before.Refused)
		for c := range l.Lost {
			heard(now, &l.Lost[c], before.Lost[c])
		}
	}
	switch {
	case fleet.Omits("carried"):
	case was.Epoch != x.Epoch:
		carried.Add(&forgotten)
	case !was.Provisional:
		// The edge may be about to find that it was restored, or to count these again after a
		// power cut. It takes back only what was provisional, or what it can still deliver.
		forgotten.Lost[fleet.Unexported], forgotten.Lost[fleet.HubRestored], forgotten.Lost[fleet.HubDeleted] = fleet.Count{}, fleet.Count{}, fleet.Count{}
		// If its sum has not fallen, it has sent these again or found their true cause.
		if all := was.Counts(); l.Acknowledged()+carried.Acknowledged() >= all.Acknowledged() {
			forgotten.Lost[fleet.Rejected], forgotten.Lost[fleet.Damaged] = fleet.Count{}, fleet.Count{}
		}
		l.Add(&forgotten)
	}
	if carried != (fleet.Ledger{}) {
		x.Carried = &carried
		l.Add(&carried)
	}
	x.SetLedger(l)
}
