package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/storage"
)

// This file runs counts within a writer, one batch between two commits.

// counter is a count that a writer runs: a command's, or a [check].
type counter interface {
	// step compares one batch, and reports whether it was the last.
	step(ctx context.Context) (last bool, err error)
	findings() *findings
	// raise adds the alarm for the findings to a batch, if one is due. opened says that the periods get a new gap.
	raise(b *Batch, opened bool)
	// end is called once: after the periods have the findings, or with the error that has ended the writer.
	end(err error)
}

// counting is the state of a writer's count.
type counting struct {
	counter      // nil if none runs
	scanned bool // the findings wait for the period writer
}

// errAbandoned ends a count, but not its writer.
var errAbandoned = errors.New("the count has ended early")

// stepCount begins or advances a count, and reports whether the writer should go on at once.
func (w *writer) stepCount(ctx context.Context) (busy bool, err error) {
	if w.count.counter == nil {
		w.count.counter = w.nextCounter()
	}
	switch {
	case w.count.counter == nil:
		return false, nil
	case !w.count.scanned:
		w.count.scanned, err = w.count.step(ctx)
		if errors.Is(err, errAbandoned) {
			w.count, err = counting{}, nil
		} else if w.count.scanned {
			w.board.demands.Wake() // the period writer needs completeness logs
		}
		return true, err
	case w.keeper.stored == nil: // there are no periods
		err := w.raiseFindings(ctx, false)
		w.endCount(err)
		return true, err
	}
	return false, nil
}

// nextCounter returns the count that is due, or nil. A command's count waits until the periods have all sign-offs.
func (w *writer) nextCounter() counter {
	if w.table == nil {
		return nil
	}
	if w.position.State.Periods.Suspect > 0 {
		return w.newCheck()
	}
	if w.position.State.Vanished.Last > 0 {
		return w.newVanishedCheck()
	}
	posted := w.board.read()
	if !posted.current && posted.refusal == nil && w.o.Statements != nil {
		return nil
	}
	o := w.service.take()
	if o == nil {
		return nil
	}
	s, err := newScan(w.stream, &o.CountRequest, o.matches)
	if err != nil {
		w.service.post(o, failedCount(err))
		return nil
	}
	if o.Record != "" {
		return w.newSigning(o, s)
	}
	return &orderedCount{
		w:      w,
		order:  o,
		scan:   s,
		census: newCensus(&o.CountRequest),
		found:  newFindings(w.keeper.stored, o.dayOf),
		gone:   deletedIDs{},
	}
}

// raiseFindings commits the alarm of a count that has read all.
func (w *writer) raiseFindings(ctx context.Context, opened bool) error {
	b := &Batch{Position: w.position}
	w.count.raise(b, opened)
	if w.keeper.stored == nil {
		b.Position.State.Periods.Suspect = 0
	}
	return w.commit(ctx, b)
}

func (w *writer) endCount(err error) {
	if w.count.counter != nil {
		w.count.end(err)
	}
	w.count = counting{}
}

// lookUp says for each row whether the table has it.
func (w *writer) lookUp(ctx context.Context, rows []Row) (found []Presence, err error) {
	if len(rows) == 0 {
		return nil, nil
	}
	w.identify(rows)
	err = w.call(ctx, func(ctx context.Context) (err error) {
		found, err = w.table.LookUp(ctx, rows)
		return err
	})
	return found, err
}

// readRows returns the next batch of rows up to the sequence last. selects may leave messages out.
func (w *writer) readRows(c *cursor, last uint64, selects func(*storage.Message) bool) ([]Row, error) {
	var batch pending
	err := c.read(last, func(m *storage.Message) bool {
		if selects(m) {
			batch.addRow(m, w.stream.SharedConfig())
		}
		return !batch.full(w.limits)
	})
	if w.ended() { // the messages may belong to the next epoch
		return nil, errEnded
	}
	return batch.rows, err
}

// rewound returns the time up to which the destination may have had rows of another history, or the zero time.
func (w *writer) rewound() time.Time {
	s := &w.position.State
	if s.Abandoned == 0 {
		return time.Time{}
	}
	return cmp.Or(s.Rewound, fleet.Later(s.Restored, w.stream.Created()))
}

