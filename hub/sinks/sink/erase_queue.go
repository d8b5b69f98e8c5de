package sink

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage"
)

// erasePause is the time between two attempts of an [eraseQueue]. It also collects messages for the first.
const erasePause = time.Second

// Erasable is a message whose row, or whose original's row, is erased.
type Erasable struct {
	Seq    uint64
	Stored time.Time
}

// Queue is the queue of MQTT, in which the stream's delivered messages wait for bridges.
type Queue interface {
	// Unsent returns the sequences of the stream that each bridge has yet to pass on.
	Unsent(context.Context) (map[string][]uint64, error)
	// EraseRemoved and Erased are those of its [jetstream.Stream].
	EraseRemoved(context.Context) error
	Erased(context.Context) error
}

// eraseQueue erases the messages that a sweep has found. It has a goroutine of its own, so rows never wait for it.
type eraseQueue struct {
	stream  *jetstream.Stream
	awaited func(Erasable) string // see [Options.Awaited]
	mqtt    Queue
	added   lifecycle.Signal

	mu    sync.Mutex
	inbox eraseWork // what run has not taken yet
	waits string    // what the work of run waits for, or "" if it has none
	err   error     // why its last attempt has failed
}

// eraseWork is what remains to do.
type eraseWork struct {
	messages []Erasable
	remains  bool // overwrite what the stream has removed, because an erased row's message may have expired
	// queueBegun says that the queue of MQTT has been told to overwrite the copies of all those.
	queueBegun bool
}

func (w *eraseWork) empty() bool { return len(w.messages) == 0 && !w.remains }

const overwriting = "the overwriting of the stream's files"

func (q *eraseQueue) add(work eraseWork) {
	if work.empty() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inbox.join(work)
	q.added.Wake()
}

// join adds more, and keeps the messages in order. A sweep that begins again finds some of them twice.
func (w *eraseWork) join(more eraseWork) {
	w.remains = w.remains || more.remains
	w.queueBegun = w.queueBegun && more.empty()
	w.messages = append(w.messages, more.messages...)
	slices.SortFunc(w.messages, func(a, b Erasable) int { return cmp.Compare(a.Seq, b.Seq) })
	w.messages = slices.CompactFunc(w.messages, func(a, b Erasable) bool { return a.Seq == b.Seq })
}

// state says what the queue waits for. That is "" once all replicas have overwritten all that was added.
func (q *eraseQueue) state() (waits string, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waits == "" && !q.inbox.empty() {
		return overwriting, nil
	}
	return q.waits, q.err
}

// take moves the inbox to work.
func (q *eraseQueue) take(work *eraseWork) {
	q.mu.Lock()
	defer q.mu.Unlock()
	work.join(q.inbox)
	q.inbox, q.waits = eraseWork{}, cmp.Or(q.waits, overwriting)
}

// settle records the result of an attempt, and reports whether nothing is left of its work.
func (q *eraseQueue) settle(reader string, err error) (done bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	node, waiting := errors.AsType[*erasure.WaitError](err)
	switch {
	case waiting:
		q.waits, q.err = "the stream's files, because "+node.Error(), nil
	case err != nil:
		q.waits, q.err = overwriting, err
	default:
		q.waits, q.err = reader, nil
	}
	return q.waits == ""
}

// run works until ctx ends.
func (q *eraseQueue) run(ctx context.Context) {
	for {
		select {
		case <-q.added:
		case <-ctx.Done():
			return
		}
		var work eraseWork
		for done := false; !done; {
			q.take(&work)
			if !retry.Sleep(ctx, erasePause) {
				return
			}
			done = q.settle(q.attempt(ctx, &work))
		}
	}
}

// attempt does as much of the work as it may. It returns the reader that the next message waits for.
func (q *eraseQueue) attempt(ctx context.Context, work *eraseWork) (reader string, _ error) {
	n := sort.Search(len(work.messages), func(i int) bool { // readers pass the messages in order
		awaited := q.awaited(work.messages[i])
		reader = cmp.Or(awaited, reader)
		return awaited != ""
	})
	passed := make([]uint64, n)
	for i := range passed {
		passed[i] = work.messages[i].Seq
	}
	if len(passed) > 0 {
		deleted, err := q.stream.Erase(ctx, passed)
		if err != nil {
			return "", err
		}
		if deleted < uint64(len(passed)) { // the others have expired meanwhile
			work.remains = true
		}
		work.messages = work.messages[len(passed):]
	}
	if reader != "" {
		return reader, nil
	}
	if work.remains {
		if err := q.stream.EraseRemoved(ctx); err != nil {
			return "", err
		}
		work.remains = false
	}
	if err := q.stream.Erased(ctx); err != nil {
		return "", err
	}
	return q.eraseCopies(ctx, work)
}

// eraseCopies waits until no bridge has a message that has left the stream, and then overwrites the queue's copies.
// Skipping such a message would make the other broker's totals wrong. The stream itself says which they are, so a new
// leader waits for the same.
func (q *eraseQueue) eraseCopies(ctx context.Context, work *eraseWork) (reader string, _ error) {
	if !work.queueBegun {
		unsent, err := q.mqtt.Unsent(ctx)
		if err != nil {
			return "", err
		}
		for _, bridge := range slices.Sorted(maps.Keys(unsent)) {
			if q.lacksAny(unsent[bridge]) {
				return "bridge " + bridge + ", whose broker has not acknowledged a message yet", nil
			}
		}
		if err := q.mqtt.EraseRemoved(ctx); err != nil {
			return "", err
		}
		work.queueBegun = true
	}
	return "", q.mqtt.Erased(ctx)
}

func (q *eraseQueue) lacksAny(seqs []uint64) bool {
	lacks := true
	_ = q.stream.View(func(store storage.Store, _ sync.Locker) error { // a stream out of service proves nothing
		lacks = slices.ContainsFunc(seqs, func(seq uint64) bool { return !store.Has(seq) })
		return nil
	})
	return lacks
}

// Passed reports whether the destination has all of its stream up to a sequence. A position from before the
// stream's present epoch proves nothing, because a restore reuses sequences.
func (s *Sink) Passed(seq uint64) bool {
	st := s.led()
	if st == nil {
		return false
	}
	epochs := st.AppliedEpochs()
	s.progress.mu.Lock()
	defer s.progress.mu.Unlock()
	pos := &s.progress.position
	return pos.Sequence >= seq && len(epochs) > 0 && pos.epoch() == epochs[len(epochs)-1].ID
}
