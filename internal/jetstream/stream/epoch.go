package stream

import (
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/storage"
)

// PrefixEpochs is the key under which the store's key-value state holds the stream's own epochs
// (see [command.Epoch]). The epochs of a stream that it copies are under PrefixEpochs followed by
// that origin's [api.StreamSource.Key].
const PrefixEpochs = "epochs:"

// epochs holds lists of epochs, oldest first. The lists are immutable.
type epochs struct {
	lists map[string][]command.Epoch // by the origin stream's api.StreamSource.Key; "" is for this stream's own epochs
	dirty map[string]struct{}
}

// Epochs returns the known epochs (see [command.Epoch]) of the origin stream with the given
// [api.StreamSource.Key]. If key is empty, it returns this stream's own epochs. The caller must not
// modify the list.
func (cs *Copies) Epochs(key string) history.List { return cs.epochs.lists[key] }

func (e *epochs) set(key string, list []command.Epoch) {
	if e.lists == nil {
		e.lists, e.dirty = map[string][]command.Epoch{}, map[string]struct{}{}
	}
	e.lists[key], e.dirty[key] = list[max(len(list)-command.MaxEpochs, 0):], struct{}{}
}

// begin appends an epoch to the stream's own list. It tolerates repetition, because a service may
// propose its epoch more than once.
func (e *epochs) begin(next command.Epoch) {
	if own := e.lists[""]; !slices.Contains(own, next) {
		e.set("", append(slices.Clip(own), next))
	}
}

func (e *epochs) restore(key string, value []byte) bool {
	r := varint.NewReader(value)
	list := command.ReadEpochs(&r)
	if r.Failed() {
		return false
	}
	key = strings.Clone(key[len(PrefixEpochs):])
	e.set(key, list)
	delete(e.dirty, key)
	return true
}

func (e *epochs) changes(kvs []storage.KV) []storage.KV {
	for key := range e.dirty {
		kvs = append(kvs, storage.KV{Key: PrefixEpochs + key, Value: command.AppendEpochs(nil, e.lists[key])})
	}
	return kvs
}

func (e *epochs) touch() {
	for key := range e.lists {
		e.dirty[key] = struct{}{}
	}
}
