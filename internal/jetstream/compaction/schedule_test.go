package compaction

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/storage"
	"petiole/storage/msgstore"
)

type fake struct{ name string }

func (f *fake) String() string       { return f.name }
func (*fake) File() *filestore.Store { return nil }
func (*fake) Repairing() bool        { return false }
func (*fake) Removing() bool         { return false }
func (*fake) Checkpoint() error      { return nil }
func (*fake) Postponed(error)        {}

func TestSchedule(t *testing.T) {
	s, a, b := newSchedule(), &fake{"a"}, &fake{"b"}
	begun := time.Unix(1_000_000, 0)
	at := func(after time.Duration) time.Time { return begun.Add(after) }
	one, two := storage.State{Msgs: 1}, storage.State{Msgs: 2}
	check := func(what string, x Stream, st storage.State, now time.Time, want bool) {
		t.Helper()
		if got := s.due(x, st, now); got != want {
			t.Errorf("%s: due %t", what, got)
		}
	}
	check("new", a, one, begun, true)
	s.small(a, one)
	check("as it was when it was small", a, one, begun, false)
	check("changed", a, two, begun, true)

	if !s.postpone(b, begun) {
		t.Error("the first time it is postponed nobody is told")
	}
	check("postponed", b, one, at(retryDelay-1), false)
	check("after its wait", b, one, at(retryDelay), true)
	if s.postpone(b, at(retryDelay)) {
		t.Error("it is told again and again that a file waits")
	}
	s.done(b)
	check("done", b, one, at(retryDelay), true)

	s.postpone(b, begun)
	s.forget(func(x Stream) bool { return x == Stream(a) })
	if len(s.fine) != 1 || len(s.later) != 0 {
		t.Errorf("%d and %d are remembered", len(s.fine), len(s.later))
	}
}

// A single fall, such as a purge, delays no compaction. A lasting one does, until it ends.
func TestShrinkingStreamWaits(t *testing.T) {
	s, a := newSchedule(), &fake{"a"}
	for i, look := range []struct {
		size uint64
		due  bool
	}{{9, true}, {8, true}, {7, false}, {2, false}, {2, true}} {
		if got := s.due(a, storage.State{Bytes: look.size * minFall}, time.Time{}); got != look.due {
			t.Errorf("look %d: due %t", i, got)
		}
	}
}

func TestOutcomes(t *testing.T) {
	for _, test := range []struct {
		err    error
		ending bool
		want   outcome
	}{
		{nil, false, done},
		{nil, true, done},
		{context.Canceled, true, ended},
		{fmt.Errorf("x: %w", storage.ErrClosed), false, ended}, // the stream was deleted or went offline
		{fmt.Errorf("x: %w", msgstore.ErrPostponed), false, postponed},
		{syscall.ENOSPC, false, postponed},
		{&storage.CorruptError{}, false, damaged},
		{fmt.Errorf("%w: %w", storage.ErrFailed, syscall.EIO), false, damaged},
		{fmt.Errorf("%w: %w", storage.ErrFailed, syscall.EIO), true, damaged}, // a storage failure is reported even while the engine is closing
		{errors.New("any other"), false, refused},
	} {
		if got := outcomeOf(test.err, test.ending); got != test.want {
			t.Errorf("%v (ending %t): %d, want %d", test.err, test.ending, got, test.want)
		}
	}
}
