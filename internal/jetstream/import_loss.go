package jetstream

import (
	"slices"
	"sync"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/subject"
	"petiole/storage"
)

// importReader is a consumer, a mirror or a source that has to process an import's messages.
type importReader interface {
	// Finished returns a sequence up to which the reader needs no message.
	Finished() uint64
	// Unfinished reports whether the reader still needs a message.
	Unfinished(seq uint64, subj string) bool
}

// copyReader is a mirror or a source on this server. Its consumer may be far ahead of what it has
// stored, so only its stored position counts.
type copyReader struct {
	through uint64
	filters []string
}

func (c copyReader) Finished() uint64 { return c.through }

func (c copyReader) Unfinished(seq uint64, subj string) bool {
	return seq > c.through && (len(c.filters) == 0 || slices.ContainsFunc(c.filters, func(f string) bool { return subject.Matches(f, subj) }))
}

// readers returns the import's durable consumers, and its mirrors and sources. streams are all the
// streams of this server.
func (s *Stream) readers(streams map[catalog.ID]*Stream) (list []importReader) {
	s.replica.Lock()
	for _, r := range s.replica.Consumers.All() {
		if cfg := r.Machine.Config(); cfg.Durable != "" || cfg.ForCopy() && s.acc.Listens(cfg.DeliverSubject, cfg.DeliverGroup) {
			list = append(list, r.Machine.Clone())
		}
	}
	s.replica.Unlock()
	for _, other := range streams {
		for _, src := range other.replica.Config().Origins() {
			if src.External != nil || src.Name != s.Name() || other.Account() != s.Account() {
				continue
			}
			if pos := other.CopyPosition(src); pos.Stop == 0 {
				list = append(list, copyReader{max(pos.Through, max(src.OptStartSeq, 1)-1), src.Filters()})
			}
		}
	}
	return list
}

// unprocessed counts the messages that a reader has not finished and that the rebuilt import lacks:
// those after the shared history, and those that its filter does not select. Without readers, all
// that a restore takes from a plain stream count.
func (s *Stream) unprocessed(c Continuity, filter string, readers []importReader) (n uint64, _ error) {
	st, cfg := s.State(), s.replica.Config()
	if len(readers) == 0 && (!c.Same || cfg.ImportsBucket()) {
		return 0, nil
	}
	done := st.Last
	for _, r := range readers {
		done = min(done, r.Finished())
	}
	after := c.Shared
	if filter != "" && filter != cfg.Mirror.FilterSubject {
		after = min(after, done)
	}
	if after >= st.Last {
		return 0, nil
	}
	if cfg.GaveUp() { // only sequences are left of these messages, so the count may be too high
		n = st.First - 1 - min(st.First-1, max(done, c.Shared))
	}
	err := s.View(func(store storage.Store, _ sync.Locker) error {
		return storage.RangeIntact(store, after+1, func(m storage.Message) bool {
			stays := m.Seq <= c.Shared && subject.Matches(filter, m.Subject)
			if !stays && (len(readers) == 0 || slices.ContainsFunc(readers, func(r importReader) bool { return r.Unfinished(m.Seq, m.Subject) })) {
				n++
			}
			return true
		})
	})
	return n, err
}
