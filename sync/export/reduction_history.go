package export

import (
	"encoding/json"
	"slices"
)

// A rule's positions belong to its derived stream. Before a rule gives up subjects, they are copied to
// the edge's history. So no later rule reduces those readings again, whatever its destination.

const (
	historyKey = "reduced" // the key of a [ruleHistory] in the StateStore
	maxHistory = 256       // entries; the oldest give way
)

// ruleHistory lists the readings that rules have reduced and given up, oldest first.
type ruleHistory []reducedSpan

type reducedSpan struct {
	UID string `json:"uid"`
	span
}

// add returns h with the readings up to p, and reports whether it lacked some.
func (h ruleHistory) add(p position) (ruleHistory, bool) {
	same := func(s reducedSpan) bool { return s.UID == p.UID && slices.Equal(s.Only, p.Only) }
	if i := slices.IndexFunc(h, same); p.Through == 0 || i >= 0 && h[i].Through >= p.Through {
		return h, false
	}
	h = append(slices.DeleteFunc(h, same), reducedSpan{p.UID, span{Only: p.Only, Through: p.Through}})
	return h[max(0, len(h)-maxHistory):], true
}

// of returns the reduced readings of src, also those that it shares with other streams since its restore.
func (h ruleHistory) of(src Source, states StateStore) (list []span) {
	for _, s := range h {
		if s.UID != uidOf(src) {
			s.Through = sharedWith(src, parseUID(s.UID), s.Through, states, forRules).Through
		}
		if s.Through > 0 {
			list = append(list, s.span)
		}
	}
	return list
}

// remember adds the positions to the stored history. The ledgers must not be open.
func (s *ledgerStore) remember(positions []position) error {
	if len(positions) == 0 {
		return nil
	}
	var h ruleHistory
	_, _ = s.get(historyKey, &h) // get logs the error
	changed := false
	for _, p := range positions {
		var added bool
		h, added = h.add(p)
		changed = changed || added
	}
	if !changed {
		return nil
	}
	encoded, _ := json.Marshal(h) // strings and numbers always encode
	return s.states.Put(historyKey, encoded)
}
