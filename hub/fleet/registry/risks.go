package registry

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// RiskyChange is an effect of a change that its author probably did not mean. It is stored together with the change.
type RiskyChange struct {
	Code    health.Code `json:"code"`
	Edge    string      `json:"edge,omitempty"` // empty if the hub has ended the last sink of Export.To
	Account string      `json:"account,omitempty"`
	Export  plan.Export `json:"export"` // without its settings, but for the prefix of [health.ExportFiltered]
	Time    time.Time   `json:"time,omitzero"`

	// These describe [health.ExportUnread]. [health.ExportFiltered] has only a Reader.
	From   string `json:"from,omitempty"`        // the stream that has readers
	Others bool   `json:"from_others,omitempty"` // other edges fill it, and this one did not
	Reader string `json:"reader,omitempty"`      // one of its readers, such as "the table sales"
	Had    uint64 `json:"had_msgs,omitempty"`    // the messages of Export.To before the change

	// These describe [health.SubjectsShared], which has no Export.
	Shared string `json:"shared,omitempty"`      // such as "prefix shops.7"
	With   string `json:"shared_with,omitempty"` // one of the other edges

	Offline bool `json:"offline,omitempty"` // the edge had no link at the change
}

// Same reports whether both risky changes have one cause.
func (h *RiskyChange) Same(other RiskyChange) bool {
	return h.Code == other.Code && h.Edge == other.Edge && h.Account == other.Account && h.Shared == other.Shared && h.Export.String() == other.Export.String()
}

// maxRiskyChanges is how many risky changes are kept for one edge. The oldest give way.
const maxRiskyChanges = 32

// RiskyChanges returns the stored risky changes, sorted by edge. Some may have been fixed.
func (r *Registry) RiskyChanges() []RiskyChange { return r.state.Load().fleet.allRiskyChanges() }

func (f *fleetState) allRiskyChanges() (all []RiskyChange) {
	for _, name := range slices.Sorted(maps.Keys(f.riskyChanges)) {
		all = append(all, f.riskyChanges[name]...)
	}
	return all
}

// setRiskyChanges returns the changes that make all the stored risky changes. Of two with one cause it keeps the first.
func (f *fleetState) setRiskyChanges(all []RiskyChange) (changes []Entry) {
	next := map[string][]RiskyChange{}
	for _, h := range all {
		if !slices.ContainsFunc(next[h.Edge], h.Same) {
			next[h.Edge] = append(next[h.Edge], h)
		}
	}
	for name := range f.riskyChanges {
		if next[name] == nil {
			changes = append(changes, Entry{Key: riskyChangesKey + name})
		}
	}
	for name, list := range next {
		if !reflect.DeepEqual(list, f.riskyChanges[name]) {
			changes = append(changes, entry(riskyChangesKey+name, list[max(len(list)-maxRiskyChanges, 0):]))
		}
	}
	return changes
}

// EditRiskyChanges replaces the stored risky changes by the result of edit, which may modify its argument.
func (r *Registry) EditRiskyChanges(edit func([]RiskyChange) []RiskyChange) error {
	return r.change(func(s *state, _ time.Time) ([]Entry, error) {
		return s.fleet.setRiskyChanges(edit(s.fleet.allRiskyChanges())), nil
	})
}

// Among reports whether one of the events stands for the risky change, or for a later one of its kind.
func (h *RiskyChange) Among(events health.List) bool {
	return slices.ContainsFunc(events, func(c health.Condition) bool {
		return c.Code == h.Code && !h.Time.Truncate(time.Millisecond).After(c.Last)
	})
}
