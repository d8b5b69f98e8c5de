package tracker

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// An import's consumers stay on a replaced device, and end when the import is removed. So the hub keeps how far they
// have come, hands their floors to the next device, and reports new consumers that get the same messages.

// handoverTTL is how long a new consumer is taken for the successor of an earlier one.
const handoverTTL = 30 * health.Day

// mergeReads keeps what an edge omits before its first report or after a restart.
func (e *entry) mergeReads(now time.Time, is *fleet.Edge) {
	for i := range e.edge.Imports {
		had := &e.edge.Imports[i]
		if im := is.Import(had.Stream); im != nil && !im.Removed {
			im.Read = laterRead(had.Read, im.Read)
		} else if had.Read.Reached() > 0 && is.Reported != nil && !is.Reported.Pending {
			e.dropped = append(e.dropped, handoverOf(now, is, had, false))
		}
	}
}

// takeLastReads takes the readers' progress from the last state of a link.
func (e *entry) takeLastReads(last *fleet.Edge) {
	e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
	for _, final := range last.Imports {
		if im := e.edge.Import(final.Stream); im != nil {
			im.Read = laterRead(im.Read, final.Read)
		}
	}
}

func laterRead(had, is fleet.ReadProgress) fleet.ReadProgress {
	if is.Reached() == 0 {
		return had
	}
	if is.First == 0 && is.Last > 0 {
		is.First = had.First
	}
	return is
}

// handoversOf returns how far the readers of former have come. joined is when its successor has joined.
func handoversOf(now time.Time, former *fleet.Edge, joined time.Time) []fleet.Handover {
	// The readers of a device that has died or was cut off may have gone on since its last report.
	exact := former.Reported != nil && (former.Online || former.Stopped || former.Seen.Sub(joined) > swapGrace)
	list := slices.DeleteFunc(slices.Clone(former.Handovers), func(h fleet.Handover) bool {
		im := former.Import(h.Stream)
		return im != nil && im.Read.Reached() > 0 // its own readers have taken over
	})
	for i := range former.Imports {
		list = append(list, handoverOf(now, former, &former.Imports[i], exact))
	}
	return list
}

// handoverOf describes the readers of one import. Unless their report is exact, they may have got all that it had.
func handoverOf(now time.Time, of *fleet.Edge, im *fleet.Import, exact bool) fleet.Handover {
	h := fleet.Handover{
		Stream: im.Stream, Device: of.ID, Seen: of.Seen.Round(0), Noted: now.Round(0),
		Filter: im.Filter, Finished: im.Read.Finished, Floors: im.Read.Floors, Through: im.Read.Reached(),
	}
	if !exact && !plan.HasKeys(im.Stream) {
		h.Through = max(h.Through, im.Through)
	}
	return h
}

// takeHandovers adds or updates the handovers of other devices.
func (e *entry) takeHandovers(list []fleet.Handover) {
	own := slices.Clone(e.edge.Handovers) // earlier reports share the slice
	for _, h := range list {
		h.Repeated = 0
		same := func(x fleet.Handover) bool { return x.Stream == h.Stream && x.Device == h.Device }
		if i := slices.IndexFunc(own, same); i >= 0 {
			h.Repeated = own[i].Repeated
			own[i] = h
		} else if h.Device != e.edge.ID { // a device that returns has its consumers
			own = append(own, h)
		}
	}
	e.edge.Handovers = own
}

// takeDropped makes handovers of the dropped imports. One that is still planned was only omitted.
func (e *entry) takeDropped(planned []plan.Import) {
	for _, h := range e.dropped {
		if !slices.ContainsFunc(planned, plan.Import{Stream: h.Stream}.Conflicts) {
			others := slices.DeleteFunc(slices.Clone(e.edge.Handovers), func(x fleet.Handover) bool { return x.Stream == h.Stream })
			e.edge.Handovers = append(others, h)
		}
	}
	e.dropped = nil
}

// reportHandovers follows the readers of collected devices, which still import, and reports the repeats of all edges.
func (t *Tracker) reportHandovers(now time.Time, invited map[id]standing) {
	for at, s := range invited {
		if s.collected == nil || s.collected.successor == at {
			continue
		}
		if former, next := t.edges[at], t.edges[s.collected.successor]; former != nil && !former.gone && next != nil {
			next.takeHandovers(handoversOf(now, &former.edge, s.joined))
		}
	}
	for at, e := range t.edges {
		e.takeDropped(invited[at].imports)
		e.edge.Handovers = slices.DeleteFunc(slices.Clone(e.edge.Handovers), func(h fleet.Handover) bool {
			created, _, _ := t.lifeOf(at.account, h.Stream) // a newer stream uses the sequences again
			return h.Through == 0 || now.Sub(h.Noted) > handoverTTL || created.After(h.Seen)
		})
		for i := range e.edge.Handovers {
			t.reportRepeats(now, &e.edge, &e.edge.Handovers[i])
		}
	}
}

// reportRepeats raises an event if the edge's readers have got further messages that h covers.
func (t *Tracker) reportRepeats(now time.Time, e *fleet.Edge, h *fleet.Handover) {
	im := e.Import(h.Stream)
	if im == nil || im.Read.First == 0 {
		return
	}
	first, last := im.Read.First, min(im.Read.Last, h.Through)
	if last < first || last <= h.Repeated {
		return
	}
	h.Repeated = last
	t.o.RecordEvent(health.ImportRepeats.New("new consumers of %q have got the messages of %s in the sequences %d to %d, which it may have processed before "+
		"its computer was replaced or the import removed: check for repeated work, and run `hub ack`", e.Name, h.Stream, first, last).Of(objectOf(e, e.Name)).Occurred(1, now))
}

// alikeHandovers reports whether two handovers differ only in what the hub can learn again from a collected device.
func alikeHandovers(a, b fleet.Handover) bool {
	return a.Stream == b.Stream && a.Device == b.Device && a.Repeated == b.Repeated
}
