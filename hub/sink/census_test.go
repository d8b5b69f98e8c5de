package sink

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/book"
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
				count := c.run(c.request("*", book.Interval{Since: start}, false))
				if hull := count.Tallies[1]; hull.Messages != 1 || hull.Rows != 1 || count.Tallies[0].Rows != 1000 {
					t.Errorf("counted %+v", count.Tallies)
				}
			})
		})
	}
}
