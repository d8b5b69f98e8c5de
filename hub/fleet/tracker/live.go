package tracker

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// mergeLive adds the hub's counts of live messages from the edge's earlier connections to those of
// its current one. A node counts for one connection only, and the edge may move between nodes.
func (e *entry) mergeLive(is *fleet.Edge) {
	if !is.Connected.Equal(e.edge.Connected) {
		is.EarlierLive = hubCounts(&e.edge)
		if e.edge.Connected.After(e.newestLink) {
			e.newestLink = e.edge.Connected
		}
		if !is.Connected.After(e.newestLink) {
			deduct(is.EarlierLive, hubCounts(&fleet.Edge{Live: is.Live}))
		}
	}
	is.Live = slices.Clone(is.Live)
	is.EarlierLive = slices.Clone(is.EarlierLive)
	for k, earlier := range is.EarlierLive {
		i := slices.IndexFunc(is.Live, func(l fleet.Live) bool { return l.Is(&earlier) })
		if i < 0 && earlier.Subject != "" { // an edit may have widened or narrowed the entry
			i = slices.IndexFunc(is.Live, func(l fleet.Live) bool {
				return l.Direction == earlier.Direction && subject.Overlaps(l.HubSubject(), earlier.HubSubject())
			})
		}
		if i >= 0 {
			is.Live[i].Add(&earlier)
			is.EarlierLive[k].Subject, is.EarlierLive[k].Prefix = is.Live[i].Subject, is.Live[i].Prefix
		} else if earlier.Subject == "" { // a connection lists replies only after the first one
			is.Live = append(is.Live, earlier)
		}
	}
}

// deduct removes from total the counts of a connection that it already includes. A node keeps a connection
// until it notices that the edge has left. That one shows again if the edge's newer node stops responding.
func deduct(total, counted []fleet.Live) {
	for _, l := range counted {
		if i := slices.IndexFunc(total, func(t fleet.Live) bool { return t.Is(&l) }); i >= 0 {
			t := &total[i]
			t.Msgs -= min(t.Msgs, l.Msgs)
			t.AtLeast = t.AtLeast || min(t.Dropped, l.Dropped) > 0 // it may have dropped some of them since
			t.Dropped -= min(t.Dropped, l.Dropped)
		}
	}
}

// doubtLive marks the counts of what the hub has sent to an edge that is now offline. The next
// connection tells what was lost, or that this stays unknown. So the mark has the form of the
// edge's own, which hubCounts does not keep.
func (e *entry) doubtLive() {
	e.edge.Live = slices.Clone(e.edge.Live)
	for i := range e.edge.Live {
		if l := &e.edge.Live[i]; l.Direction != "up" && l.Msgs+l.Waiting > 0 {
			l.Add(&fleet.Live{AtLeast: true, AtLeastAtEdge: true})
		}
	}
}

// noteLive records since when no live message has come from the edge. Call it after mergeLive.
func (e *entry) noteLive(now time.Time, is *fleet.Edge) {
	for i := range is.Live {
		l := &is.Live[i]
		if l.Direction != "up" {
			continue
		}
		var before uint64
		for _, list := range [][]fleet.Live{is.EarlierLive, e.edge.Live} {
			if j := slices.IndexFunc(list, func(was fleet.Live) bool { return was.Is(l) }); j >= 0 {
				before = list[j].Msgs
			}
		}
		is.LiveQuiet = cmp.Or(is.LiveQuiet, is.Connected)
		if l.Msgs > before {
			is.LiveQuiet = fleet.Second(now)
		}
	}
}

// hubCounts returns what the hub has counted for an edge's live entries on all connections so far.
// It keeps the counts of entries that the last connection has not announced.
func hubCounts(e *fleet.Edge) (list []fleet.Live) {
	for _, l := range slices.Concat(e.Live, e.EarlierLive) {
		l.Dropped, l.DroppedAtEdge, l.Refused, l.Waiting = l.Dropped-min(l.DroppedAtEdge, l.Dropped), 0, "", 0
		l.AtLeast = l.AtLeast && !l.AtLeastAtEdge
		l.AtLeastAtEdge, l.Stopped = false, ""
		listed := slices.ContainsFunc(list, func(other fleet.Live) bool { return other.Is(&l) })
		if (l.Msgs+l.Dropped > 0 || l.AtLeast) && !listed && len(list) <= plan.MaxEntries {
			list = append(list, l)
		}
	}
	return list
}
