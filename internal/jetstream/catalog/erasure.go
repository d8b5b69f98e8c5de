package catalog

import "petiole/storage"

// keyErasure is present in the meta database while the write-ahead logs may still contain messages
// of removed streams that must be overwritten. Its value is erasureLocal or erasureReplicas. Older
// versions leave the key alone.
const (
	keyErasure      = "erasure"
	erasureLocal    = "local"
	erasureReplicas = "replicas" // both the cluster's log and the local log must be overwritten
)

// orphans tracks deleted messages that still have to be overwritten in the logs, although their
// streams have been removed. A stream normally lists such messages in its own file, but that file
// is removed with the stream.
type orphans struct {
	logs    string      // the value of keyErasure; empty if nothing is left to do
	through storage.LSN // the LSN of the last record of the local log that may contain the messages to overwrite
	count   uint64      // the number of calls of AdoptErasure
	unsaved bool
}

// AdoptErasure records that a stream which is about to be removed has deleted messages that still
// have to be overwritten in the logs. Call it before Remove, so that the removal is never saved
// without this record. lsn is a record of the local log after all of the stream's messages.
func (c *Catalog) AdoptErasure(lsn storage.LSN, replicated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.orphans
	o.through, o.count, o.unsaved = max(o.through, lsn), o.count+1, true
	if replicated {
		o.logs = erasureReplicas
	} else if o.logs == "" {
		o.logs = erasureLocal
	}
}

// Erasure returns how far the logs must be overwritten for removed streams. done is nil if there is
// nothing to overwrite. Calling done clears the request, unless AdoptErasure has been called again
// since.
func (c *Catalog) Erasure() (through storage.LSN, replicated bool, done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := c.orphans
	if o.logs == "" {
		return 0, false, nil
	}
	return o.through, o.logs != erasureLocal, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.orphans.count == o.count {
			c.orphans = orphans{count: o.count, unsaved: true}
		}
	}
}

// value returns the value to save under keyErasure, or nil if the key is to be deleted.
func (o *orphans) value() []byte {
	if o.logs == "" {
		return nil
	}
	return []byte(o.logs)
}
