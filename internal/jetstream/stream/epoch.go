package stream

import (
	"slices"
	"strings"

	"petiole/internal/jetstream/command"
	"petiole/internal/varint"
	"petiole/storage"
)

// PrefixEpochs is the key of the stream's own epochs in the keyed state. Followed by an origin's key,
// it is the key of that origin's epochs.
const PrefixEpochs = "epochs:"

// epochs holds lists of epochs, oldest first. The lists are immutable.
type epochs struct {
	lists map[string][]command.Epoch // by the origin's key; "" is the stream itself
	dirty map[string]struct{}
}

// Epochs returns the known epochs of the origin with that key, or with "" the stream's own. The
// caller must not modify the list.
func (m *Machine) Epochs(key string) []command.Epoch { return m.epochs.lists[key] }

func (e *epochs) set(key string, list []command.Epoch) {
	if e.lists == nil {
		e.lists, e.dirty = map[string][]command.Epoch{}, map[string]struct{}{}
	}
	e.lists[key], e.dirty[key] = list[max(len(list)-command.MaxEpochs, 0):], struct{}{}
}

// begin adds an epoch of the stream itself. A service may propose its epoch more than once.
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
