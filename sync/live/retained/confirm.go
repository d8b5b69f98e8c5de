package retained

import (
	"bytes"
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
func (r *Sync) confirm(f *flow) error {
	due := map[string]uint64{}
	for topic, o := range f.unconfirmed {
		if time.Since(o.at) >= RescanAfter {
			due[topic] = o.version
		}
	}
	for list := range slices.Chunk(slices.Sorted(maps.Keys(due)), maxOffer) {
		have := map[string]uint64{}
		if err := r.each(f.local(list), func(m *mqttsession.RetainedMessage) error {
			have[m.Subject[len(f.LocalPrefix):]] = versionOf(m)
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

// firstScan is what a node has read just after it began to watch an entry's topics.
type firstScan struct {
	at     time.Time
	digest []byte // nil until the read has succeeded
}

// confirmScan asks for another digest if the values differ from those of the first scan. Another node may have taken
// a message before it learned of the watch, and the leader may have stored it after the read.
func (r *Sync) confirmScan(f *flow) error {
	s := f.firstScan
	if s == nil || time.Since(s.at) < RescanAfter {
		return nil
	}
	have, _, err := r.readAll(f)
	if err != nil {
		return err
	}
	f.firstScan = nil
	f.rescan = f.rescan || s.digest != nil && !bytes.Equal(digestOf(have, 1), s.digest)
	return nil
}
