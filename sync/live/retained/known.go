package retained

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/storage/metadb"
	"petiole/sync/live/traffic"
)

// retainedBucket holds a key for each known topic: its scope, which ends with a space, and its subject at the
// edge. The value is a [crossing].
const retainedBucket = "live-retained"

// saveVersionsEvery is the least time between two writes for changed versions. An outdated version costs
// an offer; see also [Sync.VerifyNow]. A new topic is saved at once, because its clearing would otherwise not cross.
const saveVersionsEvery = 5 * time.Minute

// saveUrgentAfter is how long saveSoon waits for further changes.
const saveUrgentAfter = 100 * time.Millisecond

// unverified is the version of a topic for which the ends have not compared their values.
const unverified = 0

// unknownPlace is the place of a value that the hub may not have stored. Whatever the hub has is older.
const unknownPlace = math.MaxUint64

// crossing describes the last value of a topic that has crossed the link.
type crossing struct {
	version uint64 // at the sender
	place   uint64 // going up: the hub's values at later places are newer
	hash    uint64 // going down, and in missedScope
	// overridden says that a client of the edge has since replaced or cleared a value that came down.
	overridden bool
	held       bool // the value is from a restored hub, and the edge has kept its own. It implies overridden
	underway   bool // in missedScope: the entry comes from an [Underway]
}

func (c crossing) encode() []byte {
	b := []byte{0} // stored flags may have the bit 2, which means nothing
	if c.overridden {
		b[0] |= 1
	}
	if c.underway {
		b[0] |= 4
	}
	if c.held {
		b[0] |= 8
	}
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, c.version), c.place), c.hash)
}

// decodeCrossing returns an unverified crossing for a damaged record.
func decodeCrossing(b []byte) crossing {
	in := varint.NewReader(b)
	flags := in.Byte()
	c := crossing{overridden: flags&1 != 0, underway: flags&4 != 0, held: flags&8 != 0, version: in.Uint(), place: in.Uint(), hash: in.Uint()}
	if in.Failed() {
		return crossing{}
	}
	return c
}

// knownTopics is an edge's list of the retained topics that have crossed the link. A hub has one for
// the topics that each absent edge has missed, and one for its clearings.
type knownTopics struct {
	meta           traffic.Meta // may be nil
	bucket, prefix string       // of its keys

	saving sync.Mutex // orders the writes; taken before mu

	mu     sync.Mutex
	scopes map[string]map[string]crossing
	dirty  map[[2]string]struct{} // scope and subject
	held   map[[2]string]struct{} // an index of [crossing.held]
	urgent bool                   // a change must not wait for saveVersionsEvery
	soon   bool                   // the timer of saveSoon runs
	saved  time.Time
}

func newKnownTopics(meta traffic.Meta, bucket, prefix string) *knownTopics {
	return &knownTopics{meta: meta, bucket: bucket, prefix: prefix, scopes: map[string]map[string]crossing{}, dirty: map[[2]string]struct{}{}, held: map[[2]string]struct{}{}, saved: time.Now()}
}

// load reads the saved list. Call it before the other methods.
func (k *knownTopics) load() error {
	if k.meta == nil {
		return nil
	}
	return k.meta.ForEach(k.bucket, k.prefix, func(key string, value []byte) error {
		key = key[len(k.prefix):]
		n := strings.IndexByte(key, ' ') + 1
		k.topics(key[:n])[key[n:]] = decodeCrossing(value)
		k.index(key[:n], key[n:])
		return nil
	})
}

// topics returns a scope, which it creates if necessary. The caller holds k.mu.
func (k *knownTopics) topics(scope string) map[string]crossing {
	if k.scopes[scope] == nil {
		k.scopes[scope] = map[string]crossing{}
	}
	return k.scopes[scope]
}

// index keeps k.held current. The caller holds k.mu.
func (k *knownTopics) index(scope, subject string) {
	if key := [2]string{scope, subject}; k.scopes[scope][subject].held {
		k.held[key] = struct{}{}
	} else {
		delete(k.held, key)
	}
}

// touch notes a change for the next write. The caller holds k.mu.
func (k *knownTopics) touch(scope, subject string, urgent bool) {
	k.index(scope, subject)
	if k.meta != nil {
		k.dirty[[2]string{scope, subject}], k.urgent = struct{}{}, k.urgent || urgent
	}
}

// list returns a copy of the topics that match.
func (k *knownTopics) list(scope string, match func(subject string) bool) map[string]crossing {
	k.mu.Lock()
	topics := maps.Clone(k.scopes[scope])
	k.mu.Unlock()
	maps.DeleteFunc(topics, func(subject string, _ crossing) bool { return !match(subject) })
	return topics
}

