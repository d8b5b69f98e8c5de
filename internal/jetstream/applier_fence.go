package jetstream

import (
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/proposal"
)

// fence keeps the local log's records from a stream that is becoming a replica. Their fate is open
// until its store is marked, because a restart before that replays them.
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

// releaseFence answers the proposals that a stream's fence has caught.
func (a *applier) releaseFence(s *Stream, fate proposal.Fate) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, tag := range s.fence.tags {
		proposal.Lose(tag, fate)
	}
	s.fence = &fence{released: true}
}

// handOver gives up a fenced stream, which continues as the replica rec. It reports false if the
// stream is deleted or offline.
func (a *applier) handOver(s *Stream, rec *catalog.Record) bool {
	return a.whileOnline(s.replica, func(s *Stream) {
		a.catalog.Put(rec, 0)
		a.streams.reserve(rec.ID(), true)
		a.remove(s, s.stop)
	})
}
