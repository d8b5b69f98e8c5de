package sink

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/internal/testkit/effort"
)

func TestCountFindsAndRefillsRows(t *testing.T) {
	runChain(t, func(c *chain) {
		ely, plant := c.sell("ely", 120), c.sell("plant", 10)
		c.publish(ely+119, sale{shop: "ely", time: time.Now()})
		c.sell("hull", 1)
		c.wantTallies(c.count("*"), "ely 121 120 1 0 0, hull 1 1 0 0 0, plant 10 10 0 0 0")
		c.drop(ely+30, 60)
		c.drop(plant, 2)
		c.want("", false)
		c.wantTallies(c.count("*"), "ely 121 60 1 60 0, hull 1 1 0 0 0, plant 10 8 0 2 0")
		c.want("ely gap 60, plant gap 2", true)
		c.wantTallies(c.refill("plant"), "plant 10 10 0 0 2")
		c.want("ely gap 60", true)
		c.wantTallies(c.refill("ely"), "ely 121 120 1 0 60")
		c.want("", false)
		if last := c.table.events[len(c.table.events)-1]; last.Kind != Refilled || !strings.HasPrefix(last.Text, "anna ") {
			t.Errorf("the last event is %+v", last)
		}
	})
}

func TestCountReadsLateSalesButNoEarlierDays(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 200)
		time.Sleep(time.Hour)
		day := completeness.Interval{Since: time.Now(), Until: time.Now().Add(time.Hour)}
		c.sell("ely", 3)
		time.Sleep(2 * time.Hour)
		c.sell("ely", 4)
		late := c.sellAt("hull", 5, day.Since)
		c.sell("ely", 1)
		c.drop(late, 1)
		req := c.request("*", day, false)
		c.wantTallies(c.run(req), "ely 3 3 0 0 0, hull 5 4 0 1 0")
		s, err := newScan(c.led(), &req, matcher("*"))
		if c.must(err); s.first != 201 {
			t.Errorf("the scan begins at %d", s.first)
		}
		count := new(StreamCounts).Count(c.Context(), c.o.Engine, req, matcher("h*"))
		c.wantTallies(count, "hull 5 0 0 0 0")
	})
}

func TestCountSplitsDaysOfAnyLength(t *testing.T) {
	runChain(t, func(c *chain) {
		start := time.Now()
		for _, after := range []time.Duration{0, 24 * time.Hour, 25 * time.Hour} {
			c.drop(c.sellAt("ely", 2, start.Add(after))-1, 1)
		}
		req := c.request("*", completeness.Interval{Since: start, Until: start.Add(49 * time.Hour)}, false)
		req.Midnights, req.ByDay = []time.Time{start.Add(25 * time.Hour)}, true
		c.wantTallies(c.run(req), "ely 4 2 0 2 0, ely 2 2 0 0 0")
		c.want("ely gap 2", true)
	})
}

func TestRefillSparesSignedRows(t *testing.T) {
	runChain(t, func(c *chain) {
		training := c.sell("ely", 5)
		c.sell("hull", 1)
		c.drop(training, 1)
		c.drop(training+4, 1)
		c.count("*")
		c.sign("ely")
		c.want("ely closed 2", false)
		if count := c.refill("*"); count.Unsigned > 0 {
			t.Errorf("%d rows are not signed for", count.Unsigned)
		}
		c.wantTallies(c.refill("ely"), "ely 5 3 0 2 0")
		c.want("ely closed 2", false)

		c.drop(training+2, 1)
		for range 2 {
			c.wantTallies(c.refill("ely"), "ely 5 2 0 3 0")
			c.want("ely gap 3", true)
		}
		c.sign("ely")
		c.want("ely closed 3", false)
	})
}

func TestOnlyProofEndsAGapOfRows(t *testing.T) {
	runChain(t, func(c *chain) {
		purged, first, erased, kept := c.sell("ely", 3), c.sell("ely", 1), c.sell("hull", 3), c.sell("plant", 3)
		c.sell("ely", 1)
		c.drop(purged, 3)
		c.drop(erased, 6)
		c.count("*")
		c.must(c.js.PurgeStream("SALES", &nats.StreamPurgeRequest{Sequence: c.sales[first].seq}))
		if count := c.refill("ely"); !count.Trimmed.Equal(c.sales[first].time) {
			t.Errorf("the stream begins at %v", count.Trimmed)
		}
		c.want("ely gap 3, hull gap 3, plant gap 3", true)
		c.must(c.js.DeleteMsg("SALES", c.sales[erased+1].seq))
		if count := c.count("*"); count.Holes != 1 {
			t.Errorf("%d holes", count.Holes)
		}
		c.refill("*")
		c.want("ely gap 3, hull gap 3", true)
		if !c.has(kept) {
			t.Error("the refill has left a row out")
		}
	})
}