// lackEvent describes the missing rows that no sign-off covers.
func (w *writer) lackEvent(f *findings, cause string) Event {
	since := w.o.Now()
	for _, gap := range f.gaps {
		since = fleet.Earlier(since, gap.Since)
	}
	n := f.unsigned()
	return Event{
		Time:  w.o.Now().UTC(),
		Kind:  Lacking,
		Count: n,
		Text: fmt.Sprintf(
			"%s, and the table lacks the rows of %s of the stream's messages: %s", cause, fleet.Number(n), w.refillAdvice(since.UTC().Format(time.RFC3339))),
	}
}

// refillAdvice says how to get the rows since some time back. `hub reconcile` reaches only the sinks that have periods.
func (w *writer) refillAdvice(since string) string {
	if len(w.keeper.stored) == 0 {
		return "to write the whole stream again, delete the table's row in petiole_sinks"
	}
	return "`hub reconcile '*' --from " + since + "` lists the gaps; add --refill to write the rows again, " +
		"or --close REASON if they were deleted on purpose or cannot come back"
}

// orderedCount is the count or refill of a command.
type orderedCount struct {
	w      *writer
	order  *order
	scan   *scan
	census *census
	found  *findings
	gone   deletedIDs

	vanished uint64 // see [Count]
	marked   uint64 // the erased messages that the stream still has
}

func (c *orderedCount) findings() *findings { return c.found }

func (c *orderedCount) step(ctx context.Context) (last bool, _ error) {
	w := c.w
	if !w.service.post(c.order, c.scan.progress(w.position.Sequence)) {
		return false, errAbandoned
	}
	if c.order.Refill && w.board.read().refusesRefill() != nil { // an administrator may just have helped
		if err := w.inspectTable(ctx); err != nil {
			return false, err
		}
	}
	rows, err := w.readRows(&c.scan.cursor, w.position.Sequence, c.selects)
	if err == nil && c.order.Refill {
		err = w.board.read().refusesRefill()
	}
	if err != nil && !errors.Is(err, errEnded) { // the sink itself can go on
		c.end(err)
		return false, errAbandoned
	}
	if err := cmp.Or(err, c.compare(ctx, rows)); err != nil {
		return false, err
	}
	if c.scan.next <= w.position.Sequence {
		return false, nil
	}
	if err := c.countSlice(ctx); err != nil || !c.censusDone() {
		return false, err
	}
	c.addCensus()
	// A restored stream may never have had an erased message, whose record then hides another hole.
	mayHideHoles := c.overwritten() > 0 && !c.order.Since.After(w.rewound())
	if c.scan.holes == 0 && !mayHideHoles {
		c.found.proven, c.found.matches = c.order.Interval, c.order.matches
		if unseen := fleet.Later(c.scan.trimmed, w.rewound()); !unseen.IsZero() {
			c.found.proven.Since = fleet.Later(c.order.Since, completeness.Stamp(unseen).Add(time.Microsecond))
		}
	}
	return true, nil
}

// selects reports whether the count looks a message up. The others may be marked too.
func (c *orderedCount) selects(m *storage.Message) bool {
	if c.scan.selects(m) != nil {
		return true
	}
	if s := c.w.sweep; s != nil && s.marks != nil && !s.marks.empty() && s.marks.Names(m) {
		c.marked++
	}
	return false
}

