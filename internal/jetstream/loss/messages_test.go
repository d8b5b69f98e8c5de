package loss

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/storage"
)

// A stream forgets ranges of lost messages once its limits would have removed those messages
// anyway, or when there are too many ranges.
func TestMessages(t *testing.T) {
	var m Messages
	kept := map[string]string{}
	save := func(first uint64) string {
		for _, kv := range m.Changes(first) {
			if kv.Value == nil {
				delete(kept, kv.Key)
			} else {
				kept[kv.Key] = string(kv.Value)
			}
		}
		m.Saved()
		var keys []string
		for k := range kept {
			keys = append(keys, strings.TrimLeft(strings.TrimPrefix(k, Prefix), "0"))
		}
		slices.Sort(keys)
		return strings.Join(keys, " ")
	}
	add := func(spans ...storage.Span) {
		for _, s := range spans {
			m.Add(s, time.Unix(1, 0))
		}
	}
	add(storage.Span{First: 0x20, Last: 0x30}, storage.Span{First: 3, Last: 5}, storage.Span{First: 7, Last: 7})
	for _, step := range []struct {
		first uint64 // the stream's first sequence
		add   storage.Span
		want  string
	}{
		{1, storage.Span{}, "20 3 7"},
		{7, storage.Span{}, "20 7"},
		{0x25, storage.Span{}, "20"},
		{0x25, storage.Span{First: 2, Last: 0x24}, "2 20"}, // the stream's first sequence is after this lost range only because of the loss itself, so the range is kept
		{0x25, storage.Span{}, "2 20"},
		{0x26, storage.Span{}, "20"},
		{0x26, storage.Span{First: 7, Last: 0x90}, "20 7"}, // this range is saved under the same key as one that was forgotten earlier
	} {
		if step.add.First != 0 {
			add(step.add)
		}
		if got := save(step.first); got != step.want {
			t.Errorf("the stream begins at %#x: kept are %q, want %q", step.first, got, step.want)
		}
	}
	if got := m.From(0x28); !slices.Equal(got, []storage.Span{{First: 0x28, Last: 0x90}, {First: 0x28, Last: 0x30}}) {
		t.Errorf("from 0x28 on are lost %v", got)
	}
	var again Messages
	for _, k := range slices.Sorted(func(yield func(string) bool) {
		for k := range kept {
			if !yield(k) {
				return
			}
		}
	}) {
		if err := again.Restore([]byte(kept[k])); err != nil {
			t.Error(err)
		}
	}
	if !slices.Equal(again.From(0), m.From(0)) {
		t.Errorf("restored are %v", again.From(0))
	}
	for _, bad := range []string{"", "{}", `{"first":5,"last":4}`} {
		if err := again.Restore([]byte(bad)); !errors.Is(err, storage.ErrCorrupt) {
			t.Errorf("%q: %v", bad, err)
		}
	}
	for i := range uint64(MaxSpans) {
		add(storage.Span{First: 1000 + 2*i, Last: 1000 + 2*i})
	}
	if save(1); len(kept) != MaxSpans || len(m.From(0)) != MaxSpans || m.From(0)[0].First != 1000 {
		t.Errorf("of many are kept %d", len(kept))
	}
}
