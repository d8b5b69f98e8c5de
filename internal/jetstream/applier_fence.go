package jetstream

import (
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/proposal"
)

// fence keeps records of the local log from being applied to a stream that is being converted to a
// replicated stream. The proposers of these records get no response yet: until the store is marked
// as replicated, a restart would still replay the records.
type fence struct {
	tags     []any
	released bool
}

func (f *fence) catch(tag any) {
	if f.released {
		proposal.Lose(tag, proposal.Unknown)
		return
	}
	f.tags = append(f.tags, tag)
}

// releaseFence reports the given outcome to the proposers whose records were held back while the
// stream was being converted to a replica.
func (a *applier) releaseFence(s *Stream, fate proposal.Fate) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, tag := range s.fence.tags {
		proposal.Lose(tag, fate)
	}
	s.fence = &fence{released: true}
}

// handOver removes a stream from the applier at the end of its conversion to a replicated stream.
// From then on a Raft log drives the stream, and rec is its catalog record. handOver reports false
// if the stream is deleted or offline.
func (a *applier) handOver(s *Stream, rec *catalog.Record) bool {
	return a.whileOnline(s.replica, func(s *Stream) {
		a.catalog.Put(rec, 0)
		a.streams.reserve(rec.ID(), true)
		a.remove(s, s.stop)
	})
}
