package tracker

import (
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// An edge's acknowledgements are in its record. So they are saved together with the counts that they cover.

// AckRequest selects events of edges.
type AckRequest struct {
	Pattern string      `json:"pattern"`        // as in [registry.Matcher]
	Code    health.Code `json:"code,omitempty"` // empty: all events
}

// AckResult says what an [AckRequest] has done.
type AckResult struct {
	Edges  int         `json:"edges"`  // how many have matched the pattern
	Events health.List `json:"events"` // those that have failed the check until now
	Left   health.List `json:"left"`   // the conditions of these edges that still fail it
	// Unsaved says that the buckets have refused the write. The tracker repeats it while it runs.
	Unsaved bool `json:"unsaved,omitempty"`
}

// Acknowledge ends the alarms of the reported events, and saves that.
func (t *Tracker) Acknowledge(req AckRequest) (result AckResult, err error) {
	err = t.do(func() { result = t.acknowledge(time.Now(), req) })
	return result, err
}

func (t *Tracker) acknowledge(now time.Time, req AckRequest) AckResult {
	if t.logs.kept() { // a loss that the operator has just seen may have no gap yet
		t.scan(now, minWriteInterval)
	}
	edges := t.report(now).Edges
	matches := registry.Matcher(req.Pattern, slices.ContainsFunc(edges, func(e fleet.Edge) bool { return e.Name == req.Pattern }))
	result, changed := t.addAcks(now, matches, req.Code, edges)
	if req.Code == "" || req.Code == health.ExportLost {
		t.logs.acknowledge(matches)
	}
	if len(changed) > 0 {
		t.flush(now)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	result.Unsaved = slices.ContainsFunc(changed, func(e *entry) bool { return e.wrote.IsZero() })
	return result
}

// addAcks changes the entries in memory.
func (t *Tracker) addAcks(now time.Time, matches func(name string) bool, code health.Code, edges []fleet.Edge) (result AckResult, changed []*entry) {
	result.Events, result.Left = health.List{}, health.List{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range edges {
		is := &edges[i]
		e := t.edges[idOf(is)]
		if e == nil || !matches(is.Name) {
			continue
		}
		result.Edges++
		acks, added := nextAcks(now, is, code)
		if added {
			e.edge.Acks, e.wrote, changed = acks, time.Time{}, append(changed, e)
			is.Acks = acks // a call for another code must keep them
		}
		for _, c := range is.Conditions.Failing() {
			c.Edge = is.Name
			if acks.Cover(c) {
				result.Events.Add(c)
			} else {
				result.Left.Add(c)
			}
		}
	}
	return result, changed
}

// nextAcks returns an edge's acknowledgements with those of its events with this code, or of all if that is empty.
// It drops those of events that have ended.
func nextAcks(now time.Time, e *fleet.Edge, code health.Code) (acks health.Acks, added bool) {
	events := slices.Concat(e.Conditions, e.Reported.List())
	spent := func(a health.Ack) bool { return !slices.ContainsFunc(events, health.Acks{a}.Cover) }
	acks = slices.DeleteFunc(slices.Clone(e.Acks), spent)
	open := events.Events(code).Filter(func(c health.Condition) bool { return !e.Acks.Cover(c) })
	for i, a := range open.Acks() {
		a.Until = ackUntil(now, e, open[i])
		acks = append(acks, a)
	}
	return acks, len(open) > 0
}

// ackUntil returns [health.Ack.Until]. It is zero where a late report is news: an absent edge may have had any
// trouble, and the operator must see the ledger's full loss, and each message to publish again.
func ackUntil(now time.Time, e *fleet.Edge, c health.Condition) time.Time {
	unheard := !e.Online || e.Reported != nil && e.Reported.Pending
	isLoss := c.Code == health.ExportLost || c.Code == health.ExportDamaged || c.Code == health.LostBelow || c.Code == health.DeliveryLost
	if unheard || c.Last.IsZero() || isLoss {
		return time.Time{}
	}
	ahead := e.Clock
	if c.Heard.IsZero() { // the figures have the hub's time, or the edge's with whole minutes corrected
		ahead = min(e.Clock-e.Clock.Round(time.Minute), 0)
	}
	uncertainty := e.RTT + time.Second // of e.Clock
	return now.Add(ahead - uncertainty).Truncate(time.Millisecond).UTC()
}

// rememberConditions dates the events that is reports by the hub's clock. It adds the losses that had shows,
// until their day is over: an edge that was restored or replaced no longer reports them.
func rememberConditions(now time.Time, had, is *fleet.Edge) {
	earlier, list := had.Reported.List(), slices.Clone(is.Reported.List())
	if is.Reported != nil && is.Reported.Pending && had.ID == is.ID {
		list = slices.Clone(earlier)
	}
	for i, c := range list {
		same := func(old health.Condition) bool {
			return old.Code == c.Code && old.Last.Equal(c.Last) && old.Count == c.Count
		}
		if j := slices.IndexFunc(earlier, same); j >= 0 {
			list[i].Heard = earlier[j].Heard
		} else if c.IsEvent() {
			list[i].Heard = fleet.Second(now)
		}
	}
	kept := earlier.Filter(func(c health.Condition) bool {
		return fleet.Outlasts(c, now) && !list.Has(c.Code) && !had.Acks.Cover(c)
	})
	list = append(list, kept...)
	if len(list) > 0 {
		is.Reported = &fleet.Reported{Conditions: list[:min(len(list), maxReported)]}
	}
}

// rememberAcks extends is.Acks. An event may be acknowledged from the hub's figures before the edge lists it.
// It then has the same time, but for the offset of the clocks.
func rememberAcks(had, is *fleet.Edge) {
	for _, c := range is.Reported.List().With(health.Link) {
		seen := func(a health.Ack) bool {
			last := c.Last.Add(-is.Clock.Round(time.Minute))
			return health.Acks{a}.Cover(c.Of(a.Object).Occurred(c.Count, last))
		}
		if !is.Acks.Cover(c) && slices.ContainsFunc(had.Acks, seen) {
			is.Acks = is.Acks.Add(health.List{c}.Acks())
		}
	}
}

// maxReported bounds an edge's reported and kept conditions.
const maxReported = 64

// sameKinds reports whether two descriptions of an edge have the same alarms.
func sameKinds(a, b *fleet.Edge) bool {
	sameCode := func(x, y health.Condition) bool { return x.Code == y.Code }
	return slices.EqualFunc(a.Conditions.Failing(), b.Conditions.Failing(), sameCode)
}

// ackNotice names the acknowledged events that still alarm at a linked edge. It adds the acknowledgements that a
// report has overtaken, while the grown event still lists their messages.
func ackNotice(e *fleet.Edge) (_ fleet.AckNotice, due bool) {
	owed := func(c health.Condition) bool { return !c.Acknowledged && e.Acks.Cover(c) }
	acks := e.Reported.List().Filter(owed).Acks()
	for _, a := range e.Acks {
		if slices.ContainsFunc(e.Reported.List(), a.Shortens) {
			acks = append(acks, a)
		}
	}
	return fleet.AckNotice{Account: e.Account, Edge: e.ID, Acks: acks}, e.Online && len(acks) > 0
}
