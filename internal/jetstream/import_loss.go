package jetstream

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/subject"
	"petiole/storage"
)

// importReader is a consumer, a mirror or a source that has to process an import's messages.
type importReader interface {
	// Finished returns a sequence up to which the reader needs no message.
	Finished() uint64
	// Unfinished reports whether the reader still needs a message.
	Unfinished(seq uint64, subj string) bool
	// Filters returns the subjects that the reader wants, or nil for all.
	Filters() []string
}

// copyReader is a mirror or a source. Its consumer may be far ahead of what it has
// stored, so only its stored position counts.
type copyReader struct {
	through   uint64
	filters   []string
	elsewhere bool // it is on another server, so through is only a guess
}

func (c copyReader) Finished() uint64 { return c.through }

func (c copyReader) Filters() []string { return c.filters }

func (c copyReader) Unfinished(seq uint64, subj string) bool {
	return seq > c.through && (len(c.filters) == 0 || slices.ContainsFunc(c.filters, func(f string) bool { return subject.Matches(f, subj) }))
}

// passed reports whether the copy wants m, and has moved beyond it.
func (c copyReader) passed(m *storage.Message) bool {
	return m.Seq <= c.through && copyReader{filters: c.filters}.Unfinished(m.Seq, m.Subject)
}

// localCopy is a mirror or a source that reads an import on the same server, in the same account.
type localCopy struct {
	*Stream
	src *api.StreamSource
}

// id tells the copy from all others, also from one that was restored from its backup.
func (c localCopy) id() string { return c.ownIdentity() + " " + c.src.Key() }

// reads reports whether the consumer of that name is the copy's.
func (c localCopy) reads(name string) bool {
	r := c.replica
	req := origin.Request{FirstUID: r.FirstUID(), Former: r.Lineage.Consumer(c.src.Key()), Source: c.src, Mirror: r.Config().Mirror != nil}
	return strings.HasPrefix(name, req.ConsumerName())
}

// localCopies returns the mirrors and sources of s among streams. For a hidden import these are the
// ones that will read it.
func (s *Stream) localCopies(streams map[catalog.ID]*Stream) (list []localCopy) {
	name := s.replica.Config().Name
	for _, other := range streams {
		for _, src := range other.replica.Config().Origins() {
			if src.External == nil && src.Name == name && other.Account() == s.Account() {
				list = append(list, localCopy{other, src})
			}
		}
	}
	return list
}

// copiedThrough returns how far c has copied the history that s has now. A full source may not have
// noticed the last rebuild yet.
func (s *Stream) copiedThrough(c localCopy) (through uint64) {
	pos := c.CopyPosition(c.src)
	if pos.Origin != s.Identity() {
		return 0
	}
	lineage, _ := s.lineageForCopies()
	newest, read := fmt.Append(nil, pos.Newest.Seq, pos.Newest.Time), c.OriginEpochs(c.src)
	_ = s.View(func(store storage.Store, _ sync.Locker) error { // after an error, nothing counts as copied
		through = min(pos.Through, origin.SharedThrough(requests.Restores(newest, store, lineage), read, pos.Newest.Seq))
		if shared, restored := requests.Restored(newest, store, s.replica.Lineage); restored {
			through = min(through, shared)
		}
		return nil
	})
	return through
}

// admitReader prepares the import s for the consumer cfg of a mirror or a source. The caller holds
// consumersMu.
func (s *Stream) admitReader(cfg *api.ConsumerConfig, streams map[catalog.ID]*Stream) {
	for _, c := range s.localCopies(streams) {
		if c.reads(cfg.Name) {
			s.skipCopied(c, cfg)
			return
		}
	}
	if err := s.changeImportLocked(func(own *api.StreamConfig) { own.Import.Local.AddReader(cfg.Name) }); err != nil {
		s.env.log.Debug("an import has not recorded its reader yet", "stream", s.replica.ID.String(), "err", err)
	}
}