func TestCountProvesOnlyTheTimeAfterARestore(t *testing.T) {
	runChain(t, func(c *chain) {
		early := c.sell("ely", 2)
		c.rewind()
		late := c.sell("hull", 2)
		var saved [2]Row
		c.table.with(func() { saved = [2]Row{c.table.rows[early], c.table.rows[late]} })
		c.drop(early, 1)
		c.drop(late, 1)
		c.count("*")
		c.want("ely gap 1, hull gap 1", true)
		c.table.with(func() { c.table.rows[early], c.table.rows[late] = saved[0], saved[1] })
		c.count("*")
		c.want("ely gap 1", true)
	})
}

func TestMissingNewestRowStartsACheck(t *testing.T) {
	for name, script := range map[string]func(c *chain){
		"a test sale": func(c *chain) {
			c.drop(c.sell("ely", 3*checkRun), 1) // too far back
			c.drop(c.sell("hull", 1), 1)
			c.want("hull gap 1", true)
			c.sign("hull")
			c.want("hull closed 1", false)
			if c.table.lookedUp > 2*checkRun {
				c.Errorf("%d lookups", c.table.lookedUp)
			}
		},
		"an emptied table": func(c *chain) {
			c.sell("ely", checkRun+10)
			c.drop(1, c.sell("hull", 1))
			c.want("ely gap 1010, hull gap 1", true)
			c.refill("*")
			c.want("", false)
		},
		"an emptied table, and a trimmed stream": func(c *chain) {
			c.drop(c.sell("ely", 2), 2)
			c.sign("ely")
			kept := c.sell("hull", 2)
			c.must(c.js.PurgeStream("SALES", &nats.StreamPurgeRequest{Keep: 2}))
			c.drop(kept, 2)
			c.want("ely gap 0, ely closed 2, ely gap 0, hull gap 0, plant gap 0", true)
		},
		"lookups that keep failing": func(c *chain) {
			c.sell("ely", 2)
			c.table.with(func() { c.table.lookUp = func() error { return errors.New("out of shared memory") } })
			c.drop(2, 1)
			next := c.sell("ely", 1)
			time.Sleep(time.Minute)
			c.want("ely gap 0, hull gap 0, plant gap 0", true)
			if !c.has(next) {
				c.Error("the sink has stopped")
			}
		},
	} {
		t.Run(name, func(t *testing.T) { runChain(t, script) })
	}
}

func TestSalesGoOnDuringACount(t *testing.T) {
	runChain(t, func(c *chain) {
		c.sell("ely", 5000)
		c.table.with(func() { c.table.lookUp = func() error { time.Sleep(time.Second / 4); return nil } })
		req := c.request("*", completeness.Interval{}, false)
		c.periods()
		first := c.Count(c.Context(), req, matcher("*"))
		if !c.has(c.sell("hull", 1)) || first.Done || first.Read == 0 || first.Total != 5000 {
			t.Errorf("the sale waits, or the count shows no progress: %+v", first)
		}
		other := req
		other.ID = "two"
		if second := c.Count(c.Context(), other, matcher("*")); second.Begun {
			t.Errorf("a second count runs: %+v", second)
		}
		time.Sleep(countLease) // the first command has gone
		c.wantTallies(c.run(other), "ely 5000 5000 0 0 0")
		req.Begun = true
		c.wantTallies(c.run(req), interrupted)
	})
}

func TestCountEndsWithItsWriter(t *testing.T) {
	runChain(t, func(c *chain) {
		c.drop(c.sell("ely", 200), 199)
		lookups := 0
		c.table.with(func() {
			c.table.lookUp = func() error {
				if lookups++; lookups == 3 {
					return errors.New("postgres://u:hush@db has gone")
				}
				return nil
			}
		})
		c.wantTallies(c.refill("*"), "postgres://[REDACTED]@db has gone")
		c.wantTallies(c.refill("*"), "ely 200 200 0 0 149")
	})
}

