package registry

import (
	"encoding/json"
	"iter"
	"slices"

	"petiole/internal/base/treap"
)

// table is an immutable sorted map of records. A change does not copy the other records, because a whole fleet may
// join at once.
type table[T any] struct{ records *treap.Map[*T] }

// lookup returns a record, and whether it exists.
func (t table[T]) lookup(key string) (record T, ok bool) {
	if p := t.records.Get(key); p != nil {
		return *p, true
	}
	return record, false
}

// get returns a record, or the zero value.
func (t table[T]) get(key string) T {
	record, _ := t.lookup(key)
	return record
}

// all yields the records, sorted by key. The caller must not change them.
func (t table[T]) all() iter.Seq2[string, *T] { return t.records.All("") }

// with returns the table after an entry. A nil value deletes the record.
func (t table[T]) with(key string, value []byte) (table[T], error) {
	if value == nil {
		return table[T]{t.records.Without(key)}, nil
	}
	record := new(T)
	if err := json.Unmarshal(value, record); err != nil {
		return t, err
	}
	return table[T]{t.records.With(key, record)}, nil
}

// changedSince returns the keys of the records that were written or deleted since an earlier table.
func (t table[T]) changedSince(before table[T]) []string {
	return treap.Changed(before.records, t.records, func(a, b *T) bool { return a == b })
}

// index is an immutable map from a term to the keys of the records that have it.
type index struct{ keys *treap.Map[[]string] }

// get returns the sorted keys. The caller must not change them.
func (x index) get(term string) []string { return x.keys.Get(term) }

// all yields the terms in order, each with its keys.
func (x index) all() iter.Seq2[string, []string] { return x.keys.All("") }

// update returns the index after the terms of a record have changed.
func (x index) update(key string, before, after []string) index {
	if slices.Equal(before, after) {
		return x
	}
	for _, term := range slices.Concat(before, after) {
		keys := slices.DeleteFunc(slices.Clone(x.get(term)), func(other string) bool { return other == key })
		if slices.Contains(after, term) {
			keys = append(keys, key)
			slices.Sort(keys)
		}
		if len(keys) == 0 {
			x.keys = x.keys.Without(term)
		} else {
			x.keys = x.keys.With(term, keys)
		}
	}
	return x
}
