package jetstream

import (
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/proposal"
)

// fence holds back the local log's records from a stream that is becoming a replica. Their outcome
// is unknown until the store has its replica identity, because a restart before that replays them.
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

// releaseFence ends the proposals that a stream's fence has held back, with the given outcome.
func (a *applier) releaseFence(s *Stream, fate proposal.Fate) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, tag := range s.fence.tags {
		proposal.Lose(tag, fate)
	}
	s.fence = &fence{released: true}
}

// handOver removes a fenced stream from the applier. The stream continues as the replica that rec
// describes. handOver reports false if the stream is deleted or offline.
func (a *applier) handOver(s *Stream, rec *catalog.Record) bool {
	return a.whileOnline(s.replica, func(s *Stream) {
		a.catalog.Put(rec, 0)
		a.streams.reserve(rec.ID(), true)
		a.remove(s, s.stop)
	})
}
