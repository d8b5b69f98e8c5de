package sink

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"petiole/internal/fleet"
	"petiole/storage"
)

// This file has the writer's part of the records of changes. The table keeps the records, and skips what they name.

// Recalled lists the sequences of a batch's messages that a table's records have shown to need a person.
type Recalled struct {
	Vanished []uint64 // see [Presence.Vanished]
	Doubles  []uint64 // they get rows, although a changed row has their Nats-Msg-Id
}

// Recall adds the findings to b. The gaps for vanished rows follow its commit.
func (b *Batch) Recall(found Recalled) {
	if len(found.Vanished) > 0 {
		s := &b.Position.State.Vanished
		first := slices.Min(found.Vanished)
		s.First, s.Last = min(cmp.Or(s.First, first), first), max(s.Last, slices.Max(found.Vanished))
	}
	if len(found.Doubles) == 0 {
		return
	}
	e := Event{
		Time:  b.Position.Time,
		Kind:  Doubles,
		First: slices.Min(found.Doubles),
		Last:  slices.Max(found.Doubles),
		Count: uint64(len(found.Doubles)),
	}
	e.Text = fmt.Sprintf("the sink has written %s, whose Nats-Msg-Id is that of a corrected or deleted row, but whose content differs: "+
		"find the rows by `seq`, and delete them with a reason if they repeat a sale", e.Messages())
	b.Report(e)
}

// sequences is a range that includes its ends. The zero value is empty.
type sequences struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// vanishedCheck opens the gaps for the messages in [State.Vanished].
type vanishedCheck struct {
	w     *writer
	found *findings
	cursor
	last   uint64
	gaveUp bool // see [maxCheckFailures]
}

func (w *writer) newVanishedCheck() *vanishedCheck {
	due := w.position.State.Vanished
	return &vanishedCheck{
		w:      w,
		found:  newFindings(w.keeper.stored, localMidnight),
		stream: w.stream, next: due.First,
		last: due.Last,
	}
}

func (c *vanishedCheck) findings() *findings { return c.found }

func (c *vanishedCheck) step(ctx context.Context) (last bool, _ error) {
	c.gaveUp = c.w.checkFailures >= maxCheckFailures
	if c.gaveUp {
		return true, nil
	}
	through := min(c.last, c.w.position.Sequence) // after a restore, the commits find the others again
	rows, err := c.w.readRows(&c.cursor, through, func(*storage.Message) bool { return true })
	if err != nil {
		return false, err
	}
	found, err := c.w.lookUp(ctx, rows)
	for i, p := range found {
		if p.Vanished {
			c.found.miss(rows[i].exporter, rows[i].Time)
		}
	}
	return err == nil && c.next > through, err
}

func (c *vanishedCheck) raise(b *Batch, _ bool) {
	const advice = "copy the rows from a backup and count again, or delete their records in petiole_changes and refill"
	n := c.found.unsigned()
	lost := fleet.Plural(n, "corrected row", "corrected rows")
	if c.gaveUp {
		lost = "corrected rows"
	} else if n == 0 {
		return
	}
	b.Report(Event{
		Time:  c.w.o.Now().UTC(),
		Kind:  Lacking,
		Count: n,
		Text:  fmt.Sprintf("the table has lost %s, and the sink does not write the originals: `hub reconcile --count` lists the gaps; %s", lost, advice),
	})
}

// end leaves the messages that commits have added meanwhile to the next check. The next commit stores that.
func (c *vanishedCheck) end(err error) {
	c.w.noteCheck(err)
	due := &c.w.position.State.Vanished
	switch {
	case err != nil:
	case due.Last > c.last:
		due.First = c.last + 1
	default:
		*due = sequences{}
	}
}