// releaseReader forgets the mirror or source on another server that deletes the consumer of that name.
func (s *Stream) releaseReader(name string) error {
	if !slices.Contains(s.replica.Config().Import.Local.Readers, name) {
		return nil
	}
	return s.changeImport(func(cfg *api.StreamConfig) { cfg.Import.Local.RemoveReader(name) })
}

// processes reports whether a consumer has to get each message, unlike a watcher or a browser.
func processes(cfg *api.ConsumerConfig) bool {
	return cfg.Durable != "" || cfg.AckPolicy != api.AckNone
}

// Unprocessed counts the messages of the import s that its consumers, mirrors and sources still need.
func (e *Engine) Unprocessed(s *Stream) (uint64, error) {
	return s.unprocessed(Continuity{}, nil, s.readers(Continuity{}, s.localCopies(e.streams.all())))
}

// readers returns the import's consumers that process messages, and its mirrors and sources.
//
// Only the consumer shows how far a copy on another server has come. That consumer is ahead of what
// the copy has stored, and ends with the connection. So such a copy is taken to need all that a restore
// removes, and without a connection all that a recreated stream lacks.
func (s *Stream) readers(c Continuity, copies []localCopy) (list []importReader) {
	connected := false
	s.replica.Lock()
	for name, r := range s.replica.Consumers.All() {
		cfg := r.Machine.Config()
		remote := cfg.ForCopy() && s.acc.Listens(cfg.DeliverSubject, cfg.DeliverGroup) &&
			!slices.ContainsFunc(copies, func(c localCopy) bool { return c.reads(name) })
		if connected = connected || remote; remote || processes(cfg) {
			list = append(list, r.Machine.Clone())
		}
	}
	s.replica.Unlock()
	if cfg := s.replica.Config(); cfg.Import.Local.ReadElsewhere && !cfg.ImportsBucket() && (c.Restored || !connected) {
		list = append(list, copyReader{through: c.Shared, elsewhere: true})
	}
	for _, other := range copies {
		if other.CopyPosition(other.src).Stop == 0 {
			list = append(list, copyReader{through: max(s.copiedThrough(other), max(other.src.OptStartSeq, 1)-1), filters: other.src.Filters()})
		}
	}
	return list
}

