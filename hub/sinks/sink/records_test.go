package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/base/health"
)

// withholdingTable is a [recordingTable] whose even sales were corrected, and have vanished.
type withholdingTable struct {
	*recordingTable
	problem error // of Remember
}

func hasVanished(r Row) bool { return numberOf(&r)%2 == 0 }

func (d *withholdingTable) Remember(context.Context) (err error) {
	d.with(func() { err = d.problem })
	return err
}

func (d *withholdingTable) Commit(ctx context.Context, batch *Batch) (Position, error) {
	var found Recalled
	for _, r := range batch.Rows {
		if hasVanished(r) {
			found.Vanished = append(found.Vanished, r.Seq)
		}
	}
	b := *batch
	b.Rows = slices.DeleteFunc(slices.Clone(b.Rows), hasVanished)
	b.Recall(found)
	return d.memoryTable.Commit(ctx, &b)
}

func (d *withholdingTable) LookUp(ctx context.Context, rows []Row) ([]Presence, error) {
	found, err := d.memoryTable.LookUp(ctx, rows)
	for i := range found {
		found[i].Vanished = hasVanished(rows[i])
	}
	return found, err
}

func (c *chain) withhold() *withholdingTable {
	d := &withholdingTable{recordingTable: c.remember()}
	c.Stop()
	c.o.Destination = d
	c.Sink = Start(c.o)
	time.Sleep(time.Second)
	return d
}

func TestSkippedVanishedRowsOpenGaps(t *testing.T) {
	for _, c := range []struct {
		name     string
		failures int // of lookups
		gaps     string
	}{
		{"at once", 0, "ely gap 1"},
		{"after the writer has ended", 1, "ely gap 1"},
		{"only an alarm, but rows go on", 100, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			runChain(t, func(ch *chain) {
				ch.withhold()
				failures := c.failures
				ch.table.with(func() {
					ch.table.lookUp = func() error {
						failures--
						if failures >= 0 {
							return errors.New("the server has gone")
						}
						return nil
					}
				})
				ch.sell("ely", 2) // one of each two has vanished
				last := ch.sell("hull", 1)
				time.Sleep(time.Minute)
				ch.want(c.gaps, true)
				if !ch.has(last) {
					t.Error("the next sale has no row")
				}
			})
		})
	}
}

func TestGapsCoverEachBatchOfVanishedRows(t *testing.T) {
	runChain(t, func(c *chain) {
		c.withhold()
		c.sell("ely", 400)
		time.Sleep(time.Minute)
		var missing uint64
		for _, p := range c.periods()["ely"] {
			missing += orZero(p.Missing)
		}
		if missing != 200 {
			t.Errorf("the gaps count %d rows, want 200", missing)
		}
	})
}

func TestCheckFailsWhileNothingIsRecorded(t *testing.T) {
	runChain(t, func(c *chain) {
		d := c.withhold()
		for _, problem := range []error{fmt.Errorf("%w: a trigger is disabled", ErrNoRecords), nil} {
			d.with(func() { d.problem = problem })
			time.Sleep(tableInterval)
			first := c.sell("ely", 2)
			failing := c.Status().Conditions.Failing()
			if failing.Has(health.SinkNoRecords) != (problem != nil) || !c.has(first) {
				t.Errorf("with the problem %v the check has %v, and the sale has a row: %v", problem, failing, c.has(first))
			}
		}
	})
}
