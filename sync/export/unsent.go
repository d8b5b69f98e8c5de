package export

import (
	"log/slog"

	"petiole/internal/jetstream"
)

// Unsent counts the messages and readings that no hub has acknowledged. It needs no configuration, and no
// export may run meanwhile.
func Unsent(e *jetstream.Engine) (n uint64) {
	states := meta{e.Meta(), lazyFileOf(e.Meta().Path())}
	defer states.Close()
	store := ledgerStore{states: states, log: slog.New(slog.DiscardHandler)}
	var records []*record
	for _, spec := range store.index() {
		r := store.read(&spec)
		records, n = append(records, r), n+r.Reducer.Readings.Open
	}
	for _, st := range e.Streams() {
		positions := map[string]uint64{} // by target
		for _, h := range st.Holds() {
			positions[h.To] = h.Through
		}
		for _, r := range records { // a stream that is exported by name may have no hold
			if l := r.find(st); l != nil && !l.Ended {
				positions[r.To] = max(positions[r.To], l.Through)
			}
		}
		for to, through := range positions {
			sent, _ := formerState(states, st.UID(), to)
			n += st.Tally(to, max(through, sent.Acknowledged()), false).Pending
		}
	}
	return n
}