// unprocessed counts the messages that a reader has not finished and that the rebuilt import next lacks:
// those after the shared history, and those that its filter does not select. Without readers, all
// that a restore takes from a plain stream count. next is nil for a removal.
func (s *Stream) unprocessed(c Continuity, next *Stream, readers []importReader) (n uint64, err error) {
	st, cfg := s.State(), s.replica.Config()
	if len(readers) == 0 && (!c.Restored || cfg.ImportsBucket()) {
		return 0, nil
	}
	filter, oldFilter := ">", s.importFilter()
	if next != nil {
		filter = next.importFilter()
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
	err = s.View(func(store storage.Store, _ sync.Locker) error {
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
func (s *Stream) count(filter string, after, through uint64) (n uint64, err error) {
	err = s.View(func(store storage.Store, _ sync.Locker) error {
		return storage.RangeIntact(store, after+1, func(m storage.Message) bool {
			if m.Seq <= through && subject.Matches(filter, m.Subject) {
				n++
			}
			return m.Seq < through
		})
	})
	return n, err
}

// importFilter returns the pattern that selects the messages of the import s.
func (s *Stream) importFilter() string { return cmp.Or(s.replica.Config().Mirror.FilterSubject, ">") }

// filterLoss counts what a change of the filter would take from the readers of s. After an error it
// returns no messages, so that no loss is taken back.
func (s *Stream) filterLoss(from, to string, through uint64, readers []importReader) api.FilterLoss {
	loss, done := api.FilterLoss{From: from, To: to, Through: through, Readers: len(readers)}, through
	for _, r := range readers {
		done = min(done, r.Finished())
	}
	if subject.Subset(from, to) || s.View(func(store storage.Store, _ sync.Locker) error {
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
func (e *Engine) CountExpired(s *Stream, spans []storage.Span, unseen uint64) error {
	if len(spans) == 0 && unseen == 0 {
		return nil
	}
	readers := certainReaders(s.readers(Continuity{}, s.localCopies(e.streams.all())))
	n, done := s.wanted(readers, unseen), finished(readers)
	spans = slices.DeleteFunc(spans, func(span storage.Span) bool { return span.Last <= done })
	if err := s.eachIn(spans, func(m *storage.Message) {
		if needed(readers, m) {
			n++
		}
	}); err != nil || n == 0 {
		return err
	}
	return s.changeImport(func(cfg *api.StreamConfig) {
		local := &cfg.Import.Local
		local.AddLost(n, time.Now())
		if bits.Len64(local.Lost) > bits.Len64(local.Lost-n) {
			s.env.log.Error("the limits of the hub's stream have removed messages that an import's readers had not processed; raise the limits, and publish the messages again",
				"stream", s.replica.ID.String(), "messages", local.Lost)
		}
	})
}

// certainReaders returns the consumers that process messages, and the mirrors and sources on this server.
func certainReaders(all []importReader) []importReader {
	return slices.DeleteFunc(slices.Clone(all), func(r importReader) bool {
		switch r := r.(type) {
		case *consumer.Machine:
			return !processes(r.Config())
		case copyReader:
			return r.elsewhere
		}
		return false
	})
}

// finished returns a sequence up to which none of readers needs a message.
func finished(readers []importReader) uint64 {
	done := uint64(math.MaxUint64)
	for _, r := range readers {
		done = min(done, r.Finished())
	}
	return done
}

// wanted returns n if one of readers may have wanted that many messages whose subjects are unknown, and otherwise 0.
func (s *Stream) wanted(readers []importReader, n uint64) uint64 {
	subjects := s.replica.Config().ImportedSubjects()
	if slices.ContainsFunc(readers, func(r importReader) bool {
		return len(r.Filters()) == 0 || len(subjects) == 0 || subject.AnyOverlap(r.Filters(), subjects)
	}) {
		return n
	}
	return 0
}

// expiredMeanwhile counts the unfinished messages of the shared history that the rebuilt import next lacks
// because of the hub's limits. [Stream.unprocessed] takes them for present.
func (s *Stream) expiredMeanwhile(c Continuity, next *Stream, all []importReader) (uint64, error) {
	readers, filter := certainReaders(all), next.importFilter()
	n, done, last := next.wanted(readers, c.Unseen), finished(readers), min(max(c.ExpiredBelow, 1)-1, c.Shared)
	if done >= last {
		return n, nil
	}
	if s.replica.Config().GaveUp() { // only sequences are left of these messages, so the count may be too high
		givenUp := min(last, max(s.State().First, 1)-1)
		if !subject.Subset(s.importFilter(), filter) {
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

// finishedBeyond is like finished for the readers that want more than filter.
func finishedBeyond(readers []importReader, filter string) uint64 {
	return finished(slices.DeleteFunc(slices.Clone(readers), func(r importReader) bool {
		return len(r.Filters()) > 0 && !slices.ContainsFunc(r.Filters(), func(f string) bool { return !subject.Subset(f, filter) })
	}))
}

// processedAfter counts the messages after the sequence shared that a consumer of the import s has finished.
func (s *Stream) processedAfter(shared uint64, readers []importReader) (n uint64, err error) {
	err = s.eachIn([]storage.Span{{First: shared + 1, Last: math.MaxUint64}}, func(m *storage.Message) {
		if slices.ContainsFunc(readers, func(r importReader) bool {
			c, ok := r.(*consumer.Machine)
			return ok && processes(c.Config()) && c.Passed(m) && !c.Unfinished(m.Seq, m.Subject)
		}) {
			n++
		}
	})
	return n, err
}
