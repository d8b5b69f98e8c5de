package imports

import (
	"math"
	"math/bits"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/storage"
)

// Unprocessed counts the messages of the import s that its consumers, mirrors and sources still need.
func (s *Import) Unprocessed() (uint64, error) {
	return s.unprocessed(Continuity{}, nil, s.readers(Continuity{}, s.localCopies()))
}

// unprocessed counts the messages that a reader has not finished and that the rebuilt import next lacks:
// those after the shared history, and those that its filter does not select. Without readers, all
// that a restore takes from a plain stream count. next is nil for a removal.
func (s *Import) unprocessed(c Continuity, next *Import, readers []reader) (n uint64, err error) {
	st, cfg := s.replica.Store.State(), s.replica.Config()
	if len(readers) == 0 && (!c.Restored || cfg.ImportsBucket()) {
		return 0, nil
	}
	filter, oldFilter := ">", s.filter()
	if next != nil {
		filter = next.filter()
	}
	done, after := min(st.Last, finished(readers)), c.Shared
	beyond := min(c.Shared, finishedBeyond(readers, filter)) // like after, for the readers that want more than filter
	if !subject.Subset(oldFilter, filter) {
		after = min(after, done)
	}
	if after >= st.Last {
		return 0, nil
	}
	if len(readers) > 0 {
		after = max(after, done)
	}
	if from := max(after, beyond); cfg.GaveUp() && from+1 < st.First { // only sequences are left of these messages, so the count may be too high
		n = st.First - 1 - from
		if from < c.Shared {
			refetched, err := next.count(oldFilter, from, min(st.First-1, c.Shared))
			if err != nil {
				return 0, err
			}
			n -= refetched
		}
	}
	err = s.replica.View(func(store storage.Store, _ sync.Locker) error {
		return storage.RangeIntact(store, after+1, func(m storage.Message) bool {
			stays := m.Seq <= c.Shared && subject.Matches(filter, m.Subject)
			if !stays && needed(readers, &m) {
				n++
			}
			return true
		})
	})
	return n, err
}

// count returns the number of messages that match filter, with sequences in (after, through].
func (s *Import) count(filter string, after, through uint64) (n uint64, err error) {
	err = s.replica.View(func(store storage.Store, _ sync.Locker) error {
		return storage.RangeIntact(store, after+1, func(m storage.Message) bool {
			if m.Seq <= through && subject.Matches(filter, m.Subject) {
				n++
			}
			return m.Seq < through
		})
	})
	return n, err
}

// filterLoss counts what a change of the filter would take from the readers of s. After an error it
// returns no messages, so that no loss is taken back.
func (s *Import) filterLoss(from, to string, through uint64, readers []reader) api.FilterLoss {
	loss, done := api.FilterLoss{From: from, To: to, Through: through, Readers: len(readers)}, through
	for _, r := range readers {
		done = min(done, r.Finished())
	}
	if subject.Subset(from, to) || s.replica.View(func(store storage.Store, _ sync.Locker) error {
		return storage.RangeIntact(store, done+1, func(m storage.Message) bool {
			if m.Seq <= through && subject.Matches(from, m.Subject) && !subject.Matches(to, m.Subject) {
				before := loss.Needs
				for _, r := range readers {
					if r.Unfinished(m.Seq, m.Subject) {
						loss.Needs++
					}
				}
				loss.Msgs += min(loss.Needs-before, 1)
			}
			return m.Seq < through
		})
	}) != nil {
		return api.FilterLoss{}
	}
	return loss
}

// CountExpired counts the messages in spans that a consumer, or a mirror or source on this server, has not finished.
// The limits of the hub's stream have removed them, and the import s is about to follow. unseen is the number
// of further messages that have not reached s at all.
func (s *Import) CountExpired(spans []storage.Span, unseen uint64) error {
	if len(spans) == 0 && unseen == 0 {
		return nil
	}
	readers := certainReaders(s.readers(Continuity{}, s.localCopies()))
	n, done := s.wanted(readers, unseen), finished(readers)
	spans = slices.DeleteFunc(spans, func(span storage.Span) bool { return span.Last <= done })
	if err := s.eachIn(spans, func(m *storage.Message) {
		if needed(readers, m) {
			n++
		}
	}); err != nil || n == 0 {
		return err
	}
	return s.update(func(cfg *api.StreamConfig) {
		local := &cfg.Import.Local
		local.AddLost(n, time.Now())
		if bits.Len64(local.Lost) > bits.Len64(local.Lost-n) {
			s.log().Error("the limits of the hub's stream have removed messages that an import's readers had not processed; raise the limits, and publish the messages again",
				"stream", s.replica.ID.String(), "messages", local.Lost)
		}
	})
}

// wanted returns n if one of readers may have wanted that many messages whose subjects are unknown, and otherwise 0.
func (s *Import) wanted(readers []reader, n uint64) uint64 {
	subjects := s.replica.Config().ImportedSubjects()
	if slices.ContainsFunc(readers, func(r reader) bool {
		return len(r.Filters()) == 0 || len(subjects) == 0 || subject.AnyOverlap(r.Filters(), subjects)
	}) {
		return n
	}
	return 0
}

// expiredMeanwhile counts the unfinished messages of the shared history that the rebuilt import next lacks
// because of the hub's limits. [Import.unprocessed] takes them for present.
func (s *Import) expiredMeanwhile(c Continuity, next *Import, all []reader) (uint64, error) {
	readers, filter := certainReaders(all), next.filter()
	n, done, last := next.wanted(readers, c.Unseen), finished(readers), min(max(c.ExpiredBelow, 1)-1, c.Shared)
	if done >= last {
		return n, nil
	}
	if s.replica.Config().GaveUp() { // only sequences are left of these messages, so the count may be too high
		givenUp := min(last, max(s.replica.Store.State().First, 1)-1)
		if !subject.Subset(s.filter(), filter) {
			givenUp = min(givenUp, finishedBeyond(all, filter))
		}
		n += givenUp - min(givenUp, done)
	}
	err := s.eachIn([]storage.Span{{First: done + 1, Last: last}}, func(m *storage.Message) {
		damaged := slices.ContainsFunc(c.HubLost, func(l storage.Span) bool { return l.First <= m.Seq && m.Seq <= l.Last })
		if !damaged && subject.Matches(filter, m.Subject) && needed(readers, m) {
			n++
		}
	})
	return n, err
}

// processedAfter counts the messages after the sequence shared that a consumer of the import s has finished.
func (s *Import) processedAfter(shared uint64, readers []reader) (n uint64, err error) {
	err = s.eachIn([]storage.Span{{First: shared + 1, Last: math.MaxUint64}}, func(m *storage.Message) {
		if slices.ContainsFunc(readers, func(r reader) bool {
			c, ok := r.(*consumer.Machine)
			return ok && processes(c.Config()) && c.Passed(m) && !c.Unfinished(m.Seq, m.Subject)
		}) {
			n++
		}
	})
	return n, err
}
