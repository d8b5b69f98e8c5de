package jetstream

import (
	"fmt"

	"petiole/internal/jetstream/space"
	"petiole/storage/metadb"
)

// markFormat gives the store a format, even if nothing else is written to its meta database. Each format has a
// key of its own, because a store keeps the marks of earlier programs.
func (res *resources) markFormat(format byte) error {
	if res.hasFormat(format) {
		return nil
	}
	return res.meta.Put(formatBucket, metadb.KV{Key: formatKey(format), Value: []byte{}, Version: format})
}

// hasFormat reports whether the store has the mark of that format.
func (res *resources) hasFormat(format byte) bool {
	_, err := res.meta.Get(formatBucket, formatKey(format))
	return err == nil
}

const formatBucket = "store"

func formatKey(format byte) string { return fmt.Sprint("format-", format) }

// keepsStamps is msgstore.Options.KeepStamps. Stamps are no part of a stream's state, so each node decides at each
// checkpoint. It writes their text while a trial can fall back, or a node of its cluster runs the predecessor.
func (res *resources) keepsStamps() bool {
	if res.hasFormat(metadb.Stamps) {
		return true
	}
	cluster := res.joined.Load()
	if !res.o.Limit.Allows(metadb.Stamps) || res.o.Clustered && (cluster == nil || !(*cluster).Upgraded()) {
		return false
	}
	err := res.markFormat(metadb.Stamps)
	if err != nil && !space.IsFull(err) { // a full disk has its own reports
		res.log.Warn("exported messages take more disk until meta.db can be written; check the disk", "err", err)
	}
	return err == nil
}
