package sink

import (
	"context"
	"errors"
	"slices"
	"time"

	"petiole/storage"
)

const (
	// checkRun is how many messages in a row must have their rows before a check ends. It also is the size of its windows.
	checkRun = 1000
	// maxCheckFailures is how many writers a check may end. Then it gives up, so that rows go on.
	maxCheckFailures = 3
)

// check finds out what a table has lost together with its newest row. It reads windows of the stream, the newest first.
type check struct {
	w       *writer
	found   *findings
	suspect uint64 // see [coverage]; later rows show nothing about the loss

	cursor
	low, high uint64 // the window

	run      int  // how many messages after the window have their rows, up to the first that has none
	leading  int  // the same from the window's start
	broken   bool // a row of the window is missing
	survivor bool // the table has some row from before the loss
	gaveUp   bool
}

func localMidnight(t time.Time) time.Time {
	year, month, day := t.Local().Date()
	return time.Date(year, month, day, 0, 0, 0, 0, time.Local)
}

func (w *writer) newCheck() *check {
	c := &check{
		w:       w,
		found:   newFindings(w.keeper.stored, localMidnight),
		suspect: w.position.State.Periods.Suspect,
		stream:  w.stream,
	}
	c.moveTo(w.position.Sequence)
	return c
}

// moveTo begins the window that ends with a sequence.
func (c *check) moveTo(high uint64) {
	c.low, c.high = high-min(high, checkRun)+1, high
	c.next = c.low
	c.leading, c.broken = 0, false
}

func (c *check) findings() *findings { return c.found }

func (c *check) step(ctx context.Context) (last bool, _ error) {
	c.gaveUp = c.w.checkFailures >= maxCheckFailures
	if c.gaveUp {
		return true, nil
	}
	rows, err := c.w.readRows(&c.cursor, c.high, func(*storage.Message) bool { return true })
	if err != nil {
		return false, err
	}
	found, err := c.w.lookUp(ctx, rows)
	if err != nil {
		return false, err
	}
	for i, p := range found {
		switch r := &rows[i]; {
		case p.Missing():
			c.found.miss(r.exporter, r.Time)
			c.broken = true
		case r.Seq <= c.suspect:
			c.survivor = true
			if !c.broken {
				c.leading++
			}
		}
	}
	if c.next <= c.high {
		return false, nil
	}
	if c.broken {
		c.run = 0
	}
	c.run += c.leading
	if c.run >= checkRun || c.low <= max(c.stream.State().First, 1) {
		return true, nil
	}
	c.moveTo(c.low - 1)
	return false, nil
}

// unbounded reports whether rows of any time may be missing: the stream has ended before any row that the table still has.
func (c *check) unbounded() bool {
	r := replicaOf(c.stream)
	if c.gaveUp {
		return true
	}
	if c.survivor {
		return false
	}
	lostMessages := r.Msgs+r.unused() < r.Last
	return lostMessages || !c.w.rewound().IsZero()
}

func (c *check) raise(b *Batch, _ bool) {
	const cause = "the newest row is missing, because rows were deleted or the table was restored alone"
	lacks := c.found.unsigned() > 0
	if c.unbounded() || lacks && c.w.keeper.stored == nil {
		b.raise(Event{
			Time: c.w.o.Now().UTC(),
			Kind: Missing,
			Last: c.suspect,
			Text: cause + ", and rows of any time may be gone: " + c.w.refillAdvice("DATE"),
		})
	} else if lacks {
		b.Report(c.w.lackEvent(c.found, cause))
	}
}

func (c *check) end(err error) { c.w.noteCheck(err) }

// noteCheck counts the checks that have failed in a row.
func (w *writer) noteCheck(err error) {
	switch {
	case err == nil:
		w.checkFailures = 0
	case !errors.Is(err, errEnded):
		w.checkFailures++
	}
}

// suspect records a [Missing] event of a table. A [check] then decides on gaps and on the alarm.
func (b *Batch) suspect(e Event) {
	b.Events = append(slices.Clip(b.Events), e)
	if c := &b.Position.State.Periods; c.Suspect == 0 || c.Suspect > b.Position.Sequence {
		c.Suspect = b.Position.Sequence
	}
}
