package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/storage"
)

// This file turns a sign-off for the missing rows of some time into records of those rows. A later loss within
// that time is then an ordinary gap, which a refill ends.

// maxSigned is the most rows that a signing records. More are retention, and their records would take the room again.
const maxSigned = 100_000

// signing counts the gaps that a command has closed, and then records their rows. It counts first, so a gap
// that has grown since its signer saw it opens again, and gets no records.
type signing struct {
	w     *writer
	order *order
	gaps  map[section]completeness.Period // by their start
	found *findings

	scan    *scan     // the pass through the stream
	tallied time.Time // how far the pass through the table has come

	// missing has the keys of the missing rows, with the sequence of each that needs its message for the record.
	missing  []Row
	recorded uint64
}

// SignedRows reports whether p is a gap of counted rows that was closed with a reason, and that still covers their time.
func SignedRows(p completeness.Period, reason string) bool {
	return signedDeletion(p) && p.State != completeness.Gap && p.Reason == text([]byte(reason))
}

// newSigning returns nil after it has ended the order, if the sign-offs stay as they are.
func (w *writer) newSigning(o *order, s *scan) counter {
	c := &signing{
		w:       w,
		order:   o,
		gaps:    map[section]completeness.Period{},
		found:   newFindings(w.keeper.stored, o.dayOf),
		scan:    s,
		tallied: o.Since,
	}
	var rows uint64
	for edge, list := range w.keeper.stored {
		for _, p := range list {
			covered := !p.Since.Before(o.Since) && !p.Until.After(o.Until)
			if SignedRows(p, o.Record) && covered && o.matches(edge) {
				c.gaps[section{edge, p.Since.UnixMicro()}] = p
				rows += *p.Missing
			}
		}
	}
	switch forgetting := w.board.read().forgetting; {
	case w.upkeep.recorder == nil || rows == 0:
		c.end(nil)
	case forgetting != "":
		c.end(errors.New(forgetting))
	case rows > maxSigned:
		c.end(fmt.Errorf("one sign-off records at most %s rows", fleet.Number(maxSigned)))
	default:
		return c
	}
	return nil
}

func (c *signing) findings() *findings { return c.found }

// gapOf returns the key of the gap that has a row's time, and whether the signing has that gap.
func (c *signing) gapOf(r *Row) (key section, ok bool) {
	p := timeline(c.found.periods[r.exporter]).at(completeness.Stamp(r.Time))
	key = section{r.exporter, p.Since.UnixMicro()}
	_, ok = c.gaps[key]
	return key, ok
}

func (c *signing) step(ctx context.Context) (last bool, _ error) {
	through := c.w.position.Sequence
	wanted := c.w.service.post(c.order, c.scan.progress(through))
	switch {
	case c.recorded > 0: // the periods must learn of the records, even if the command has gone
	case !wanted:
		return false, errAbandoned
	case c.tallied.Before(c.order.Until):
		return false, c.findErased(ctx)
	case c.scan.next <= through:
		return false, c.findMissing(ctx)
	default:
		c.missing = slices.DeleteFunc(c.missing, func(r Row) bool { return c.hasGrown(&r) })
	}
	if len(c.missing) > 0 {
		if err := c.record(ctx); err != nil || len(c.missing) > 0 {
			return false, err
		}
	}
	c.release()
	return true, nil
}

// findErased reads the next slice of the table, for the missing rows whose messages are erased.
func (c *signing) findErased(ctx context.Context) error {
	slice, err := c.w.tally(ctx, c.order.restOfDay(c.tallied))
	for _, r := range slice.Vanished {
		r.exporter = exporterOf(r.Edge, c.found.periods)
		c.miss(&r, 0)
	}
	c.tallied = slice.Until
	return err
}

// findMissing looks up the next batch of the gaps' messages.
func (c *signing) findMissing(ctx context.Context) error {
	selected := func(m *storage.Message) bool { return c.scan.selects(m) != nil }
	rows, err := c.w.readRows(&c.scan.cursor, c.w.position.Sequence, selected)
	if err != nil {
		return err
	}
	rows = slices.DeleteFunc(rows, func(r Row) bool {
		_, signed := c.gapOf(&r)
		return !signed
	})
	found, err := c.w.lookUp(ctx, rows)
	for i, p := range found {
		switch r := &rows[i]; {
		case p.Erased:
		case p.Vanished: // its records have a digest already, which may leave a customer out
			c.miss(r, 0)
		case p.Missing():
			c.miss(r, r.Seq)
		}
	}
	return err
}

// miss counts a missing row. seq is that of its message, or 0 if its record needs only its key.
func (c *signing) miss(r *Row, seq uint64) {
	if _, signed := c.gapOf(r); !signed {
		return
	}
	c.found.miss(r.exporter, r.Time)
	if !c.hasGrown(r) {
		key := Row{Time: r.Time, ID: r.ID, Edge: r.Edge, Seq: seq, exporter: r.exporter}
		c.missing = append(c.missing, key)
	}
}

// hasGrown reports whether the gap of a missing row lacks more rows than were signed for.
func (c *signing) hasGrown(r *Row) bool {
	key, _ := c.gapOf(r)
	return c.found.missing(key) > *c.gaps[key].Missing
}

// record writes the records of the first missing rows that have one signer.
func (c *signing) record(ctx context.Context) error {
	signer := func(r *Row) string {
		key, _ := c.gapOf(r)
		return c.gaps[key].By
	}
	by, n := signer(&c.missing[0]), 1
	for n < len(c.missing) && n < c.w.limits.Rows && signer(&c.missing[n]) == by {
		n++
	}
	rows, err := c.withMessages(c.missing[:n])
	if err != nil {
		return err
	}
	err = c.w.call(ctx, func(ctx context.Context) error {
		return c.w.upkeep.recorder.RecordDeleted(ctx, rows, by, text([]byte(c.order.Record)))
	})
	if err == nil {
		c.missing, c.recorded = c.missing[len(rows):], c.recorded+uint64(len(rows))
	}
	return err
}

// withMessages returns as many of the first keys as fit into a batch. Those that need their message get it,
// unless the stream has just removed it.
func (c *signing) withMessages(keys []Row) (rows []Row, _ error) {
	for size := 0; len(rows) < len(keys) && size < c.w.limits.Bytes; {
		r := keys[len(rows)]
		if r.Seq > 0 {
			one := cursor{stream: c.w.stream, next: r.Seq}
			whole, err := c.w.readRows(&one, r.Seq, func(*storage.Message) bool { return true })
			if err != nil {
				return nil, err
			}
			if len(whole) > 0 {
				r = whole[0]
			}
		}
		rows, size = append(rows, r), size+r.Size()
	}
	return rows, nil
}

// release takes the recorded rows from their gaps' counts. A count stays only for messages that the stream may have lost.
func (c *signing) release() {
	sawAll := c.scan.holes == 0 && c.scan.trimmed.IsZero()
	for key, p := range c.gaps {
		found := c.found.missing(key)
		switch {
		case found > *p.Missing:
		case sawAll && p.Since.After(c.w.rewound()):
			c.found.release(key, 0)
		default:
			c.found.release(key, *p.Missing-found)
		}
	}
}

func (c *signing) raise(b *Batch, opened bool) {
	if opened {
		b.Report(c.w.lackEvent(c.found, "further rows were deleted before their gap was closed"))
	}
}

func (c *signing) end(err error) {
	c.w.finish(c.order, Count{Begun: true, Done: true, Recorded: c.recorded, Unsigned: c.found.unsigned()}, err)
}
