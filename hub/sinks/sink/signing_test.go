package sink

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/completeness"
	"petiole/internal/testkit/effort"
)

// recordingTable is a [memoryTable] that records deletions. The table's lock guards its fields.
type recordingTable struct {
	*memoryTable
	deleted map[int]Row
	refusal error // for the next records
}

func (*recordingTable) Remember(context.Context) error { return nil }

func (d *recordingTable) RecordDeleted(_ context.Context, rows []Row, _, _ string) (err error) {
	d.with(func() {
		if err, d.refusal = d.refusal, nil; err != nil {
			return
		}
		for _, r := range rows {
			d.deleted[numberOf(&r)] = r
		}
	})
	return err
}

func (d *recordingTable) LookUp(ctx context.Context, rows []Row) ([]Presence, error) {
	found, err := d.memoryTable.LookUp(ctx, rows)
	d.with(func() {
		for i := range found {
			_, found[i].Deleted = d.deleted[numberOf(&rows[i])]
		}
	})
	return found, err
}

func (d *recordingTable) Tally(ctx context.Context, within completeness.Interval) (Slice, error) {
	slice, err := d.memoryTable.Tally(ctx, within)
	slice.Remembered, within.Until = true, slice.Until
	d.with(func() {
		for _, r := range d.deleted {
			if within.Contains(r.Time) {
				slice.Edges = append(slice.Edges, RowTally{Edge: r.Edge, Deleted: 1})
			}
		}
	})
	return slice, err
}

// remember restarts the sink with a table that records deletions.
func (c *chain) remember() *recordingTable {
	d := &recordingTable{memoryTable: c.table, deleted: map[int]Row{}}
	c.Stop()
	c.o.Destination = d
	c.Sink = Start(c.o)
	time.Sleep(time.Second)
	return d
}

// record is what `hub reconcile --close` does after [chain.sign].
func (c *chain) record(shop string) *Count {
	c.Helper()
	req := c.request(shop, completeness.Interval{}, false)
	req.Record = "training"
	return c.run(req)
}

func TestSignatureCoversOnlyItsRows(t *testing.T) {
	runChain(t, func(c *chain) {
		c.remember()
		first := c.sell("ely", 200)
		c.sell("hull", 1)
		c.drop(first, 70)
		c.drop(first+199, 1)
		c.count("*")
		c.sign("ely")
		if n := c.record("ely").Recorded; n != 71 {
			t.Errorf("%d records", n)
		}
		c.want("ely closed 0", false)
		c.drop(first+100, 2)
		c.wantTallies(c.count("ely"), "ely 200 127 0 2 0")
		c.want("ely closed 0, ely gap 2, ely closed 0", true)
		c.wantTallies(c.refill("ely"), "ely 200 129 0 0 2")
		c.want("ely closed 0, ely closed 0", false)
	})
}

func TestSignatureStaysWithoutRecords(t *testing.T) {
	for name, test := range map[string]struct {
		before  func(*chain, *recordingTable) // runs between the sign-off and its records
		records uint64
		problem string
		gaps    string
	}{
		"a row that its signer has not seen": {before: func(c *chain, _ *recordingTable) { c.drop(2, 1) }, gaps: "ely gap 3"},
		"a message that the stream has lost": {
			before: func(c *chain, _ *recordingTable) {
				c.must(c.js.PurgeStream("SALES", &nats.StreamPurgeRequest{Sequence: 2}))
			},
			records: 1, gaps: "ely closed 1",
		},
		"a table that refuses the records": {
			before:  func(_ *chain, d *recordingTable) { d.with(func() { d.refusal = errors.New("the disk is full") }) },
			problem: "the disk is full", gaps: "ely closed 2",
		},
		"a sink without the setting": {
			before: func(c *chain, _ *recordingTable) {
				c.Stop()
				c.o.Destination = c.table
				c.Sink = Start(c.o)
				time.Sleep(time.Second)
			},
			gaps: "ely closed 2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			runChain(t, func(c *chain) {
				d := c.remember()
				c.sell("ely", 4)
				c.drop(1, 1)
				c.drop(3, 1)
				c.count("*")
				c.sign("ely")
				test.before(c, d)
				if got := c.record("*"); got.Recorded != test.records || got.Problem != test.problem {
					t.Errorf("got %+v", got)
				}
				time.Sleep(time.Minute)
				c.want(test.gaps, strings.Contains(test.gaps, "gap"))
			})
		})
	}
}

func TestRetentionGetsNoRecords(t *testing.T) {
	runChain(t, func(c *chain) {
		c.remember()
		c.drop(c.sell("ely", 2), 1)
		c.count("*")
		c.sign("ely")
		c.Stop()
		c.table.with(func() {
			all := PeriodsOf(c.table.periods)
			for _, p := range all["ely"] {
				if p.Missing != nil {
					*p.Missing = maxSigned + 1
				}
			}
			p := c.table.stored()
			p.State.Periods.Digest, c.table.periods = all.digest(), all.Rows(all.Edges())
			c.table.store(p)
		})
		c.Sink = Start(c.o)
		time.Sleep(time.Second)
		c.wantTallies(c.record("ely"), "one sign-off records at most 100,000 rows")
		c.want("ely closed 100001", false)
	})
}

// Each count has the table's rows, and adds up. A row that goes without a reason fails it, until a refill or a sign-off.
func TestLawOfTheSheet(t *testing.T) {
	for seed := range effort.Pick[uint64](12, 300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runChain(t, func(c *chain) {
				h := sheetHistory{chain: c, records: c.remember(), random: rand.New(rand.NewPCG(seed, 2)), fates: map[int]fate{}}
				c.sell("ely", 5)
				for range 40 {
					h.step()
				}
			})
		})
	}
}

