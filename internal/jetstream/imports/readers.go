package imports

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

// reader is a consumer, a mirror or a source that has to process an import's messages.
type reader interface {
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
	stream  Stream
	replica *replica.Replica
	src     *api.StreamSource
}

// id tells the copy from all others, also from one that was restored from its backup.
func (c localCopy) id() string { return c.replica.OwnIdentity() + " " + c.src.Key() }

// reads reports whether the consumer of that name is the copy's.
func (c localCopy) reads(name string) bool {
	r := c.replica
	req := origin.Request{FirstUID: r.FirstUID(), Former: r.Lineage.Consumer(c.src.Key()), Source: c.src, Mirror: r.Config().Mirror != nil}
	return strings.HasPrefix(name, req.ConsumerName())
}

// localCopies returns the mirrors and sources of s. For a hidden import these are the
// ones that will read it.
func (s *Import) localCopies() (list []localCopy) {
	name := s.replica.Config().Name
	for other := range s.importer.o.Streams.All {
		r := other.Replica()
		for _, src := range r.Config().Origins() {
			if src.External == nil && src.Name == name && r.ID.Account == s.replica.ID.Account {
				list = append(list, localCopy{other, r, src})
			}
		}
	}
	return list
}

// copiedThrough returns how far c has copied the history that s has now. A full source may not have
// noticed the last rebuild yet.
func (s *Import) copiedThrough(c localCopy) (through uint64) {
	pos := c.replica.CopyPosition(c.src)
	if pos.Origin != s.replica.Identity() {
		return 0
	}
	lineage, _ := s.Lineage()
	newest, read := fmt.Append(nil, pos.Newest.Seq, pos.Newest.Time), c.replica.OriginEpochs(c.src)
	_ = s.replica.View(func(store storage.Store, _ sync.Locker) error { // after an error, nothing counts as copied
		through = min(pos.Through, origin.SharedThrough(requests.Restores(newest, store, lineage), read, pos.Newest.Seq))
		if shared, restored := requests.Restored(newest, store, s.replica.Lineage); restored {
			through = min(through, shared)
		}
		return nil
	})
	return through
}

// AdmitReader prepares the import s for the consumer cfg of a mirror or a source. The caller holds
// the consumers' lock.
func (s *Import) AdmitReader(cfg *api.ConsumerConfig) {
	for _, c := range s.localCopies() {
		if c.reads(cfg.Name) {
			s.skipCopied(c, cfg)
			return
		}
	}
	if err := s.updateLocked(func(own *api.StreamConfig) { own.Import.Local.AddReader(cfg.Name) }); err != nil {
		s.log().Debug("an import has not recorded its reader yet", "stream", s.replica.ID.String(), "err", err)
	}
}

// ReleaseReader forgets the mirror or source on another server that deletes the consumer of that name.
func (s *Import) ReleaseReader(name string) error {
	if !slices.Contains(s.replica.Config().Import.Local.Readers, name) {
		return nil
	}
	return s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.RemoveReader(name) })
}

// processes reports whether a consumer has to get each message, unlike a watcher or a browser.
func processes(cfg *api.ConsumerConfig) bool {
	return cfg.Durable != "" || cfg.AckPolicy != api.AckNone
}

// readers returns the import's consumers that process messages, and its mirrors and sources.
//
// Only the consumer shows how far a copy on another server has come. That consumer is ahead of what
// the copy has stored, and ends with the connection. So such a copy is taken to need all that a restore
// removes, and without a connection all that a recreated stream lacks.
func (s *Import) readers(c Continuity, copies []localCopy) (list []reader) {
	connected := false
	s.replica.Lock()
	for name, r := range s.replica.Consumers.All() {
		cfg := r.Machine.Config()
		remote := cfg.ForCopy() && s.stream.Tenant().Listens(cfg.DeliverSubject, cfg.DeliverGroup) &&
			!slices.ContainsFunc(copies, func(c localCopy) bool { return c.reads(name) })
		connected = connected || remote
		if remote || processes(cfg) {
			list = append(list, r.Machine.Clone())
		}
	}
	s.replica.Unlock()
	if cfg := s.replica.Config(); cfg.Import.Local.ReadElsewhere && !cfg.ImportsBucket() && (c.Restored || !connected) {
		list = append(list, copyReader{through: c.Shared, elsewhere: true})
	}
	for _, other := range copies {
		if other.replica.CopyPosition(other.src).Stop == 0 {
			list = append(list, copyReader{through: max(s.copiedThrough(other), max(other.src.OptStartSeq, 1)-1), filters: other.src.Filters()})
		}
	}
	return list
}

// ReadProgress returns the lowest and the highest sequence that the import's durable consumers, mirrors and sources
// have got, and one up to which all have finished. See [consumer.Machine.Delivered]. The deliverer does not count.
func (s *Import) ReadProgress() (first, last, finished uint64) {
	s.replica.Lock()
	defer s.replica.Unlock()
	svc := s.stream.ActiveLocked()
	if svc == nil {
		return 0, 0, 0
	}
	reached, finished := uint64(0), uint64(math.MaxUint64)
	for name, r := range s.replica.Consumers.All() {
		if cfg := r.Machine.Config(); cfg.ForDeliverer() || cfg.Durable == "" && !cfg.ForCopy() {
			continue
		}
		m := svc.Delivery.MachineLocked(name)
		from, to := m.Delivered()
		reached = max(reached, to)
		if !m.Unused() {
			last = max(last, to)
		}
		if from > 0 {
			first = min(cmp.Or(first, from), from)
		}
		if !m.CaughtUp() {
			finished = min(finished, m.Finished())
		}
	}
	return first, last, min(finished, reached)
}

// HasConsumer reports whether a consumer other than the deliverer's selects a subject.
func (s *Import) HasConsumer(subj string) bool {
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, r := range s.replica.Consumers.All() {
		if filters := r.Machine.Filters(); !r.Machine.Config().ForDeliverer() && (len(filters) == 0 || subject.MatchesAny(filters, subj)) {
			return true
		}
	}
	return false
}

// certainReaders returns the consumers that process messages, and the mirrors and sources on this server.
func certainReaders(all []reader) []reader {
	return slices.DeleteFunc(slices.Clone(all), func(r reader) bool {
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
func finished(readers []reader) uint64 {
	done := uint64(math.MaxUint64)
	for _, r := range readers {
		done = min(done, r.Finished())
	}
	return done
}

// finishedBeyond is like finished for the readers that want more than filter.
func finishedBeyond(readers []reader, filter string) uint64 {
	return finished(slices.DeleteFunc(slices.Clone(readers), func(r reader) bool {
		return len(r.Filters()) > 0 && !slices.ContainsFunc(r.Filters(), func(f string) bool { return !subject.Subset(f, filter) })
	}))
}

// needed reports whether one of readers has not finished m. Without readers, every message is needed.
func needed(readers []reader, m *storage.Message) bool {
	return len(readers) == 0 || slices.ContainsFunc(readers, func(r reader) bool { return r.Unfinished(m.Seq, m.Subject) })
}
