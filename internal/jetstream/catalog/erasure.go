package catalog

import "petiole/storage"

// keyErasure is present while the logs may still hold erased messages of removed streams. Its value
// is one of the two below. Older versions leave the key alone.
const (
	keyErasure      = "erasure"
	erasureLocal    = "local"
	erasureReplicas = "replicas" // both the cluster's log and the local log must be overwritten
)

// orphans tracks deleted messages that still have to be overwritten in the logs although their
// streams have been removed. A stream normally tracks these in its own file, which is removed with
// the stream.
type orphans struct {
	logs    string      // the value of keyErasure; empty if nothing is left to do
	through storage.LSN // the last record of the local log that may contain the messages
	count   uint64      // the number of calls of AdoptErasure
	unsaved bool
}

// AdoptErasure records that a stream which is about to be removed has deleted messages that still
// have to be overwritten in the logs. Call it before Remove, so that the removal is never saved
// without this record. lsn is a record of the local log after all of the stream's messages.
func (b *Catalog) AdoptErasure(lsn storage.LSN, replicated bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := &b.orphans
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
func (b *Catalog) Erasure() (through storage.LSN, replicated bool, done func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.orphans
	if o.logs == "" {
		return 0, false, nil
	}
	return o.through, o.logs != erasureLocal, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.orphans.count == o.count {
			b.orphans = orphans{count: o.count, unsaved: true}
		}
	}
}

// value returns the value of keyErasure. Nil deletes the key.
func (o *orphans) value() []byte {
	if o.logs == "" {
		return nil
	}
	return []byte(o.logs)
}