// fate says why a sale has no row.
type fate int

const (
	hasRow fate = iota
	lostByAccident
	deletedWithReason
)

// sheetHistory is the model of a random history.
type sheetHistory struct {
	*chain
	records *recordingTable
	random  *rand.Rand
	fates   map[int]fate // by the sale's number
	byHand  uint64
}

func (h *sheetHistory) step() {
	shop, number := chainShops[h.random.IntN(len(chainShops))], 1+h.random.IntN(len(h.sales)-1)
	switch verb := h.random.IntN(10); {
	case verb < 2:
		h.sell(shop, 1+h.random.IntN(6))
	case verb < 3:
		h.byHand++
		h.table.with(func() { h.table.rows[-int(h.byHand)] = Row{Edge: shop, Time: h.sales[number].time} })
	case verb < 5:
		h.delete(number, lostByAccident)
	case verb < 6:
		h.delete(number, deletedWithReason)
	case verb < 7: // the gap surrounds a row
		first := h.sell(shop, 3)
		h.delete(first, lostByAccident)
		h.delete(first+2, lostByAccident)
		h.check(h.count("*"))
		h.close(shop, first+1)
	case verb < 8:
		h.close(h.sales[number].shop, number)
	case verb < 9:
		h.settle(shop, hasRow)
		h.refill(shop)
	}
	h.check(h.count("*"))
}

func (h *sheetHistory) delete(number int, why fate) {
	if h.fates[number] != hasRow {
		return
	}
	h.fates[number] = why
	if why == deletedWithReason {
		h.table.with(func() { h.records.deleted[number] = h.table.rows[number] })
	}
	h.drop(number, 1)
}

// close signs for the rows that the last count has missed. Sometimes another row goes before they are recorded.
func (h *sheetHistory) close(shop string, another int) {
	h.sign(shop)
	if h.fates[another] != hasRow || h.random.IntN(2) == 0 {
		h.settle(shop, deletedWithReason)
		h.record(shop)
		return
	}
	h.delete(another, lostByAccident)
	if h.random.IntN(2) == 0 {
		h.count(shop)
	}
	h.record(shop)
	h.table.with(func() {
		if _, recorded := h.records.deleted[another]; recorded {
			h.Errorf("sale %d counts as deleted on purpose, but nobody has signed for it", another)
		}
	})
	h.count(shop)
	h.sign(shop)
	h.settle(shop, deletedWithReason)
	h.record(shop)
}

// settle gives a shop's accidents another fate.
func (h *sheetHistory) settle(shop string, next fate) {
	for number, f := range h.fates {
		if f == lostByAccident && h.sales[number].shop == shop {
			h.fates[number] = next
		}
	}
}

func (h *sheetHistory) check(count *Count) {
	var got RowTally
	for _, t := range count.Tallies {
		got.Add(t)
	}
	want := RowTally{Messages: uint64(len(h.sales) - 1)}
	h.table.with(func() { want.Rows = uint64(len(h.table.rows)) })
	for _, f := range h.fates {
		switch f {
		case lostByAccident:
			want.Missing++
		case deletedWithReason:
			want.Deleted++
		}
	}
	if got != want || got.Extra() != int64(h.byHand) || count.Unsigned != want.Missing {
		h.Fatalf("counted %+v, with %d unsigned rows%s; want %+v, and %d extra rows", got, count.Unsigned, count.Problem, want, h.byHand)
	}
	if open := h.periods().hasGap(completeness.SinkMissing); open != (want.Missing > 0) {
		h.Fatalf("%d rows are missing, and the periods are %+v", want.Missing, h.periods())
	}
}

// markingTable is a [memoryTable] with erased sales.
type markingTable struct {
	*memoryTable
	erased []Row
}

func (d *markingTable) LookUp(ctx context.Context, rows []Row) ([]Presence, error) {
	found, err := d.memoryTable.LookUp(ctx, rows)
	for i := range found {
		found[i].Erased = slices.ContainsFunc(d.erased, func(r Row) bool { return r.ID == rows[i].ID })
	}
	return found, err
}

func (d *markingTable) Tally(ctx context.Context, within completeness.Interval) (Slice, error) {
	slice, err := d.memoryTable.Tally(ctx, within)
	d.with(func() {
		slice.Remembered = true
		for _, r := range d.erased {
			if r.Time.Before(within.Since) || !r.Time.Before(slice.Until) {
				continue
			}
			slice.Edges = append(slice.Edges, RowTally{Edge: r.Edge, Messages: 1, Corrected: 1, Erased: 1})
			if _, has := d.rows[numberOf(&r)]; !has {
				slice.Vanished = append(slice.Vanished, r)
			}
		}
	})
	return slice, err
}

func TestErasedSalesStayInTheCount(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 5)
		c.Stop()
		erased := []Row{c.table.rows[1], c.table.rows[2]}
		c.o.Destination = &markingTable{c.table, erased}
		c.Sink = Start(c.o)
		time.Sleep(time.Second)
		c.wantTallies(c.count("*"), "ely 5 5 0 0 0")
		c.must(c.js.DeleteMsg("SALES", 2))
		c.drop(2, 1)
		count := c.refill("*")
		c.wantTallies(count, "ely 5 4 0 1 0")
		c.want("ely gap 1", true)
		if count.Holes != 0 || count.Vanished != 1 {
			t.Errorf("got %+v", count)
		}
		c.table.with(func() { c.table.rows[2] = erased[1] }) // from a backup
		c.wantTallies(c.count("*"), "ely 5 5 0 0 0")
		c.want("", false)
	})
}
