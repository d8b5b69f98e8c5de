package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// reviewInterval is the time between two looks at the history, and between two attempts at a table that refuses.
const reviewInterval = time.Minute

// sweep finds the messages that a table's marks concern, one batch between two commits. It reads the stream from
// its start, and then follows the position. Each writer sweeps again, because a disk image may have brought erased
// messages back without a trace.
type sweep struct {
	w     *writer
	table Eraser
	queue *eraseQueue

	marks *ErasedRows // nil until the table has given them
	cursor
	goal    uint64 // the stream's last sequence when the marks were read
	reached bool   // the cursor has passed the goal
	refusal error  // why the sweep pauses until the next review

	lifetime context.Context // of the helpers
	helpers  sync.WaitGroup  // the queue, and the searches
	searches map[searchID]*search

	reviewed time.Time
	recorded map[string]uint64 // see [History.Erasures]
}

// startSweep lets the writer serve erasures until it calls stop.
func (w *writer) startSweep(ctx context.Context) (stop func()) {
	table, ok := w.o.Destination.(Eraser)
	if !ok {
		return func() {}
	}
	queue := &eraseQueue{stream: w.stream, awaited: w.o.Awaited, mqtt: w.o.Queue, added: lifecycle.NewSignal()}
	ctx, cancel := context.WithCancel(ctx)
	s := &sweep{w: w, table: table, queue: queue, lifetime: ctx}
	s.helpers.Go(func() { queue.run(ctx) })
	w.sweep = s
	return func() {
		cancel()
		s.helpers.Wait()
	}
}

// step advances the sweep, and reports whether the writer should go on at once. s may be nil.
func (s *sweep) step(ctx context.Context) (busy bool, err error) {
	if s == nil {
		return false, nil
	}
	due := s.w.o.Now().Sub(s.reviewed).Abs() >= reviewInterval
	if s.refusal == nil || due {
		s.refusal = s.advance(ctx)
	}
	if endsWriter(s.refusal) {
		return false, s.refusal
	}
	if due {
		s.review()
	}
	err = s.answerErasures(ctx)
	return s.refusal == nil && s.behind(), err
}

// behind reports whether the table has rows whose messages the sweep must still read.
func (s *sweep) behind() bool { return !s.marks.empty() && s.next <= s.w.position.Sequence }

// begin reads the marks, and goes back to the stream's start.
func (s *sweep) begin(ctx context.Context) error {
	var marks *ErasedRows
	err := s.w.call(ctx, func(ctx context.Context) (err error) {
		marks, err = s.table.Marks(ctx)
		return err
	})
	if err != nil {
		return err
	}
	s.marks, s.refusal = marks, nil
	s.cursor = cursor{stream: s.w.stream, next: 1}
	s.goal, s.reached = s.w.stream.State().Last, false
	return nil
}

// advance reads one batch. After an error it reads the same again.
func (s *sweep) advance(ctx context.Context) error {
	if s.marks == nil {
		if err := s.begin(ctx); err != nil {
			return err
		}
	}
	if s.behind() {
		from := s.next
		found, err := s.nextBatch(ctx)
		if err != nil {
			s.next = from
			return err
		}
		s.queue.add(eraseWork{messages: found})
	}
	if !s.reached && s.next > s.goal && !s.marks.empty() {
		s.reached = true
		s.queue.add(eraseWork{remains: true})
	}
	return nil
}

// errUnreadable pauses a sweep, but not the rows, which may lie beyond the damage.
var errUnreadable = errors.New("the sink cannot search its stream")

// nextBatch returns the next batch's messages that have a mark, and the copies that it marks.
func (s *sweep) nextBatch(ctx context.Context) (found []Erasable, _ error) {
	var named, suspects pending
	err := s.read(s.w.position.Sequence, func(m *storage.Message) bool {
		if s.marks.Names(m) {
			found = append(found, Erasable{m.Seq, time.Unix(0, m.Time)})
			named.addRow(m, s.w.stream.SharedConfig())
			s.marks.addOriginal(m)
		} else if s.suspects(m) {
			suspects.addRow(m, s.w.stream.SharedConfig())
		}
		return !named.full(s.w.limits) && !suspects.full(s.w.limits)
	})
	switch {
	case s.w.ended(): // the messages may belong to the next epoch
		return nil, errEnded
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errUnreadable, errors.Unwrap(err))
	}
	if err := s.amend(ctx, named.rows); err != nil {
		return nil, err
	}
	copies, err := s.markCopies(ctx, suspects.rows)
	for i := range copies {
		found = append(found, Erasable{copies[i].Seq, copies[i].Stored})
	}
	return found, err
}

// suspects reports whether a message may be a copy of a marked one, also under another prefix.
func (s *sweep) suspects(m *storage.Message) bool {
	marked := func(alias storage.Message) bool { return s.marks.Names(&alias) || s.marks.Suspects(&alias) }
	edge, _ := wire.HeaderValue(m.Header, command.HeaderEdge)
	return s.marks.Suspects(m) || slices.ContainsFunc(s.w.exports.renamed(text(edge), m), marked)
}

// amend shows messages to the table while the stream still has them. The search for copies relies on the result.
func (s *sweep) amend(ctx context.Context, rows []Row) error {
	if len(rows) == 0 {
		return nil
	}
	return s.w.call(ctx, func(ctx context.Context) error { return s.table.Amend(ctx, rows) })
}

// markCopies returns the suspects that repeat an erased row. Their records precede their erasure, because only
// those tell later how long an edge has them.
func (s *sweep) markCopies(ctx context.Context, suspects []Row) (copies []Row, _ error) {
	presences, err := s.w.lookUp(ctx, suspects)
	for i, p := range presences {
		if p.Erased && !p.Row {
			copies = append(copies, suspects[i])
		}
	}
	if err != nil || len(copies) == 0 {
		return nil, err
	}
	return copies, s.w.call(ctx, func(ctx context.Context) error { return s.table.MarkCopies(ctx, copies) })
}

// state says what the marked messages wait for, or why their erasure cannot go on. Both are empty once all are overwritten.
func (s *sweep) state() (waits, problem string) {
	waits, failure := s.queue.state()
	if err := cmp.Or(s.refusal, failure); err != nil {
		return "", failedCount(err).Problem
	}
	if !s.reached || s.behind() {
		last := max(s.goal, s.w.position.Sequence, 1)
		return fmt.Sprintf("the sweep of the stream, which is at %d%%", 100*(s.next-1)/last), ""
	}
	return waits, ""
}

// review compares the marks with the history, and posts the alarms.
func (s *sweep) review() {
	s.reviewed = s.w.o.Now()
	if errors.Is(s.refusal, ErrForgets) {
		return
	}
	s.recorded = s.w.o.History.Erasures()
	var alarms health.List
	erases := len(s.recorded) > 0
	if s.marks != nil {
		alarms = undone(s.w.o.Label, s.recorded, s.marks.Rows)
		erases = !s.marks.empty()
	}
	if _, problem := s.state(); erases && problem != "" {
		alarms.Add(health.SinkErasure.New("the stream may still have messages of erased rows of %s: %s", escape.Line(s.w.o.Label), problem))
	}
	s.w.erasures.post(alarms)
}