// compare adds up a batch, after it has written the rows that a refill should.
func (c *orderedCount) compare(ctx context.Context, rows []Row) error {
	found, err := c.w.lookUp(ctx, rows)
	if err != nil {
		return err
	}
	var wanted []Row
	for i := range rows {
		r := &rows[i]
		if c.order.Refill && found[i].Writable() && !c.deletedOnPurpose(r) {
			wanted = append(wanted, *r)
		} else {
			c.add(r, found[i], false)
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	if err := c.refill(ctx, wanted); err != nil {
		return err
	}
	if found, err = c.w.lookUp(ctx, wanted); err != nil { // a trigger may have dropped some
		return err
	}
	for i := range wanted {
		c.add(&wanted[i], found[i], true)
	}
	return nil
}

// deletedOnPurpose reports whether someone has signed for the missing rows of r's edge and time.
func (c *orderedCount) deletedOnPurpose(r *Row) bool {
	periods := timeline(c.w.keeper.stored[r.exporter])
	return signedDeletion(periods.at(r.Time))
}

func (c *orderedCount) refill(ctx context.Context, rows []Row) error {
	e := Event{
		Time:  c.w.o.Now().UTC(),
		Kind:  Refilled,
		First: rows[0].Seq,
		Last:  rows[len(rows)-1].Seq,
		Count: uint64(len(rows)),
	}
	e.Text = fmt.Sprintf("%s has written %s again, because the table lacked their rows", text([]byte(c.order.By)), e.Messages())
	return c.w.commit(ctx, &Batch{Rows: rows, Events: []Event{e}, Position: c.w.position, Refill: true})
}

// add counts one message. written says that a refill has just offered its row to the table.
func (c *orderedCount) add(r *Row, p Presence, written bool) {
	c.census.exporters[r.Edge] = r.exporter
	if p.Erased {
		c.marked++
		return
	}
	t := c.scan.tally(r.exporter, r.Time)
	t.Messages++
	switch {
	case p.Deleted:
		if c.gone.repeats(r.ID) {
			t.Duplicates++
		}
	case p.Missing():
		c.miss(r, p)
		return
	case p.Duplicate, p.Seq != r.Seq && c.w.hasMessage(p.Seq, r.ID):
		t.Duplicates++
	default:
		c.countLateRow(r, p)
		if written {
			t.Refilled++
		}
	}
	if written {
		c.found.refill(r.exporter, r.Time)
	}
}

// deletedIDs has the messages of deleted rows that a count has met. No row tells the first of them from a copy.
type deletedIDs map[[16]byte]bool

// maxDeletedIDs bounds a count's memory. The copies of further deleted rows make `extra` negative.
const maxDeletedIDs = 500_000

// repeats adds an ID, and reports whether it was there.
func (ids deletedIDs) repeats(id [16]byte) bool {
	had := ids[id]
	if len(ids) < maxDeletedIDs {
		ids[id] = true
	}
	return had
}

// miss counts a missing row.
func (c *orderedCount) miss(r *Row, p Presence) {
	c.scan.tally(r.exporter, r.Time).Missing++
	c.found.miss(r.exporter, r.Time)
	if p.Vanished {
		c.vanished++
	}
}

// hasMessage reports whether the stream has the message with an ID at a sequence. A restore changes sequences.
func (w *writer) hasMessage(seq uint64, id [16]byte) (has bool) {
	_ = w.stream.View(func(store storage.Store, _ sync.Locker) error { // without that message, the other one is the row's
		m, err := store.Load(seq)
		has = err == nil && idOf(&m, new(originOf(m.Header))) == id
		return err
	})
	return has
}

func (c *orderedCount) raise(b *Batch, opened bool) {
	if opened {
		b.Report(c.w.lackEvent(c.found, "rows were deleted, or the table was restored alone"))
	}
}

func (c *orderedCount) end(err error) {
	result := c.scan.result()
	result.Compared, result.TalliedOf09, result.Remembered = true, true, c.census.remembered
	result.Unsigned, result.Vanished = c.found.unsigned(), c.vanished
	result.Rewound = c.w.rewound()
	c.w.finish(c.order, result, err)
}

// finish ends an order with its result, or with an error.
func (w *writer) finish(o *order, result Count, err error) {
	if errors.Is(err, errEnded) || errors.Is(err, ErrConflict) {
		err = errors.New(interrupted)
	}
	if err != nil {
		result = failedCount(err)
	}
	w.service.post(o, result)
}

// warnOfReturns raises an alarm in b if it inserts a row that the table may have had before a restore of the hub.
func (w *writer) warnOfReturns(ctx context.Context, b *Batch) error {
	until := b.Position.State.Resent
	if until.IsZero() || w.table == nil {
		return nil
	}
	var old []Row
	for i := range b.Rows {
		if !completeness.Stamp(b.Rows[i].Time).After(until) {
			old = append(old, b.Rows[i])
		}
	}
	found, err := w.lookUp(ctx, old)
	if i := slices.IndexFunc(found, Presence.Writable); err == nil && i >= 0 {
		b.Position.State.Resent = time.Time{}
		b.Report(Event{
			Time:  w.o.Now().UTC(),
			Kind:  Returned,
			First: old[i].Seq,
			Last:  old[i].Seq,
			Text: fmt.Sprintf(
				"since a restore of the hub, the sink writes rows whose time is before %s, beginning with sequence %d: if you had deleted rows of that time, delete them again",
				until.Add(time.Second).UTC().Format(time.RFC3339), old[i].Seq),
		})
	}
	return err
}
