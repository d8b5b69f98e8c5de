// Package catalog is the list of streams: who they are, whose, where their files are, and which
// have been deleted. The meta database keeps it.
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

// What the meta machine keeps in the meta database, beside streams' records.
const (
	// keyMetaApplied is the position in the log that the database reflects.
	keyMetaApplied = "applied"
	// prefixDeleted + group in decimal marks a stream that was deleted and
	// whose directory may still be there.
	prefixDeleted = "deleted/"
	// prefixConsumerRecord + group in decimal + "/" + name → JSON of consumerRecord
	prefixConsumerRecord = "consumer/"
)

// Catalog is the meta machine's state: which streams exist. What applying a
// record changes in it is written to the meta database later, on a goroutine of
// its own, and held by the log until then; nobody who commits waits for it.
type Catalog struct {
	saveMu sync.Mutex // one save at a time

	mu      sync.Mutex
	records map[uint64]*Record  // by group; records are replaced, not changed
	next    uint64              // the group of the next stream
	applied storage.LSN         // last record of the meta group applied
	from    storage.LSN         // first one the log has to keep, as the database does not reflect it; 0: none
	saving  storage.LSN         // the same, of what is being saved
	dirty   map[uint64]struct{} // groups whose record changed
	// consumers are those with a state in their stream's store, by group and name.
	consumers map[uint64]map[string]*Consumer
	changed   map[consumerKey]struct{}
	deleting  map[uint64]Files    // deleted; nil values were deleted before this start
	removed   map[uint64]struct{} // their directories are gone, the mark may go too
	orphans   orphans
}

// Files are those of a stream that is being deleted.
type Files interface {
	// Destroy removes them.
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

func New() *Catalog {
	return &Catalog{
		consumers: map[uint64]map[string]*Consumer{}, changed: map[consumerKey]struct{}{},
		records: map[uint64]*Record{}, dirty: map[uint64]struct{}{},
		deleting: map[uint64]Files{}, removed: map[uint64]struct{}{},
		next: uint64(storage.MetaGroup) + 1,
	}
}

// Load takes over what the meta database has. Nobody else uses the book yet.
func (b *Catalog) Load(c *Contents) {
	b.next = max(b.next, c.Next, c.used+1)
	b.applied = c.Applied
	for i := range c.Records {
		r := &c.Records[i]
		b.records[r.Group] = r
		b.next = max(b.next, r.Group+1)
	}
	b.consumers = c.consumers
	b.orphans.logs = c.erasure
}

// Knows reports whether there is a stream of that group, or one that is being deleted.
func (b *Catalog) Knows(group uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, there := b.records[group]
	_, dying := b.deleting[group]
	return there || dying
}

// Touch has a stream's record saved again.
func (b *Catalog) Touch(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dirty[group] = struct{}{}
}

// Removed says that the files of a deleted stream are gone, so that its mark may go.
func (b *Catalog) Removed(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removed[group] = struct{}{}
	b.next = max(b.next, group+1) // a group from Scratch may be unknown otherwise
}

// Pause keeps the book from being saved until Resume; for tests.
func (b *Catalog) Pause() { b.saveMu.Lock() }

// Resume ends Pause.
func (b *Catalog) Resume() { b.saveMu.Unlock() }

// Used says that a group's number has been given to a stream.
func (b *Catalog) Used(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next = max(b.next, group+1)
}

// advance says that the record at lsn has been applied, and that the log has to
// keep what follows from on until that is saved. The caller holds mu.
func (b *Catalog) advance(lsn, from storage.LSN) {
	b.from = storage.Earlier(b.from, from)
	b.applied = max(b.applied, lsn)
}

// Put takes a stream's record in, because of the record at lsn (0: none).
func (b *Catalog) Put(r *Record, lsn storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.records[r.Group] = r
	b.next = max(b.next, r.Group+1)
	b.dirty[r.Group] = struct{}{}
	b.advance(lsn, lsn)
}

// Remove takes a stream out, because of the record at lsn. Its files go once
// the database no longer has it; up to then the log keeps its records from
// the position held on (0: none), or the next start would miss some of them.
func (b *Catalog) Remove(group uint64, s Files, lsn, held storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(group, s)
	b.advance(lsn, storage.Earlier(lsn, held))
}

func (b *Catalog) remove(group uint64, s Files) {
	if _, ok := b.records[group]; ok {
		delete(b.removed, group) // of an unsaved Replace
		delete(b.records, group)
		for name := range b.consumers[group] {
			b.changed[consumerKey{group, name}] = struct{}{}
		}
		delete(b.consumers, group)
		b.dirty[group] = struct{}{}
		b.deleting[group] = s
	}
}

// PutConsumer takes a consumer's record in, or out if r is nil.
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

// Holds returns the first record that the log has to keep for the meta machine
// and for streams that the database does not know to be deleted; 0 if it needs
// none.
func (b *Catalog) Holds() storage.LSN {
	b.mu.Lock()
	defer b.mu.Unlock()
	return storage.Earlier(b.from, b.saving)
}

func deletedKey(g uint64) string { return prefixDeleted + strconv.FormatUint(g, 10) }

// Close closes the files of streams that were deleted and are still there.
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

// Save writes what changed to the meta database, after which the log need not hold it
// any more, and returns the deleted streams by group: their files may go now. sync is
// called before, so that the database is not ahead of the log.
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
		v, err := json.Marshal(r) // strings and numbers: always has a JSON form
		if err == nil {
			// A version that knows no accounts would show the stream to everybody. One that knows
			// no replicas would serve it alone.
			kvs = append(kvs, metadb.KV{Key: Key(g), Value: v, Newer: r.Account != "" || r.Replicated})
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
	if err != nil { // all of it is still to be saved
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
