package live

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream/mqttsession"
)

// offeredVersion is the version of a topic that an edge has settled.
type offeredVersion struct {
	version uint64
	at      time.Time
}

// confirm reads the unconfirmed topics again, and offers those that have another value by now. A node may
// see another node's message before the leader has stored it. It has then offered the previous value, and
// no further change would correct that.
func (r *retainedSync) confirm(f *retainedFlow) error {
	due := map[string]uint64{}
	for topic, o := range f.unconfirmed {
		if time.Since(o.at) >= rescanAfter {
			due[topic] = o.version
		}
	}
	for list := range slices.Chunk(slices.Sorted(maps.Keys(due)), maxOffer) {
		have := map[string]uint64{}
		if err := r.each(f.local(list), func(m *mqttsession.RetainedMessage) error {
			have[m.Subject[len(f.prefix):]] = versionOf(m)
			return nil
		}); err != nil {
			return err
		}
		for _, topic := range list {
			if have[topic] != due[topic] {
				r.offerLater(f, topic, change{cleared: true})
			}
			delete(f.unconfirmed, topic)
		}
	}
	return nil
}
