package export

import (
	"encoding/json"
	"log/slog"
	"slices"

	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// An export may leave a stream to a rule, and return later. A hub that then loses the export's earlier
// messages fetches the stream again from before the rule. The readings in between must not follow their
// results, so the export keeps a list of them, and sends them as gaps. The list also has the backlog
// that other exports have taken from a capture stream; see kept.go.

func reducedKey(uid exportdata.UID, to string) string { return "ceded/" + Key(uid, to) }

// LoadReduced returns [State.Reduced].
func LoadReduced(states StateStore, uid exportdata.UID, to string) (Repeats, error) {
	return loadList(states, reducedKey(uid, to))
}

// noteReduced adds a range that an export has ceded to its list, if a rule has read in that range,
// or src is a retired capture stream.
func noteReduced(states StateStore, src Source, to string, ceded storage.Span, log *slog.Logger) error {
	var history ruleHistory
	_, _ = (&ledgerStore{states: states, log: log}).get(historyKey, &history) // get logs the error
	if !wasHandedOver(src) && !slices.ContainsFunc(history.of(src, states), func(s span) bool { return s.Through >= ceded.First }) {
		return nil
	}
	list, _ := LoadReduced(states, src.UID(), to) // a damaged list is replaced
	earlier := slices.DeleteFunc(list.Spans, func(s storage.Span) bool { return s.First >= ceded.First })
	if n := len(earlier); n > 0 {
		earlier[n-1].Last = min(earlier[n-1].Last, ceded.First-1)
	}
	list.Spans = append(earlier[max(0, len(earlier)-maxHistory):], ceded)
	return saveReduced(states, src.UID(), to, &list)
}

func saveReduced(states StateStore, uid exportdata.UID, to string, list *Repeats) error {
	encoded, _ := json.Marshal(list) // numbers always encode
	return states.Put(reducedKey(uid, to), encoded)
}

// countReduced returns how many stored messages of the export are in s.Reduced, between the sequences
// after and through.
func (s *State) countReduced(src Source, after, through uint64) (n uint64) {
	filter := subjectFilter{only: s.Only}
	for _, reduced := range s.Reduced.Spans {
		first, last := max(reduced.First, after+1), min(reduced.Last, through)
		if first > last {
			continue
		}
		_ = storage.RangeIntact(src, first, func(m storage.Message) bool { // the cursor reports errors
			if m.Seq <= last && filter.takes(m.Subject) {
				n++
			}
			return m.Seq < last
		})
	}
	return n
}

// crossedReduced counts the reduced readings between the ledger's position and that of a decision. The
// export is going to pass those behind again, and has passed those ahead without hearing of it.
func (x *Ledger) crossedReduced(d *Decision) (behind, ahead uint64) {
	var src Source
	var had uint64
	x.with(func(l *streamLedger) { src, had = l.src, l.Through })
	if src == nil {
		return 0, 0
	}
	return d.State.countReduced(src, d.Next-1, had), d.State.countReduced(src, had, d.Next-1)
}

// catchUp is [streamLedger.catchUp], but does not count as stored what other exports have sent.
func (ls *Ledgers) catchUp(r *record, l *streamLedger, through uint64, t *StreamTally) {
	if wasHandedOver(l.src) {
		state := State{Only: l.Only}
		state.Reduced, _ = LoadReduced(ls.store.states, l.src.UID(), r.To) // the exporter reports errors
		l.skip(min(state.countReduced(l.src, l.Through, through), uint64(max(l.missing(t.Pending), 0))))
	}
	l.catchUp(through, t)
}