func TestRestoreWarnsOnceAnOldRowArrives(t *testing.T) {
	runChain(t, func(c *chain) {
		old := c.sell("ely", 2)
		c.Stop()
		c.table.with(func() {
			p := c.table.stored()
			p.State.Resent = c.sales[old+1].time
			c.table.store(p)
		})
		c.Sink = Start(c.o)
		warns := func() bool { return c.Status().Conditions.Failing().Has(health.SinkRestore) }
		c.publish(old, c.sales[old])
		if c.sell("ely", 1); warns() {
			t.Error("a repeat or a new sale warns")
		}
		c.drop(old, 1)
		c.publish(old, c.sales[old])
		if time.Sleep(time.Second); !warns() {
			t.Error("a row has returned without a warning")
		}
	})
}

// After a count that finds nothing to do, each message of the period that the stream has is a row or signed for.
// No refill brings back a signed row, and no gap ends while a row that a count has missed is neither back nor signed for.
func TestLawOfTheCount(t *testing.T) {
	for seed := range effort.Pick[uint64](12, 300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runChain(t, func(c *chain) {
				h := countHistory{chain: c, random: rand.New(rand.NewPCG(seed, 1)), gone: map[int]bool{}, missed: map[int]bool{}, signed: map[int]bool{}}
				for range 40 {
					h.step()
					h.checkRows()
				}
			})
		})
	}
}

// countHistory is the model of a random history. Its sets have the numbers of sales.
type countHistory struct {
	*chain
	random *rand.Rand
	gone   map[int]bool // from the stream
	missed map[int]bool // by a count, since its row was last there
	signed map[int]bool
}

func (h *countHistory) step() {
	shop, number := chainShops[h.random.IntN(len(chainShops))], h.random.IntN(len(h.sales))
	switch verb := h.random.IntN(12); {
	case verb < 2 || number == 0:
		h.sell(shop, 1+h.random.IntN(4))
	case verb < 3:
		h.sellAt(shop, 1, h.sales[number].time.Add(time.Duration(len(h.sales))*time.Millisecond))
	case verb < 6:
		h.dropRow(number)
		if verb > 3 && number+1 < len(h.sales) {
			h.dropRow(number + 1)
		}
	case verb < 7 && !h.gone[number]:
		h.must(h.js.DeleteMsg("SALES", h.sales[number].seq))
		h.gone[number] = true
	case verb < 9:
		h.sign(shop)
		all := h.periods()
		for n := range h.missed {
			h.signed[n] = h.signed[n] || signedDeletion(timeline(all[h.sales[n].shop]).at(h.sales[n].time))
		}
	default:
		pattern, within := []string{"*", shop}[h.random.IntN(2)], completeness.Interval{}
		if h.random.IntN(2) == 0 {
			within = completeness.Interval{Since: h.sales[number].time, Until: h.sales[number].time.Add(3 * time.Second)}
		}
		req := h.request(pattern, within, verb > 9)
		h.checkCount(&req, h.run(req))
	}
}

// dropRow deletes a row. A gap stores only a number, so a further row of its time can stand in for one that it counts.
func (h *countHistory) dropRow(number int) {
	s := h.sales[number]
	if p := timeline(h.periods()[s.shop]).at(s.time); lostRows(p) && h.has(number) {
		maps.DeleteFunc(h.missed, func(n int, _ bool) bool {
			return h.sales[n].shop == s.shop && p.Contains(h.sales[n].time) && !h.signed[n]
		})
	}
	h.drop(number, 1)
}

func (h *countHistory) checkCount(req *CountRequest, count *Count) {
	all := h.periods()
	for n, s := range h.sales {
		if n == 0 || h.has(n) || h.gone[n] || !req.Contains(s.time) || !matcher(req.Pattern)(s.shop) {
			continue
		}
		p := timeline(all[s.shop]).at(s.time)
		if signed := signedDeletion(p) && p.State != completeness.Gap; !signed && (count.Unsigned == 0 || p.State != completeness.Gap) {
			h.Fatalf("sale %d has no row, but its period is %+v after %+v", n, p, count)
		}
		h.missed[n] = true
	}
}

func (h *countHistory) checkRows() {
	all := h.periods()
	for n := range h.missed {
		switch p := timeline(all[h.sales[n].shop]).at(h.sales[n].time); {
		case h.has(n) && h.signed[n]:
			h.Fatalf("the signed sale %d is back", n)
		case h.has(n):
			delete(h.missed, n)
		case p.State == completeness.Complete:
			h.Fatalf("sale %d is still missing, but its time is complete", n)
		}
	}
}
