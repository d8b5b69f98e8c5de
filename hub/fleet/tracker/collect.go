package tracker

import (
	"cmp"
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/rule"
	"petiole/sync/reduce"
)

// A collected device has a row of its own. Its counts pass to the new device when the collection ends.

// collection describes such a device.
type collection struct {
	name      string // of its row
	successor id
	shop      *registry.Device
	succeeded bool // the successor has a row; until then this one stands for the shop
}

// oldSuffix ends the name under which a collected device is listed.
const oldSuffix = " (old)"

// collectedStanding returns the standing of the device that d collects. next is d's present device.
func collectedStanding(d *registry.Device, next id) standing {
	c := &collection{name: d.Name, successor: next, shop: d}
	if d.Collection.Key != d.Key {
		c.name += oldSuffix // metrics and alerts keep the plain name for the new device
	}
	collected := id{next.account, d.Collection.Key}
	return standing{revoked: cmp.Or(d.Revoked, d.Joined), imports: d.Imports, id: collected, joined: d.Joined, collected: c}
}

// revokedAt returns [fleet.Edge.Revoked]. A collected device may be switched off once it has delivered.
func (s standing) revokedAt(e *fleet.Edge) time.Time {
	if s.collected != nil && (e.Online || !s.collected.succeeded || e.Unsent() > 0) {
		return time.Time{}
	}
	return s.revoked
}

// separateCollected names the rows of collected devices, and takes their counts out of their successors'.
// The successors must watch their sources from now on.
func (t *Tracker) separateCollected(now time.Time, invited map[id]standing) {
	for at, s := range invited {
		e := t.edges[at]
		if s.collected == nil || e == nil || e.gone {
			continue
		}
		next := t.edges[s.collected.successor]
		e.edge.Name, s.collected.succeeded = s.collected.name, next != nil
		reported := slices.ContainsFunc(e.exports, func(x fleet.Export) bool { return !x.Inferred })
		if next != nil && reported {
			next.disinherit(at.device)
		}
		if next != nil && next != e {
			next.edge.AwaitSources(now, &e.edge)
			next.edge.InheritClients(now, &e.edge)
		}
	}
}

// swapGrace is how long a linked device may take to apply the plan of its collection.
const swapGrace = time.Minute

// reportOverlaps raises an event if a collected device has held its last values while its successor has counted too.
// A device stops that when it gets the plan of its collection, so this concerns one that had no link at the swap.
// The same holds for the late deaths of Sparkplug nodes.
func (t *Tracker) reportOverlaps(now time.Time, invited map[id]standing) {
	for at, s := range invited {
		e := t.edges[at]
		if s.collected == nil || s.collected.successor == at || e == nil {
			continue
		}
		if awayAtSwap := !e.absence.to.IsZero() && e.absence.from.Before(s.joined); !awayAtSwap {
			continue
		}
		absence, shop := e.absence, s.collected.shop
		for i := range e.edge.Exports {
			x := &e.edge.Exports[i]
			if !x.Raw() {
				continue
			}
			e.absence = gap{} // the report has arrived
			if overlap := heldAfterJoin(shop, x, absence.to); overlap > swapGrace {
				t.o.RecordEvent(health.ExportSurplus.New("the old computer of %q had no link at the swap, so both computers may have counted run time for %s after %s: "+
					"correct the summaries of that time in %s, and run `hub ack`", shop.Name, fleet.Span(overlap), s.joined.UTC().Format(time.DateTime+" MST"), x.Target()).
					Of(objectOf(&e.edge, shop.Name)).Occurred(1, now))
			}
			if mayBlankTags(shop, x, absence.to) {
				object := objectOf(&e.edge, shop.Name)
				object.Part = "sparkplug"
				t.o.RecordEvent(health.ExportSurplus.New("the old computer of %q has not learnt of the swap in time, so its deaths may have made the tags of connected Sparkplug nodes null in %s: "+
					"request a rebirth of those nodes once they have all left it, and run `hub ack`", shop.Name, x.Target()).Of(object).Occurred(1, now))
			}
		}
	}
}

// heldAfterJoin returns for how long an old computer may have counted run time after its successor's join, if it had
// no link until back. Its count ends at the join unless a reading, a summary or a change of the plan came in between.
func heldAfterJoin(shop *registry.Device, x *fleet.Export, back time.Time) time.Duration {
	r, err := rule.Parse(shop.RuleFor(x.Target()))
	if err != nil || r.Hold == 0 {
		return 0
	}
	stillOpen := reduce.PeriodEnd(r, shop.Joined.UnixNano()) > back.Add(swapGrace).UnixNano()
	if stillOpen && !x.LastMessage.After(shop.Joined) && !shop.Changed.After(shop.Joined) {
		return 0
	}
	return min(back.Sub(shop.Joined), x.LastMessage.Add(r.Hold).Sub(shop.Joined))
}

// redialGrace is how long a linked device may take to connect again after a swap.
const redialGrace = 15 * time.Second

// mayBlankTags reports whether an old computer may have dated a Sparkplug node's death after that node's birth at its
// successor, if it had no link until back.
func mayBlankTags(shop *registry.Device, x *fleet.Export, back time.Time) bool {
	r, err := rule.Parse(shop.RuleFor(x.Target()))
	if err != nil || r.Read != rule.Sparkplug || !r.Changes {
		return false
	}
	return back.Sub(shop.Joined) > redialGrace && x.LastMessage.After(shop.Joined)
}

// disinherit undoes [entry.inherit] for a device that reports its counts itself again.
func (e *entry) disinherit(device string) {
	for j := range e.exports {
		x := &e.exports[j]
		i := slices.IndexFunc(x.Replaced, func(m fleet.Replaced) bool { return m.ID == device })
		if i < 0 || x.Carried == nil {
			continue
		}
		part := &x.Replaced[i].Ledger
		x.SetLedger(without(x.Counts(), part))
		x.Carried = new(without(*x.Carried, part))
		x.Replaced = slices.Delete(slices.Clone(x.Replaced), i, i+1) // earlier reports share the slice
		e.show(x)
		e.wrote = time.Time{} // force a write
	}
}
