// Package catalog keeps the list of streams in the meta database: each stream's identity, account
// and directory, and which streams have been deleted.
package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"petiole/storage"
	"petiole/storage/metadb"
)

// Keys in the meta database, in addition to the streams' records.
const (
	// keyMetaApplied holds the LSN of the last stream creation or deletion that the database
	// reflects.
	keyMetaApplied = "applied"
	// prefixDeleted, followed by a group ID in decimal, is the key of a tombstone: it marks a
	// deleted stream whose directory may still exist.
	prefixDeleted = "deleted/"
	// prefixConsumerRecord, followed by a group ID in decimal, "/" and a consumer's name, is the
	// key of a [Consumer] in JSON.
	prefixConsumerRecord = "consumer/"
)

// Catalog records which streams exist, according to the log records that create and delete streams.
// Its changes are saved to the meta database later, on another goroutine, so that commits do not
// wait for the save. The log keeps those records until then.
type Catalog struct {
	// OnRecord, if set before any other use, is called under the catalog's lock when a stream's record
	// is added or replaced. It gets nil when the stream is removed.
	OnRecord func(group uint64, r *Record)

	saveMu sync.Mutex // serializes saves

	mu      sync.Mutex
	records map[uint64]*Record  // the streams, by group ID; a Record is replaced, never modified
	next    uint64              // the group ID for the next stream
	applied storage.LSN         // the LSN of the last applied record that creates or deletes a stream
	from    storage.LSN         // the oldest log record that must be kept, because the catalog change that it made is not saved yet; 0 if there is none
	saving  storage.LSN         // the oldest log record that must be kept for the changes that are being saved right now; 0 if there is none
	dirty   map[uint64]struct{} // the group IDs of the streams whose Record has changed since the last save
	// consumers lists the consumers whose state is saved in their stream's store, by the stream's
	// group ID and the consumer's name.
	consumers map[uint64]map[string]*Consumer
	changed   map[consumerKey]struct{}
	deleting  map[uint64]Files    // files of deleted streams, by group ID; a value is nil if this process never opened them
	removed   map[uint64]struct{} // the group IDs of deleted streams whose files are gone; the next save removes their tombstones
	orphans   orphans
}

// Files is a handle on the files of a stream that is being deleted.
type Files interface {
	// Destroy removes the files.
	Destroy() error
	Close() error
}

type consumerKey struct {
	group uint64
	name  string
}

func (k consumerKey) String() string {
	return prefixConsumerRecord + strconv.FormatUint(k.group, 10) + "/" + k.name
}

// Deleting reports whether the files of a deleted stream wait for the next save.
func (b *Catalog) Deleting() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.deleting) > 0
}

func New() *Catalog {
	return &Catalog{
		consumers: map[uint64]map[string]*Consumer{}, changed: map[consumerKey]struct{}{},
		records: map[uint64]*Record{}, dirty: map[uint64]struct{}{},
		deleting: map[uint64]Files{}, removed: map[uint64]struct{}{},
		next: uint64(storage.MetaGroup) + 1,
	}
}

// Load initializes the catalog from the meta database's contents. Call it before any concurrent
// use.
func (b *Catalog) Load(c *Contents) {
	b.next = max(b.next, c.Next, c.used+1)
	b.applied = c.Applied
	for i := range c.Records {
		r := &c.Records[i]
		b.set(r)
		b.next = max(b.next, r.Group+1)
	}
	b.consumers = c.consumers
	b.orphans.logs = c.erasure
}

// Knows reports whether a stream with that group ID exists or is being deleted.
func (b *Catalog) Knows(group uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, there := b.records[group]
	_, dying := b.deleting[group]
	return there || dying
}

// Touch marks a stream's record as changed, so that the next save writes it.
func (b *Catalog) Touch(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dirty[group] = struct{}{}
}

// Removed records that a deleted stream's files are gone. The next save removes the tombstone that
// marks the stream's directory for removal.
func (b *Catalog) Removed(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removed[group] = struct{}{}
	b.next = max(b.next, group+1) // never reuse the ID: one that Scratch allocated for a temporary directory may be recorded nowhere else
}

// Pause blocks saves until Resume. It is for tests.
func (b *Catalog) Pause() { b.saveMu.Lock() }

// Resume ends Pause.
func (b *Catalog) Resume() { b.saveMu.Unlock() }

// Used records that a group ID is taken, so that it is not allocated again.
func (b *Catalog) Used(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next = max(b.next, group+1)
}

// advance records that the log record at lsn has been applied. Until the next save, the log must
// keep all records starting at the LSN from. The caller holds mu.
func (b *Catalog) advance(lsn, from storage.LSN) {
	b.from = storage.Earlier(b.from, from)
	b.applied = max(b.applied, lsn)
}

// Put adds or replaces a stream's record. lsn is the log record that caused the change, or 0.
func (b *Catalog) Put(r *Record, lsn storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.set(r)
	b.next = max(b.next, r.Group+1)
	b.dirty[r.Group] = struct{}{}
	b.advance(lsn, lsn)
}

// Remove removes a stream. lsn is the log record that caused the change. The stream's files are
// removed after the next save. held is the oldest log record that the stream needs, or 0 if it
// needs none. The log keeps the records from there on until that save. Otherwise a crash could
// bring the stream back with records missing.
func (b *Catalog) Remove(group uint64, s Files, lsn, held storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(group, s)
	b.advance(lsn, storage.Earlier(lsn, held))
}

