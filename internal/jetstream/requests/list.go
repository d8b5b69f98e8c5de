package requests

import (
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Page returns one page of a list.
func Page[T any](list []T, offset, limit int) ([]T, api.Paged) {
	offset = min(max(offset, 0), len(list))
	p := api.Paged{Total: len(list), Offset: offset, Limit: limit}
	return list[offset:min(offset+limit, len(list))], p
}

// Selects reports whether a subject filter selects a stream. An empty filter selects all streams.
func Selects(filter string, cfg *api.StreamConfig) bool {
	if filter == "" {
		return true
	}
	set := cfg.Intake()
	if cfg.Import != nil {
		set.Subjects = cfg.ImportedSubjects()
	}
	if home := cfg.Bucket(); len(set.Subjects) == 0 && home != "" { // a key-value bucket or object store that only edges write to has no subjects, but clients look it up by subject
		set.Subjects = []string{home + ">"}
	}
	return subject.Valid(filter) && set.Overlaps(subject.SetOf(filter))
}

// maxDeleted limits the number of deleted sequences in a response. The limit is needed because an
// edge's export can leave arbitrarily large gaps in a stream.
const maxDeleted = 4 << 20

// Deleted lists the individual sequences in a stream's gaps, but no more than maxDeleted of them.
func Deleted(gaps []storage.Span) []uint64 { return sequences(gaps, maxDeleted) }

// sequences returns the sequences in spans, up to max of them. It may change spans.
func sequences(spans []storage.Span, max uint64) []uint64 {
	n := uint64(0)
	for i := range spans {
		spans[i].Last = min(spans[i].Last, spans[i].First+(max-n)-1)
		n += spans[i].Len()
		if n == max {
			spans = spans[:i+1]
			break
		}
	}
	seqs := make([]uint64, 0, n)
	for _, s := range spans {
		for seq := s.First; seq <= s.Last; seq++ {
			seqs = append(seqs, seq)
		}
	}
	return seqs
}

// State converts a store's state to its API form. Clients expect first sequence 0 for a stream that
// never had a message.
func State(st *storage.State, consumers int) api.StreamState {
	doc := api.StreamState{
		Msgs: st.Msgs, Bytes: st.Bytes, FirstSeq: st.First, LastSeq: st.Last,
		FirstTime: Time(st.FirstTime), LastTime: Time(st.LastTime),
		NumSubjects: st.Subjects, NumDeleted: int(st.Deleted), Consumers: consumers,
	}
	if st.Last == 0 && st.Msgs == 0 {
		doc.FirstSeq = 0
	}
	return doc
}
