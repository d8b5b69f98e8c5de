package service

import (
	"slices"
	"testing"
)

// Waking one consumer does not queue the others.
func TestReadyConsumers(t *testing.T) {
	a, b, c := new(liveConsumer), new(liveConsumer), new(liveConsumer)
	all := map[string]*liveConsumer{"a": a, "b": b, "c": c}
	var r readyConsumers
	r.add(a)
	r.add(b)
	r.add(a)
	if got := r.take(nil, all); !slices.Equal(got, []*liveConsumer{a, b}) {
		t.Errorf("%d are ready, want the two that were added", len(got))
	}
	r.add(a)
	r.add(nil)
	if got := r.take(nil, all); len(got) != 3 {
		t.Errorf("%d are ready, want all", len(got))
	}
	if got := r.take(nil, all); len(got) != 0 {
		t.Errorf("%d are still ready", len(got))
	}
	r.add(a)
	if got := r.take(nil, all); len(got) != 1 {
		t.Error("one that was among all is not ready again")
	}
}
