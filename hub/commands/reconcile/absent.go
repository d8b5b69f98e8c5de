package reconcile

import (
	"cmp"
	"slices"

	"petiole/hub/devices"
	"petiole/internal/fleet/book"
)

// maxAbsent bounds [book.Report.Absent], because anyone can dial a hub.
const maxAbsent = 5

// absent returns [book.Report.Absent]. Without it, the other edges would make the answer look complete.
func (s *Service) absent(req book.Request, blocks []book.Block) map[string]string {
	if s.Scope == nil {
		return nil
	}
	absent, matches := map[string]string{}, devices.Matcher(cmp.Or(req.Pattern, "*"), false)
	add := func(name, why string) {
		if len(absent) < maxAbsent && matches(name) {
			absent[name] = why
		}
	}
	for _, t := range s.Impact.Typos() {
		lacks := func(b book.Block) bool {
			return b.Account == t.Account && b.Stream == t.Stream && (!t.Diverted || !lists(b, t.Edge))
		}
		if t.Time.Before(req.Until) && slices.ContainsFunc(blocks, lacks) {
			add(t.Edge, t.Advice)
		}
	}
	for _, name := range Strangers(s.Scope, s.Registry) {
		if !slices.ContainsFunc(blocks, func(b book.Block) bool { return lists(b, name) }) {
			add(name, "the hub refuses it: see `hub edges`, and invite it again if the hub was restored")
		}
	}
	return absent
}

// Strangers returns the unverified names of the edges that the hub refuses because it does not know them.
func Strangers(scope Scope, registry *devices.Registry) (names []string) {
	for _, e := range scope.RefusedEdges() {
		if !e.BadLogin && registry.NameOf(e.ID) == "" {
			names = append(names, e.Name)
		}
	}
	return names
}

func lists(b book.Block, edge string) bool {
	_, found := slices.BinarySearchFunc(b.Shops, edge, func(s book.Shop, edge string) int { return cmp.Compare(s.Edge, edge) })
	return found
}
