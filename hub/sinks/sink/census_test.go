package sink

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/command"
)

func TestRowsComeFromTheTable(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 250)
		c.sell("plant", 3)
		c.table.with(func() { c.table.rows[-1] = Row{Edge: "york", Time: time.Now().Add(-time.Second)} })
		c.wantTallies(c.count("*"), "ely 250 250 0 0 0, plant 3 3 0 0 0, york 0 1 0 0 0")
		c.must(c.js.PurgeStream("SALES", &nats.StreamPurgeRequest{}))
		c.wantTallies(c.count("*l*"), "ely 0 250 0 0 0, plant 0 3 0 0 0")
	})
}

// An edge delivers while the count is in the table. Its rows belong to time that the count has passed.
func TestCensusHasRowsThatArriveMeanwhile(t *testing.T) {
	for name, restored := range map[string]bool{"new rows": false, "rows from before a restore": true} {
		t.Run(name, func(t *testing.T) {
			runChain(t, func(c *chain) {
				start := time.Now()
				c.sell("ely", 1000)
				header := nats.Header{
					command.HeaderEdge:     {"hull"},
					command.HeaderSequence: {"1"},
					command.HeaderTime:     {start.Format(time.RFC3339Nano)},
				}
				deliver := func() {
					_, err := c.js.PublishMsg(&nats.Msg{Subject: "pos", Header: header, Data: []byte("1001")})
					c.must(err)
				}
				if restored {
					deliver()
					time.Sleep(time.Second)
					c.must(c.js.DeleteMsg("SALES", 1001))
					c.rewind()
				}
				slices := 0
				c.table.with(func() {
					c.table.tally = func() {
						if slices++; slices == 2 {
							deliver()
						}
						time.Sleep(time.Second / 10)
					}
				})
				count := c.run(c.request("*", completeness.Interval{Since: start}, false))
				if hull := count.Tallies[1]; hull.Messages != 1 || hull.Rows != 1 || count.Tallies[0].Rows != 1000 {
					t.Errorf("counted %+v", count.Tallies)
				}
			})
		})
	}
}

// overwrite erases sales through the chain's table.
func (c *chain) overwrite(numbers ...int) {
	c.Stop()
	table := &markingTable{memoryTable: c.table}
	for _, n := range numbers {
		table.erased = append(table.erased, c.table.rows[n])
		c.must(c.js.DeleteMsg("SALES", c.sales[n].seq))
	}
	c.o.Destination = table
	c.Sink = Start(c.o)
	time.Sleep(time.Second)
}

// The count covers the sales 1 to 4 of 7.
func TestOwnErasuresLeaveNoHoles(t *testing.T) {
	for name, test := range map[string]struct {
		erased, removed []int
		want            string
	}{
		"the oldest":                   {erased: []int{1}, want: "ely 4 4 0 0 0"},
		"one within the period":        {erased: []int{2}, want: "ely 4 4 0 0 0"},
		"one after the period":         {erased: []int{6}, want: "ely 4 4 0 0 0"},
		"the oldest and the newest":    {erased: []int{1, 7}, want: "ely 4 4 0 0 0"},
		"the oldest, and another hole": {erased: []int{1}, removed: []int{3}, want: "ely 3 4 0 0 0"},
		"beside a hole of other cause": {erased: []int{2, 6}, removed: []int{3}, want: "ely 3 4 0 0 0"},
	} {
		for _, restored := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", restored ", restored), func(t *testing.T) {
				runChain(t, func(c *chain) {
					c.sell("ely", 4)
					period := completeness.Interval{Since: time.Now().Add(-time.Hour), Until: time.Now()}
					time.Sleep(30 * time.Hour)
					c.sell("ely", 3)
					c.overwrite(test.erased...)
					for _, n := range test.removed {
						c.must(c.js.DeleteMsg("SALES", c.sales[n].seq))
					}
					if restored {
						c.rewind()
					}
					count := c.run(c.request("*", period, false))
					c.wantTallies(count, test.want)
					if count.Holes != uint64(len(test.removed)) || !count.Trimmed.IsZero() {
						t.Errorf("got %+v", count)
					}
				})
			})
		}
	}
}

// The restored stream never had the erased message, so the numbers agree although it has lost another.
func TestErasureBeforeARestoreEndsNoGap(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 1)
		erased := Row{Edge: "ely", Time: time.Now(), Payload: []byte("-1")}
		c.table.with(func() { c.table.rows[-1] = erased })
		c.Stop()
		c.o.Destination = &markingTable{c.table, []Row{erased}}
		c.Sink = Start(c.o)
		time.Sleep(time.Second)
		c.rewind()
		lost := c.sell("hull", 2)
		c.drop(lost, 1)
		c.count("*")
		c.must(c.js.DeleteMsg("SALES", c.sales[lost].seq))
		c.count("*")
		c.want("hull gap 1", true)
	})
}

// An erasure of another edge's sale waits for a slow sink, so it explains no hole.
func TestWaitingErasureHidesNoHole(t *testing.T) {
	runChain(t, func(c *chain) {
		waiting := c.sell("hull", 1)
		c.sell("ely", 3)
		c.must(c.js.DeleteMsg("SALES", 3))
		c.Stop()
		marked := []Row{c.table.rows[waiting]}
		eraser := &erasingTable{memoryTable: c.table, marked: map[int][]Row{waiting: marked}}
		c.o.Destination, c.o.History = &tallyingEraser{eraser, &markingTable{c.table, marked}}, eraser
		c.o.Awaited = func(Erasable) string { return "a slow sink" }
		c.Sink = Start(c.o)
		time.Sleep(time.Minute)
		if count := c.count("ely"); count.Holes != 1 {
			t.Errorf("got %+v", count)
		}
	})
}

// tallyingEraser is an [erasingTable] whose tallies have the erased messages.
type tallyingEraser struct {
	*erasingTable
	tallies *markingTable
}

func (d *tallyingEraser) Tally(ctx context.Context, within completeness.Interval) (Slice, error) {
	return d.tallies.Tally(ctx, within)
}
