package catalog

import "petiole/storage"

// keyErasure says that the logs may still hold erased messages of removed streams. Its value is
// one of the two below. Versions that do not know the key leave it alone.
const (
	keyErasure      = "erasure"
	erasureLocal    = "local"
	erasureReplicas = "replicas" // the cluster's log too
)

// orphans is the erasure that removed streams have left unfinished. A stream keeps such a note in
// its own file, which goes with it.
type orphans struct {
	logs    string      // the value of keyErasure; empty if nothing is left to do
	through storage.LSN // the local log has the messages in this record or earlier ones
	count   uint64      // calls of AdoptErasure
	unsaved bool
}

// AdoptErasure takes over the unfinished erasures of a stream. Call it before Remove, so that no
// save has the removal alone. lsn is a record of the local log after all of the stream's messages.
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

// Erasure returns the adopted erasure, or a nil done if there is none. done drops it, unless another
// has been adopted since.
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
