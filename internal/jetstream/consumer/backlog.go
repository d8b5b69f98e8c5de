package consumer

import (
	"hash/maphash"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// maxCutRead is the longest range of removed messages that a Backlog reads to learn their subjects.
const maxCutRead = 4096

// Backlog counts the messages that a new consumer will have to deliver, before the consumer exists.
// [Backlog.Search] counts them subject by subject, without the stream's lock. Meanwhile the stream
// reports each subject that changes, and [Machine.StartFrom] counts only the changed subjects again
// under the lock.
type Backlog struct {
	filter storage.Filter
	from   uint64

	// Search writes the following fields. They hold hashes in place of subject names, of which
	// there may be millions.
	seed   maphash.Seed
	counts map[uint64]uint64
	total  uint64

	// The stream's lock guards the following fields.
	complete bool // Search has returned
	changed  map[string]struct{}
	invalid  bool // messages of unknown subjects were removed, so the counts cannot be used
}

// NewBacklog returns a counter for the pending messages of a consumer that is about to be created.
// It returns nil if counting is quick anyway: the consumer starts near the stream's end, or its
// filter needs no search of the subjects.
func NewBacklog(msgs Messages, cfg *api.ConsumerConfig, stream *api.StreamConfig) *Backlog {
	patterns := cfg.Filters()
	if !slices.ContainsFunc(patterns, storage.HasWildcard) || selectsStream(patterns[0], stream) || NeedsLasts(cfg, stream) {
		return nil
	}
	b := &Backlog{
		filter: storage.Filter{Patterns: patterns},
		seed:   maphash.MakeSeed(), counts: map[uint64]uint64{}, changed: map[string]struct{}{},
	}
	switch cfg.DeliverPolicy {
	case api.DeliverLast, api.DeliverNew:
		return nil
	case api.DeliverByStartSequence:
		b.from = cfg.OptStartSeq
	case api.DeliverByStartTime:
		if cfg.OptStartTime != nil {
			b.from = msgs.SeqAtTime(api.UnixNano(*cfg.OptStartTime))
		}
	}
	return b
}

// selectsStream reports whether pattern consists of a literal prefix that all the stream's subjects
// share, followed by ">". The filter for a whole key-value bucket is an example. The store can
// count the messages that such a filter selects without searching the subjects.
func selectsStream(pattern string, stream *api.StreamConfig) bool {
	prefix, ok := strings.CutSuffix(pattern, ">")
	return ok && !storage.HasWildcard(prefix) &&
		!slices.ContainsFunc(stream.Subjects, func(s string) bool { return !strings.HasPrefix(s, prefix) })
}

// Search counts the messages of each selected subject. The caller does not hold the stream's lock.
func (b *Backlog) Search(msgs Messages) {
	for _, p := range b.filter.Patterns {
		msgs.Subjects(p, func(name string, s storage.SubjectState) bool {
			key := maphash.String(b.seed, name)
			if _, counted := b.counts[key]; counted || s.Last < b.from {
				return true
			}
			n := s.Msgs
			if s.First < b.from {
				n = msgs.NumPending(storage.Named(name), b.from)
			}
			b.counts[key] = n
			b.total += n
			return true
		})
	}
}

// Complete records that Search has returned. The caller holds the stream's lock again.
func (b *Backlog) Complete() { b.complete = true }

// Changed records that a subject gained or lost a message.
func (b *Backlog) Changed(name string) {
	if _, known := b.changed[name]; !known && b.filter.Match(name) {
		b.changed[strings.Clone(name)] = struct{}{}
	}
}

// RangeRemoving records that the messages in span are about to be removed. If name is not empty, they
// all have that subject.
func (b *Backlog) RangeRemoving(msgs Messages, name string, span storage.Span) {
	switch {
	case name != "":
		b.Changed(name)
	case span.Len() > maxCutRead:
		b.Invalidate()
	case !b.invalid:
		err := msgs.Range(span.First, func(m storage.Message) bool {
			b.Changed(m.Subject)
			return m.Seq < span.Last
		})
		b.invalid = err != nil
	}
}

// Invalidate records that messages of unknown subjects were removed, which makes the counts
// unusable.
func (b *Backlog) Invalidate() { b.invalid = true }

// count returns the number of messages that f selects, starting at the sequence from. It reports
// false if b cannot be used, for example because it was made for another filter or start.
func (b *Backlog) count(msgs Messages, f storage.Filter, from uint64) (n uint64, ok bool) {
	first := msgs.State().First
	if b == nil || !b.complete || b.invalid || !sameSet(f.Patterns, b.filter.Patterns) || max(from, first) != max(b.from, first) {
		return 0, false
	}
	n = b.total
	for name := range b.changed {
		n += msgs.NumPending(storage.Named(name), from)
		n -= b.counts[maphash.String(b.seed, name)]
	}
	return n, true
}