func (k *knownTopics) get(scope, subject string) (c crossing, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c, ok = k.scopes[scope][subject]
	return c, ok
}

// set records a crossing, and reports whether the topic is new.
func (k *knownTopics) set(scope, subject string, c crossing) (added bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	old, ok := k.scopes[scope][subject]
	if !ok || old != c {
		k.topics(scope)[subject] = c
		k.touch(scope, subject, !ok || old.held)
	}
	return !ok
}

// verify records the hub's version of a value that has come down. A client may have overridden it already.
func (k *knownTopics) verify(scope, subject string, version, hash uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	old, ok := k.scopes[scope][subject]
	same := old.hash == hash
	if c := (crossing{version: version, hash: hash, overridden: old.overridden && same, held: old.held && same}); c != old {
		k.topics(scope)[subject] = c
		k.touch(scope, subject, !ok || old.held)
	}
}

// setVersion changes the version of a topic, if the scope has it.
func (k *knownTopics) setVersion(scope, subject string, version uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c, ok := k.scopes[scope][subject]; ok {
		c.version = version
		k.scopes[scope][subject] = c
		k.touch(scope, subject, true)
		k.saveSoon()
	}
}

// remove reports whether the scope had the topic.
func (k *knownTopics) remove(scope, subject string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, ok := k.scopes[scope][subject]
	if ok {
		delete(k.scopes[scope], subject)
		k.touch(scope, subject, scope == missedScope || k.bucket == clearedBucket)
		k.saveSoon()
	}
	return ok
}

// forget is remove for a change that must be saved soon.
func (k *knownTopics) forget(scope, subject string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, ok := k.scopes[scope][subject]; ok {
		delete(k.scopes[scope], subject)
		k.touch(scope, subject, true)
		k.saveSoon()
	}
}

// take empties a scope, and returns its topics.
func (k *knownTopics) take(scope string) map[string]crossing {
	k.mu.Lock()
	defer k.mu.Unlock()
	topics := k.scopes[scope]
	delete(k.scopes, scope)
	for subject := range topics {
		k.touch(scope, subject, true)
	}
	k.saveSoon()
	return topics
}

// setBounded is set for a scope of at most n topics. Beyond that, it forgets a sixteenth of them, those with the
// lowest places.
func (k *knownTopics) setBounded(scope, subject string, c crossing, n int) {
	k.set(scope, subject, c)
	k.mu.Lock()
	defer k.mu.Unlock()
	if topics := k.scopes[scope]; len(topics) > n {
		byPlace := slices.SortedFunc(maps.Keys(topics), func(a, b string) int { return cmp.Compare(topics[a].place, topics[b].place) })
		for _, old := range byPlace[:n/16] {
			delete(topics, old)
			k.touch(scope, old, false)
		}
	}
	k.saveSoon()
}

// saveSoon saves the urgent changes in the background, also without a link. The caller holds k.mu.
func (k *knownTopics) saveSoon() {
	if k.soon || !k.urgent {
		return
	}
	k.soon = true
	time.AfterFunc(saveUrgentAfter, func() {
		k.mu.Lock()
		k.soon = false
		k.mu.Unlock()
		_ = k.save(false) // the changes stay for the link's next write, which logs a failure
	})
}

// save writes the changes if they are due, or if all is set. k may be nil.
func (k *knownTopics) save(all bool) error {
	if k == nil {
		return nil
	}
	k.saving.Lock()
	defer k.saving.Unlock()
	k.mu.Lock()
	if len(k.dirty) == 0 || !all && !k.urgent && time.Since(k.saved) < saveVersionsEvery {
		k.mu.Unlock()
		return nil
	}
	dirty, kvs := k.dirty, make([]metadb.KV, 0, len(k.dirty))
	for key := range dirty {
		kv := metadb.KV{Key: k.prefix + key[0] + key[1]}
		if c, ok := k.scopes[key[0]][key[1]]; ok {
			kv.Value = c.encode()
		}
		kvs = append(kvs, kv)
	}
	k.dirty, k.urgent, k.saved = map[[2]string]struct{}{}, false, time.Now()
	k.mu.Unlock()
	slices.SortFunc(kvs, func(a, b metadb.KV) int { return strings.Compare(a.Key, b.Key) })
	for part := range slices.Chunk(kvs, traffic.MaxSaved) {
		if err := k.meta.Put(k.bucket, part...); err != nil {
			k.mu.Lock()
			maps.Copy(k.dirty, dirty)
			k.mu.Unlock()
			return err
		}
	}
	return nil
}
