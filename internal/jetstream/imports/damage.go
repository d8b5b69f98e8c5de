package imports

import (
	"slices"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/storage"
)

// Damage is not a removal. An import that loses a message is rebuilt, and its consumers get the
// message then. A message that the hub loses stays until it expires or the import is rebuilt, and then counts as lost.

// MarkDamage records in the import s that it has lost messages to damage, if it has. It reports
// whether the mark is new.
func (s *Import) MarkDamage() (bool, error) {
	if s.replica.Config().Import.Local.Damaged || len(s.replica.Lost(0)) == 0 {
		return false, nil
	}
	if err := s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.Damaged = true }); err != nil {
		return false, err
	}
	return true, nil
}

// eachIn calls fn for the intact messages in spans.
func (s *Import) eachIn(spans []storage.Span, fn func(*storage.Message)) error {
	return s.replica.View(func(store storage.Store, _ sync.Locker) error {
		for _, span := range spans {
			if err := storage.RangeIntact(store, span.First, func(m storage.Message) bool {
				if m.Seq <= span.Last {
					fn(&m)
				}
				return m.Seq < span.Last
			}); err != nil {
				return err
			}
		}
		return nil
	})
}

// CountHubDamage counts the messages in spans as lost. The hub has lost them to damage, and the
// import s is about to remove them.
func (s *Import) CountHubDamage(spans []storage.Span) error {
	readers, n := s.readers(Continuity{}, s.localCopies()), uint64(0)
	bucket := s.replica.Config().ImportsBucket()
	if err := s.eachIn(spans, func(m *storage.Message) {
		if bucket || needed(readers, m) {
			n++
		}
	}); err != nil || n == 0 {
		return err
	}
	s.log().Error("an import removes messages that the hub has lost to damage; restore the hub's stream, or publish them again",
		"stream", s.replica.ID.String(), "messages", n)
	return s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.AddLost(n, time.Now()) })
}

// lostToDamage counts the losses of a rebuild that [Import.unprocessed] does not see: the messages of s
// that the hub has lost, and those that next brings back after a mirror or a source has passed them. The
// copy may have read such a message before the damage, so the count may be too high.
func (s *Import) lostToDamage(c Continuity, next *Import, readers []reader) (n uint64, _ error) {
	bucket := s.replica.Config().ImportsBucket()
	if err := s.eachIn(c.HubLost, func(m *storage.Message) {
		counted := m.Seq > c.Shared && needed(readers, m) && (len(readers) > 0 || !bucket)
		if c.Same && !counted && (bucket || needed(readers, m)) {
			n++
		}
	}); err != nil {
		return 0, err
	}
	err := next.eachIn(s.replica.Lost(0), func(m *storage.Message) {
		if m.Seq <= c.Shared && slices.ContainsFunc(readers, func(r reader) bool {
			copied, ok := r.(copyReader)
			return ok && copied.passed(m)
		}) {
			n++
		}
	})
	return n, err
}

// repeatMissed makes the consumers in moved deliver the messages up to shared that the rebuilt import s
// has, and that they have passed because old lacked them.
//
// After damage a consumer may so get a message twice. The older messages of a new filter go only to a
// consumer that has delivered nothing, because any other may have had them under an earlier filter.
// It counts those that a consumer or one of copies does not get. The caller holds the consumers' lock.
func (s *Import) repeatMissed(old *Import, moved []*consumer.Machine, copies []localCopy, shared uint64) error {
	var readers []copyReader
	for _, c := range copies {
		readers = append(readers, copyReader{through: old.copiedThrough(c), filters: c.src.Filters()})
	}
	if len(readers) == 0 && !slices.ContainsFunc(moved, func(m *consumer.Machine) bool { return processes(m.Config()) }) {
		return nil
	}
	spans, filter := old.replica.Lost(0), old.filter()
	if !subject.Subset(s.filter(), filter) {
		spans = []storage.Span{{First: 1, Last: shared}}
	}
	had, missed, withheld := old.replica.Lost(0), make([][]uint64, len(moved)), uint64(0)
	if err := s.eachIn(spans, func(msg *storage.Message) {
		selected := subject.Matches(filter, msg.Subject)
		if msg.Seq > shared || selected && !slices.ContainsFunc(had, func(l storage.Span) bool { return l.First <= msg.Seq && msg.Seq <= l.Last }) {
			return
		}
		passed := !selected && slices.ContainsFunc(readers, func(c copyReader) bool { return c.passed(msg) })
		for i, m := range moved {
			switch {
			case !processes(m.Config()) || !m.Passed(msg):
			case selected || m.Unused():
				missed[i] = append(missed[i], msg.Seq)
			default:
				passed = true
			}
		}
		if passed {
			withheld++
		}
	}); err != nil {
		return err
	}
	for i := range moved {
		moved[i] = moved[i].Repeating(missed[i])
	}
	if withheld > 0 {
		s.log().Warn("an import's new filter selects older messages that its readers have passed; reset a consumer that needs them",
			"stream", old.replica.ID.String(), "messages", withheld)
	}
	return s.updateLocked(func(cfg *api.StreamConfig) {
		cfg.Import.Local.Withheld = withheld
		if withheld > 0 && !subject.Subset(filter, s.filter()) {
			cfg.Import.Local.SwitchedAt = time.Now().Unix()
		}
	})
}
