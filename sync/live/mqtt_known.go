package live

import (
	"encoding/binary"
	"maps"
	"strings"
	"sync"
	"time"

	"petiole/storage/metadb"
)

// retainedBucket holds a key for each known topic: its scope, and its subject at the edge. The value is its
// version.
const retainedBucket = "live-retained"

// saveVersionsEvery is the least time between two writes for changed versions. An outdated version costs
// only an offer. A new topic is saved at once, because its clearing would otherwise not cross.
const saveVersionsEvery = 5 * time.Minute

// unverified is the version of a topic for which the ends have not compared their values.
const unverified = 0

// knownTopics is an edge's list of the retained topics that have crossed the link, each with the version
// that its sender had then. It is all the state that the two ends keep between connections.
type knownTopics struct {
	meta Meta // may be nil

	saving sync.Mutex // orders the writes; taken before mu

	mu     sync.Mutex
	scopes map[string]map[string]uint64
	dirty  map[[2]string]struct{} // scope and subject
	grown  bool                   // a dirty topic is new
	saved  time.Time
}

// load reads a scope unless it is in memory. The other methods need that.
func (k *knownTopics) load(scope string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.scopes[scope] != nil {
		return nil
	}
	if k.scopes == nil {
		k.scopes, k.dirty, k.saved = map[string]map[string]uint64{}, map[[2]string]struct{}{}, time.Now()
	}
	topics := map[string]uint64{}
	k.scopes[scope] = topics
	if k.meta == nil {
		return nil
	}
	return k.meta.ForEach(retainedBucket, scope, func(key string, value []byte) error {
		topics[strings.TrimPrefix(key, scope)], _ = binary.Uvarint(value)
		return nil
	})
}

// list returns a copy of the topics that match.
func (k *knownTopics) list(scope string, match func(subject string) bool) map[string]uint64 {
	k.mu.Lock()
	topics := maps.Clone(k.scopes[scope])
	k.mu.Unlock()
	maps.DeleteFunc(topics, func(subject string, _ uint64) bool { return !match(subject) })
	return topics
}

func (k *knownTopics) get(scope, subject string) (version uint64, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	version, ok = k.scopes[scope][subject]
	return version, ok
}

// set records a topic's version, and reports whether the topic is new.
func (k *knownTopics) set(scope, subject string, version uint64) (added bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	old, ok := k.scopes[scope][subject]
	if !ok || old != version {
		k.scopes[scope][subject], k.dirty[[2]string{scope, subject}], k.grown = version, struct{}{}, k.grown || !ok
	}
	return !ok
}

func (k *knownTopics) remove(scope, subject string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.scopes[scope], subject)
	k.dirty[[2]string{scope, subject}] = struct{}{}
}

// save writes the changes if they are due, or if all is set. k may be nil.
func (k *knownTopics) save(all bool) error {
	if k == nil {
		return nil
	}
	k.saving.Lock()
	defer k.saving.Unlock()
	k.mu.Lock()
	if len(k.dirty) == 0 || !all && !k.grown && time.Since(k.saved) < saveVersionsEvery {
		k.mu.Unlock()
		return nil
	}
	dirty, kvs := k.dirty, make([]metadb.KV, 0, len(k.dirty))
	for key := range dirty {
		kv := metadb.KV{Key: key[0] + key[1]}
		if version, ok := k.scopes[key[0]][key[1]]; ok {
			kv.Value = binary.AppendUvarint(nil, version)
		}
		kvs = append(kvs, kv)
	}
	k.dirty, k.grown, k.saved = map[[2]string]struct{}{}, false, time.Now()
	k.mu.Unlock()
	if k.meta == nil {
		return nil
	}
	err := k.meta.Put(retainedBucket, kvs...)
	if err != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		maps.Copy(k.dirty, dirty)
	}
	return err
}
