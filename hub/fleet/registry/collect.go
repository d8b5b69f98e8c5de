package registry

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// collectFor is how long a collection lasts, from the command or from a later swap.
const collectFor = 7 * 24 * time.Hour

// Collection lets a replaced or revoked device export and import for a while.
type Collection struct {
	Key   string    `json:"edge_id"`
	Until time.Time `json:"until"`
	// UntilFinalReport ends it earlier, when the device stops with nothing left.
	UntilFinalReport bool `json:"until_farewell,omitempty"`
}

// holds reports whether the device with that key is the edge's present one, and is not revoked.
func (d *Device) holds(key string) bool { return d.Key == key && d.Revoked.IsZero() }

// collects reports whether only a collection admits the device with that key.
func (d *Device) collects(key string, now time.Time) bool {
	return d.Collection.Key == key && now.Before(d.Collection.Until) && !d.holds(key)
}

// Collecting reports whether d.Collection is in force.
func (d *Device) Collecting(now time.Time) bool { return d.collects(d.Collection.Key, now) }

// collectionAfter returns the edge's collection once the device with that key has joined.
func (d *Device) collectionAfter(key string, now time.Time) Collection {
	switch c := d.Collection; {
	case c.Key == key || !now.Before(c.Until):
		return Collection{}
	case d.holds(c.Key):
		return Collection{Key: c.Key, Until: now.Add(collectFor)}
	default:
		return c
	}
}

// collectedPlan returns the part of the plan that two machines can run at once. The old one must not answer
// the shop's requests, overwrite the keys of the new one, or count the run time of a device that has moved there.
func (d *Device) collectedPlan() *plan.Plan {
	exports := slices.DeleteFunc(slices.Clone(d.Exports), func(x plan.Export) bool { return plan.HasKeys(x.Stream) || plan.HasKeys(x.To) })
	changed := d.Changed
	if d.Collection.Key != d.Key { // a revoked edge has no second machine
		for i := range exports {
			if plan.Hold(exports[i].Reduce) > 0 && changed.Before(d.Joined) { // run time counts up to a plan's change
				changed = d.Joined.UTC().Truncate(time.Millisecond)
			}
			exports[i].ExportSettings = exports[i].Collected()
		}
	}
	return &plan.Plan{Exports: exports, Imports: d.Imports, Budget: d.Budget, Linger: d.Linger, Clients: d.Clients, Changed: changed}
}

// CollectRequest begins or ends a collection.
type CollectRequest struct {
	Edge string `json:"edge"` // a name or a device key
	End  bool   `json:"end,omitempty"`
}

// Collected says what a [CollectRequest] has done.
type Collected struct {
	Name string `json:"name"`
	Collection
	Pending bool `json:"pending,omitempty"` // the device is not replaced yet
	Ended   bool `json:"ended,omitempty"`
}

// Collect begins or ends the collection of an edge's old device.
func (r *Registry) Collect(req CollectRequest, by admin.Caller) (done Collected, err error) {
	err = r.change(func(s *state, now time.Time) ([]Entry, error) {
		d, ok := s.devices.lookup(req.Edge)
		if !ok {
			d, ok = s.deviceOf(req.Edge)
		}
		if !ok {
			return nil, unknown(req.Edge)
		}
		var err error
		event := Event{By: by, Command: "collect"}
		if req.End {
			done = Collected{Name: d.Name, Key: d.Collection.Key, Until: now, Ended: true}
			if !d.endCollection(&event, now) {
				return nil, fmt.Errorf("no computer of %q is being collected: `hub edges history` shows when that has ended", d.Name)
			}
		} else {
			if d.Collection, err = s.newCollection(&d, req.Edge, now); err != nil {
				return nil, err
			}
			done = Collected{Name: d.Name, Collection: d.Collection, Pending: d.holds(d.Collection.Key)}
			event.add(d.Name, "+ collection of "+done.Key+" until "+day(done.Until))
		}
		return append(s.record(now, event), entry(deviceKey+d.Name, d)), nil
	})
	return done, err
}

// endCollection reports whether there was one, and adds its end to the event.
func (d *Device) endCollection(event *Event, now time.Time) bool {
	c := d.Collection
	d.Collection = Collection{}
	if now.Before(c.Until) {
		event.add(d.Name, "- collection of "+c.Key)
	}
	return now.Before(c.Until)
}

// newCollection returns the collection of the device that edge stands for, as d's name or as a key.
func (s *state) newCollection(d *Device, edge string, now time.Time) (Collection, error) {
	c := Collection{Key: edge, Until: now.Add(collectFor)}
	if edge == d.Name {
		c.Key = s.oldDevice(d, now)
	}
	switch {
	case c.Key == "":
		return c, fmt.Errorf("%q has no old computer that dials, or that was replaced in the last seven days: for a swap, run `hub edges replace` first; "+
			"otherwise start the old computer, or give its device key in place of the name", d.Name)
	case d.Collecting(now) && d.Collection.Key != c.Key:
		return c, d.collectionTaken()
	}
	if swap := s.invitedUntil(d.Name); d.holds(c.Key) && swap.After(c.Until) {
		c.Until = swap
	}
	return c, nil
}

func (d *Device) collectionTaken() error {
	return fmt.Errorf("another computer of %q is being collected until %s: end that first with `hub edges collect --end`", d.Name, day(d.Collection.Until))
}

// invitedUntil returns when the unused invitations for a name expire, or zero.
func (s *state) invitedUntil(name string) (until time.Time) {
	for _, hash := range s.unused.get(name) {
		if i := s.invitations.get(hash); i.Expires.After(until) {
			until = i.Expires
		}
	}
	return until
}

// oldDevice returns the key that a collection means by an edge's name, or "". It must not be that of a
// computer which was stolen long ago.
func (s *state) oldDevice(d *Device, now time.Time) string {
	switch {
	case !d.Revoked.IsZero() || len(d.Former) == 0 || s.invitedUntil(d.Name).After(now):
		return d.Key
	case d.Collecting(now):
		return d.Collection.Key
	}
	key := d.Former[0]
	m := s.strays[Stray{Code: health.RefusedDeviceRuns, Key: key, Name: d.Name}.id()]
	if s.nameOf(key) == d.Name && !m.Forgotten && (m.runs(now) || now.Sub(d.Joined) < collectFor) {
		return key
	}
	return ""
}

// CollectAs returns the name of a device's edge if a collection takes that for the device, and else the key.
func (r *Registry) CollectAs(key string) string {
	s := r.state.Load()
	if d := s.devices.get(s.nameOf(key)); s.oldDevice(&d, r.now()) == key {
		return d.Name
	}
	return key
}
