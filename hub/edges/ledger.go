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

// account completes the ledgers of an edge that is connected, and remembers them.
func (e *entry) account(now time.Time, is *fleet.Edge) {
	told := make([]bool, len(e.exports))
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Ledger != nil && x.Key == "" { // the first export to that stream has the losses
			continue
		}
		j := slices.IndexFunc(e.exports, func(was fleet.Export) bool { return sameExport(&was, x) })
		if j < 0 {
			j, e.exports, told = len(e.exports), append(e.exports, fleet.Export{}), append(told, true)
		}
		was := &e.exports[j]
		told[j] = true
		switch {
		case x.Ledger != nil:
			carry(was, x)
		case was.Key != "" && x.Inferred: // its report is on its way
			l := was.Counts()
			l.Waiting = x.Waiting
			x.Key, x.Epoch, x.Carried, x.Provisional = was.Key, was.Epoch, was.Carried, was.Provisional
			x.SetLedger(l)
		default:
			e.lose(now, x)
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
		if !told[j] && was.Carried != nil && was.Carried.Recent(now) {
			x := fleet.Export{Stream: was.Stream, Subjects: was.Subjects, To: was.To, Key: was.Key, Carried: was.Carried, Retired: true}
			x.SetLedger(*was.Carried)
			is.Exports = append(is.Exports, x)
		}
		if told[j] || len(e.exports)-j <= maxExports {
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
		l.Refused = above(l.Refused, x.Carried.Refused)
		for c := range l.Lost {
			l.Lost[c] = above(l.Lost[c], x.Carried.Lost[c])
		}
	}
	return fleet.Ledger{Lost: l.Lost, Refused: l.Refused}
}

// above returns by how much a exceeds b.
func above(a, b fleet.Count) fleet.Count {
	if a.Msgs <= b.Msgs {
		return fleet.Count{}
	}
	return fleet.Count{Msgs: a.Msgs - b.Msgs, Last: a.Last}
}

// carry adds to a reported ledger what the hub knew before and the edge no longer does.
func carry(was, x *fleet.Export) {
	var carried fleet.Ledger
	if was.Carried != nil {
		carried = *was.Carried
	}
	l, before := *x.Ledger, own(was)
	forgotten := fleet.Ledger{Refused: above(before.Refused, l.Refused)}
	for c := range l.Lost {
		forgotten.Lost[c] = above(before.Lost[c], l.Lost[c])
	}
	if l.Lost[fleet.HubDeleted].Msgs > before.Lost[fleet.HubDeleted].Msgs { // it had the messages of replaced hardware, too
		carried.Lost[fleet.HubDeleted].Add(carried.Stored, l.Lost[fleet.HubDeleted].Last)
		carried.Stored = 0
	}
	switch {
	case fleet.Omits("carried"):
	case was.Epoch != x.Epoch:
		carried.Add(&forgotten)
	case !was.Provisional:
		// The edge may be about to find that it was restored, or to count these again after a
		// power cut. It takes back only what was provisional, or what it can still deliver.
		forgotten.Lost[fleet.Unexported], forgotten.Lost[fleet.HubRestored], forgotten.Lost[fleet.HubDeleted] = fleet.Count{}, fleet.Count{}, fleet.Count{}
		l.Add(&forgotten)
	}
	if carried != (fleet.Ledger{}) {
		x.Carried = &carried
		l.Add(&carried)
	}
	x.SetLedger(l)
}

// inherit takes over the ledgers of the hardware that the edge has replaced. What waited there is
// lost, and what it took after its last report is unknown.
func (e *entry) inherit(now time.Time, former *entry) {
	for _, old := range former.exports {
		l := old.Counts()
		// An export that it no longer reported has passed its backlog on.
		listed := slices.ContainsFunc(former.edge.Exports, func(x fleet.Export) bool { return sameExport(&x, &old) })
		if listed && !fleet.Omits(fleet.EdgeReplaced.String()) {
			l.Lost[fleet.EdgeReplaced].Add(l.Waiting, now)
		}
		l.Waiting, l.Lost[fleet.EdgeReplaced].Unknown = 0, true
		j := slices.IndexFunc(e.exports, func(x fleet.Export) bool { return sameExport(&x, &old) })
		if j < 0 {
			j, e.exports = len(e.exports), append(e.exports, fleet.Export{Stream: old.Stream, Subjects: old.Subjects, To: old.To, Key: old.Key})
		}
		x := &e.exports[j]
		sum, carried := x.Counts(), l
		if sum.Add(&l); x.Carried != nil {
			carried.Add(x.Carried)
		}
		x.Carried = &carried
		x.SetLedger(sum)

		e.edge.Exports = slices.Clone(e.edge.Exports) // earlier reports share the list
		if i := slices.IndexFunc(e.edge.Exports, func(y fleet.Export) bool { return sameExport(&y, x) }); i >= 0 {
			e.edge.Exports[i] = *x
		} else {
			e.edge.Exports = append(e.edge.Exports, *x)
		}
	}
	former.exports, e.wrote = nil, time.Time{} // the bucket gets both changes in one write
}

// succeed has each invited edge that has linked inherit from the hardware that it has replaced.
func (b *Book) succeed(now time.Time, replaced []replacement) {
	for _, r := range replaced {
		if former, next := b.edges[r.former], b.edges[r.next]; former != nil && next != nil && !former.gone && !next.gone && !former.edge.Online {
			next.inherit(now, former)
			former.gone = true
		}
	}
}

// replacement is a device key that another has taken the place of.
type replacement struct{ former, next id }
