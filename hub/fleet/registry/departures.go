package registry

import (
	"maps"
	"time"

	"petiole/internal/fleet/names"
)

// departureKey is followed by a device key. The value is when that device joined another cluster, whose claim
// ends while it is unreachable, and when the device moves on.
const departureKey = "departure/"

// Departures says, by device key, when devices of this cluster joined another. It does not block.
func (r *Registry) Departures() map[string]time.Time {
	s := r.state.Load()
	all := r.departures(s)
	if !maps.EqualFunc(all, s.departures, time.Time.Equal) {
		go r.SaveDepartures() // an earlier attempt has failed, or a device has returned
	}
	return all
}

// departures joins the saved departures with those that the other clusters show now.
func (r *Registry) departures(s *state) map[string]time.Time {
	all := map[string]time.Time{}
	add := func(key string, at time.Time) {
		d, known := s.deviceOf(key)
		if returned := d.Key == key && d.Joined.After(at); known && !returned && at.After(all[key]) {
			all[key] = at
		}
	}
	for key, at := range s.departures {
		add(key, at)
	}
	if r.names != nil {
		for _, c := range r.names.Elsewhere() {
			if c.Kind == names.Invited {
				add(c.Holder, time.Unix(0, c.Since))
			}
		}
	}
	return all
}

// SaveDepartures stores what [Registry.Departures] returns. After an error, that method tries again.
func (r *Registry) SaveDepartures() {
	if len(r.departureChanges(r.state.Load())) > 0 {
		_ = r.change(func(s *state, _ time.Time) ([]Entry, error) { return r.departureChanges(s), nil })
	}
}

func (r *Registry) departureChanges(s *state) (changes []Entry) {
	all := r.departures(s)
	for key := range s.departures {
		if all[key].IsZero() {
			changes = append(changes, Entry{Key: departureKey + key})
		}
	}
	for key, at := range all {
		if !at.Equal(s.departures[key]) {
			changes = append(changes, entry(departureKey+key, at.UTC()))
		}
	}
	return changes
}