// Swap removes the stream with the given group ID and adds r, as Remove and Put do. It does both in
// one step, so that no save includes only one of the changes. If group is 0, no stream is removed.
func (b *Catalog) Swap(r *Record, group uint64, s Files, lsn, held storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(group, s)
	b.set(r)
	b.dirty[r.Group] = struct{}{}
	b.advance(lsn, storage.Earlier(lsn, held))
}

func (b *Catalog) set(r *Record) {
	b.records[r.Group] = r
	if b.OnRecord != nil {
		b.OnRecord(r.Group, r)
	}
}

func (b *Catalog) remove(group uint64, s Files) {
	if _, ok := b.records[group]; ok {
		delete(b.removed, group) // keep the tombstone: an unsaved call of Replace may have scheduled its removal
		delete(b.records, group)
		if b.OnRecord != nil {
			b.OnRecord(group, nil)
		}
		for name := range b.consumers[group] {
			b.changed[consumerKey{group, name}] = struct{}{}
		}
		delete(b.consumers, group)
		b.dirty[group] = struct{}{}
		b.deleting[group] = s
	}
}

// PutConsumer adds or replaces a consumer's record, or removes it if r is nil.
func (b *Catalog) PutConsumer(group uint64, name string, r *Consumer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.records[group]; !ok {
		return
	}
	switch {
	case r == nil:
		delete(b.consumers[group], name)
	case b.consumers[group] == nil:
		b.consumers[group] = map[string]*Consumer{name: r}
	default:
		b.consumers[group][name] = r
	}
	b.changed[consumerKey{group, name}] = struct{}{}
}

// ConsumersOf returns the records of a stream's consumers.
func (b *Catalog) ConsumersOf(group uint64) map[string]*Consumer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.consumers[group])
}

// Record returns a stream's record.
func (b *Catalog) Record(group uint64) (*Record, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r, ok := b.records[group]
	return r, ok
}

// Holds returns the oldest log record that the catalog needs, or 0 if it needs none. The catalog
// needs the records of its unsaved changes, and the records of streams whose deletion is not saved
// yet.
func (b *Catalog) Holds() storage.LSN {
	b.mu.Lock()
	defer b.mu.Unlock()
	return storage.Earlier(b.from, b.saving)
}

func deletedKey(g uint64) string { return prefixDeleted + strconv.FormatUint(g, 10) }

// Close closes the files of deleted streams that have not been removed yet.
func (b *Catalog) Close() error {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	var errs []error
	for _, s := range b.deleting {
		if s != nil {
			errs = append(errs, s.Close())
		}
	}
	return errors.Join(errs...)
}

// Save writes the catalog's changes to the meta database, after which the log need not keep their
// records. It returns the deleted streams by group ID: their files may now be removed. Save first
// calls sync, which must sync the log, so that the database is never ahead of the log.
func (b *Catalog) Save(meta *metadb.DB, sync func() error) (gone map[uint64]Files, err error) {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	b.mu.Lock()
	if len(b.dirty) == 0 && len(b.changed) == 0 && len(b.removed) == 0 && b.from == 0 && !b.orphans.unsaved {
		b.mu.Unlock()
		return nil, nil
	}
	dirty, dead, changed := b.dirty, b.removed, b.changed
	b.changed = map[consumerKey]struct{}{}
	b.saving, b.from = b.from, 0
	b.dirty, b.removed = map[uint64]struct{}{}, map[uint64]struct{}{}
	gone = map[uint64]Files{}
	var kvs []metadb.KV
	for g := range dirty {
		r, ok := b.records[g]
		if !ok {
			gone[g] = b.deleting[g]
			kvs = append(kvs, metadb.KV{Key: Key(g)}, metadb.KV{Key: deletedKey(g), Value: []byte{}})
			continue
		}
		v, err := json.Marshal(r) // cannot fail: only strings and numbers
		if err == nil {
			kvs = append(kvs, metadb.KV{Key: Key(g), Value: v, Version: r.version()})
		}
	}
	for k := range changed {
		kv := metadb.KV{Key: k.String()}
		if r := b.consumers[k.group][k.name]; r != nil {
			v, err := json.Marshal(r)
			if err != nil {
				continue
			}
			kv.Value = v
		}
		kvs = append(kvs, kv)
	}
	for g := range dead {
		kvs = append(kvs, metadb.KV{Key: deletedKey(g)})
	}
	erasure := b.orphans.unsaved
	if b.orphans.unsaved = false; erasure {
		kvs = append(kvs, metadb.KV{Key: keyErasure, Value: b.orphans.value()})
	}
	kvs = append(kvs,
		metadb.KV{Key: keyLastGroup, Value: strconv.AppendUint(nil, b.next-1, 10)},
		metadb.KV{Key: keyNextGroup, Value: appendGroups(b.next, slices.Sorted(maps.Keys(b.records)))},
		metadb.KV{Key: keyMetaApplied, Value: strconv.AppendUint(nil, uint64(b.applied), 10)})
	b.mu.Unlock()

	if err = sync(); err == nil {
		err = meta.Put(Bucket, kvs...)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil { // keep the changes for the next save
		maps.Copy(b.dirty, dirty)
		maps.Copy(b.removed, dead)
		maps.Copy(b.changed, changed)
		b.orphans.unsaved = b.orphans.unsaved || erasure
		b.from, b.saving = storage.Earlier(b.from, b.saving), 0
		return nil, fmt.Errorf("saving the list of streams: %w", err)
	}
	b.saving = 0
	for g := range gone {
		delete(b.deleting, g)
	}
	return gone, nil
}
