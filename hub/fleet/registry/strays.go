package registry

import (
	"errors"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// Stray is a machine that has an edge's key, and cannot deliver its messages. It may dial only once an
// hour. So the registry remembers it, for all nodes and through restarts.
type Stray struct {
	Code    health.Code `json:"code"` // RefusedDeviceRuns, NameConflict, StoreCopied, or StrangerRefused if it is forgotten
	Key     string      `json:"edge_id"`
	Name    string      `json:"name"` // in a conflict, the one that the machine claims
	Addr    string      `json:"addr,omitempty"`
	Version string      `json:"version,omitempty"`
	First   time.Time   `json:"first,omitzero"`
	Last    time.Time   `json:"last,omitzero"`
	// Forgotten says that the operator has given up a revoked, replaced or unknown device. It raises no more alarms.
	Forgotten bool `json:"forgotten,omitempty"`
}

// strayKey is the key prefix of strays.
const strayKey = "stray/"

const (
	strayLasts = 2 * time.Hour   // after its last dial
	strayPause = 5 * time.Minute // between two writes of one stray
	// conflictAfter is how long a conflict must last. A renamed edge may dial once more under its old name.
	conflictAfter = 30 * time.Second
	maxStrays     = 4096
)

func (m Stray) id() string { return string(m.Code) + "/" + m.Key + "/" + m.Name }

func (m Stray) runs(now time.Time) bool { return now.Sub(m.Last).Abs() < strayLasts }

func (m Stray) confirmed() bool {
	return m.Code != health.NameConflict || m.Last.Sub(m.First) >= conflictAfter
}

// seeStray returns the change that records a dial, if one is due.
func (s *state) seeStray(m Stray, now time.Time) []Entry {
	before, known := s.strays[m.id()]
	m.First, m.Last, m.Forgotten = now, now, before.Forgotten
	if before.runs(now) {
		m.First = before.First
	}
	if now.Sub(before.Last).Abs() < strayPause && m.confirmed() == before.confirmed() || !known && s.crowded(now) {
		return nil
	}
	return []Entry{entry(strayKey+m.id(), m)}
}

// crowded reports whether the registry has no room for another stray.
func (s *state) crowded(now time.Time) bool {
	return len(s.strays) >= maxStrays && len(s.dropEndedStrays(now)) == 0
}

func (s *state) dropStrays(matches func(Stray) bool) (changes []Entry) {
	for id, m := range s.strays {
		if matches(m) {
			changes = append(changes, Entry{Key: strayKey + id})
		}
	}
	return changes
}

func (s *state) dropEndedStrays(now time.Time) []Entry {
	return s.dropStrays(func(m Stray) bool {
		staysForgotten := m.Forgotten && (s.nameOf(m.Key) != "" || m.Code == health.StrangerRefused)
		return !m.runs(now) && !staysForgotten
	})
}

// dropFixedStrays ends the alarms that a join fixes. Other copies of that key are still refused.
func (s *state) dropFixedStrays(key, name string) []Entry {
	return s.dropStrays(func(m Stray) bool {
		if m.Code != health.NameConflict {
			return m.Key == key
		}
		return m.Name == name || m.Key == key && s.nameOf(key) == name
	})
}

// Strays returns the machines that have dialed within the last two hours, and the keys of the forgotten ones.
func (r *Registry) Strays() (running []Stray, forgotten []string) {
	s, now := r.state.Load(), r.now()
	for _, id := range slices.Sorted(maps.Keys(s.strays)) {
		m := s.strays[id]
		if m.Forgotten {
			forgotten = append(forgotten, m.Key)
		}
		if m.runs(now) && m.confirmed() {
			running = append(running, m)
		}
	}
	return running, forgotten
}

// NameOf returns the name of the edge that has or had a device key, or "".
func (r *Registry) NameOf(key string) string { return r.state.Load().nameOf(key) }

// Strangers returns those of the refused edges that the hub does not know, and that the operator has not forgotten.
// Their names are unverified.
func (r *Registry) Strangers(refused []fleet.Edge) (list []Stray) {
	_, forgotten := r.Strays()
	seen := map[string]bool{} // each node of a cluster lists its own refusals
	for i := range refused {
		e := &refused[i]
		unknown := !e.BadLogin && r.NameOf(e.ID) == ""
		if unknown && !seen[e.ID] && !slices.Contains(forgotten, e.ID) {
			seen[e.ID] = true
			list = append(list, Stray{Code: health.StrangerRefused, Key: e.ID, Name: e.Name})
		}
	}
	return list
}

// NoteStray records a machine that the hub has admitted, but that cannot deliver.
func (r *Registry) NoteStray(m Stray) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		// An original that takes its name back may dial before it has read its new join file. It then sees the
		// traces of the copy once more.
		if d := s.devices.get(m.Name); d.Renamed && now.Sub(d.Joined).Abs() < conflictAfter {
			return nil, nil
		}
		return append(s.dropEndedStrays(now), s.seeStray(m, now)...), nil
	})
}

// Forget ends the alarms of strays, and records the event. Only a revoked, replaced or unknown device stays
// forgotten when it dials again: it may be stolen, and never stop.
func (r *Registry) Forget(strays []Stray, event Event) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		adds := slices.ContainsFunc(strays, func(m Stray) bool { return m.Code == health.StrangerRefused })
		if adds && len(s.strays)+len(strays) > maxStrays/2 { // the rest is for the owner's machines
			return nil, errors.New("the hub cannot remember so many unknown edges: block their addresses in a firewall")
		}
		changes := s.record(now, event)
		for _, m := range strays {
			change := Entry{Key: strayKey + m.id()}
			if m.Code == health.RefusedDeviceRuns || m.Code == health.StrangerRefused {
				change = entry(change.Key, Stray{Code: m.Code, Key: m.Key, Name: m.Name, Forgotten: true})
			}
			changes = append(changes, change)
		}
		return changes, nil
	})
}

// DistinctName is how the list shows a stray beside the edge of its name.
func (m Stray) DistinctName() string {
	switch m.Code {
	case health.RefusedDeviceRuns:
		return m.Name + " (revoked)"
	case health.StoreCopied:
		return m.Name + " (copied)"
	}
	return m.Name + " (refused)"
}
