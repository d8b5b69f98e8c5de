package company

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/storage"
)

// scans is the time in which a sound hub's books learn of an event, and are saved.
const scans = 6 * time.Second

func incomplete(format string, a ...any) error {
	return violation{"incomplete", fmt.Sprintf(format, a...)}
}

func falseGap(format string, a ...any) error {
	return violation{"false gap", fmt.Sprintf(format, a...)}
}

// absentee is an acknowledged message that its destination lacks.
type absentee struct {
	what        string
	shop        *machine
	made, acked time.Time
}

// time returns the interval in which the shop has acknowledged it.
func (x absentee) time() completeness.Interval {
	return completeness.Interval{Since: completeness.Stamp(x.made), Until: x.acked.Add(time.Microsecond)}
}

// watch checks each second that "complete" is true. It does not delay the steps.
func (b *books) watch() {
	for ; b.c.ctx.Err() == nil && !b.c.T.Failed(); time.Sleep(time.Second) {
		b.days.awaitMorning()
		asked := time.Now()
		r, err := b.ask(completeness.Request{AtHub: true})
		if err != nil || b.mayLag(asked) {
			r.Blocks = nil
		}
		if err := b.verify(r.Blocks, false); err != nil {
			b.c.report("books", err)
		}
	}
}

// mayLag reports whether the hub may have had no scan since a stream went back.
func (b *books) mayLag(asked time.Time) bool {
	c, since := b.c, asked.Add(-scans)
	wentBack := len(b.stream.history()) > 0 || c.ever(c.hubs, restored)
	return b.stream.wentBack(func(r rollback) bool { return r.until.After(since) }) || wentBack && c.troubled(since.Add(-recovery), time.Now(), c.hubs...)
}

// verify compares the hub's periods with its streams, and the sink's periods with its files.
func (b *books) verify(atHub []completeness.Block, settled bool) error {
	for _, block := range atHub {
		if err := cmp.Or(checkPatterns(block), b.compare(block, b.absentAtHub(block.Stream), settled)); err != nil {
			return err
		}
	}
	written := b.writtenPeriods() // before the rows
	return b.compare(written, b.absentReceipts(b.writtenRows()), settled)
}

// compare checks that no complete period lacks a message. Once all has settled, it checks the counts of gaps too.
func (b *books) compare(block completeness.Block, absent []absentee, settled bool) error {
	for _, shop := range block.Shops {
		lacks := make([]uint64, len(shop.Periods))
		for _, x := range absent {
			i := slices.IndexFunc(shop.Periods, func(p completeness.Period) bool { return p.Overlaps(x.time()) })
			if x.shop.Name != shop.Edge || i < 0 || b.wipedUnseen(block.Stream, x, absent) {
				continue
			}
			switch p := shop.Periods[i]; {
			case block.Sink != "" && p.Cause == completeness.Ended && !settled: // the sink has yet to learn of the export's return
			case p.Cause == completeness.Ended && !settled && b.c.during(x.made, x.acked, []*machine{x.shop}, revoked): // a signature has given it up
			case !completeness.Worst(shop.Periods, x.time()).Worse(completeness.Assumed) && shop.Periods[len(shop.Periods)-1].Overlaps(completeness.Interval{Since: x.acked}):
				return incomplete("%s lacks %s, but has the periods %s", block.Label, x.what, must(json.Marshal(shop)))
			case !settled, b.signed, block.Stream == "TALLY": // a new gap may cover a closed one, and a summary has many readings
			case p.Missing != nil && p.Contains(x.acked):
				if lacks[i]++; lacks[i] > *p.Missing {
					return vanished("%s lacks more than its gap counts, such as %s: %s", block.Label, x.what, must(json.Marshal(shop)))
				}
			}
		}
	}
	return nil
}

// wipedUnseen reports whether a disk image has undone x, and nothing may have been delivered since that image.
// The promise omits such messages.
func (b *books) wipedUnseen(stream string, x absentee, absent []absentee) bool {
	if stream != receipts || len(b.stream.history()) > 0 {
		return b.c.imageUndid(x.shop, x.made, x.acked)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.c.eventsOf(restored), func(e *event) bool {
		delivered := func(s *sale) bool {
			return s.from == e.at && s.made.After(e.from) && s.acked.Before(e.until) && !slices.ContainsFunc(absent, func(a absentee) bool { return a.what == s.String() })
		}
		return e.at == x.shop && e.way == "image" && !e.from.After(x.acked) && !e.until.Before(x.made) && !slices.ContainsFunc(b.sold, delivered)
	})
}

// storedNow returns what any node has of a stream, or false if that has no leader. It takes no simulated time.
func (c *company) storedNow(name string) (list [][]byte, led bool) {
	for _, m := range c.hubs {
		node := m.Node()
		if node == nil {
			continue
		}
		for _, st := range node.Engine.Streams() {
			if st.Name() != name {
				continue
			}
			err := st.RangeApplied(1, func(m storage.Message) bool {
				list = append(list, bytes.Clone(m.Data))
				return true
			})
			led = led || err == nil && st.Leading()
		}
	}
	return list, led
}

func (b *books) absentAtHub(stream string) []absentee {
	stored, led := b.c.storedNow(stream)
	switch {
	case !led:
	case stream == receipts:
		return b.absentReceipts(stored)
	case stream == cycles:
		return b.presses.absent(stored)
	case stream == "SALES":
		s := b.c.activities["sales"].(*sales)
		s.mu.Lock()
		defer s.mu.Unlock()
		return b.c.absentSales(s.sold, stored)
	case stream == "TALLY":
		return b.c.activities["rules"].(*rules).absentReadings(stored)
	}
	return nil
}

func (b *books) absentReceipts(stored [][]byte) []absentee {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.c.absentSales(b.sold, stored)
}

func (c *company) absentSales(sold []*sale, stored [][]byte) (absent []absentee) {
	has := map[*message]bool{}
	for _, payload := range stored {
		has[c.identify(payload)] = true
	}
	for _, x := range sold {
		if !x.acked.IsZero() && !has[x.message] {
			absent = append(absent, absentee{x.String(), x.from, x.made, x.acked})
		}
	}
	return absent
}

// absentReadings returns the readings that are in none of these summaries.
func (r *rules) absentReadings(summaries [][]byte) (absent []absentee) {
	has := map[readingID]bool{}
	for _, payload := range summaries {
		var t tally
		_ = json.Unmarshal(payload, &t) // countSummaries reports anything else
		for i, digit := range t.Fields.Amount.Sum {
			if digit != '0' {
				has[readingID{t.Key, len(t.Fields.Amount.Sum) - 1 - i}] = true
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.series {
		for i, acked := range s.acked {
			if id := (readingID{s.id, i}); s.to == "TALLY" && s.passes(i) && !has[id] {
				absent = append(absent, absentee{fmt.Sprintf("reading %+v of %s", id, acked.Format("15:04:05.000")), s.shop, s.made[i], acked})
			}
		}
	}
	return absent
}

// writtenPeriods reads the sink's periods.
func (b *books) writtenPeriods() completeness.Block {
	block := completeness.Block{Stream: receipts, Sink: receipts, Label: "the sink"}
	if b.dir == "" {
		return block
	}
	var rows []struct {
		Edge, Since, Until string
		State              completeness.State
		Cause              completeness.Cause
		Missing            *uint64
	}
	if content, err := os.ReadFile(filepath.Join(b.dir, ".sink", "periods.json")); err == nil {
		must(0, json.Unmarshal(content, &rows))
	}
	for i, row := range rows {
		if i == 0 || row.Edge != rows[i-1].Edge {
			block.Shops = append(block.Shops, completeness.Shop{Edge: row.Edge})
		}
		shop, p := &block.Shops[len(block.Shops)-1], completeness.Period{State: row.State, Cause: row.Cause, Missing: row.Missing}
		p.Since, _ = time.Parse(time.RFC3339, row.Since) // an infinity gives the zero time
		p.Until, _ = time.Parse(time.RFC3339, row.Until)
		shop.Periods = append(shop.Periods, p)
	}
	return block
}

// writtenRows returns the payloads in the sink's files.
func (b *books) writtenRows() (payloads [][]byte) {
	if b.dir == "" {
		return nil
	}
	for _, name := range must(filepath.Glob(filepath.Join(b.dir, "[^.]*", "*.jsonl.gz"))) {
		for d := json.NewDecoder(must(gzip.NewReader(bytes.NewReader(must(os.ReadFile(name)))))); d.More(); {
			var row struct{ Raw []byte }
			must(0, d.Decode(&row))
			payloads = append(payloads, row.Raw)
		}
	}
	return payloads
}

// check closes the books, as an accountant does. Gaps need a cause, and after a signature nothing may wait.
func (b *books) check() error {
	req := completeness.Request{Until: b.closing, Fresh: true}
	answer, err1 := b.ask(req)
	req.Fresh, req.AtHub = false, true
	r, err2 := b.ask(req)
	if err := cmp.Or(err1, err2, b.verify(r.Blocks, true), b.compareWithTable(answer)); err != nil {
		return err
	}
	if b.dir != "" {
		r.Blocks = append(r.Blocks, b.writtenPeriods())
	}
	if err := b.days.checkSpares(r.Blocks); err != nil {
		return err
	}
	var open error
	gaps := false
	for _, block := range r.Blocks {
		if block.Stream == receipts && len(block.Shops) != len(b.c.shops) {
			return stuck("%s has the periods of %d shops", block.Label, len(block.Shops))
		}
		for _, shop := range block.Shops {
			m, text := b.c.machine(shop.Edge), block.Label+" has "+string(must(json.Marshal(shop)))
			switch worst := completeness.Worst(shop.Periods, req.Interval); {
			case worst == completeness.Gap && !b.mayHaveGap(block, m):
				return falseGap("%s", text)
			case worst == completeness.Waiting && m.Clock < 0: // an edge answers only up to its own clock
			case !worst.Final():
				open, gaps = stuck("%s", text), gaps || worst == completeness.Gap
			}
		}
	}
	if gaps {
		return cmp.Or(b.sign("all", false), b.sign("all", true), open)
	}
	return open
}

// compareWithTable checks that the command and the sink's periods give one answer.
func (b *books) compareWithTable(command completeness.Report) error {
	states := func(block completeness.Block) map[string]completeness.State {
		byEdge := map[string]completeness.State{}
		for _, shop := range block.Shops {
			byEdge[shop.Edge] = completeness.Worst(shop.Periods, command.Interval)
		}
		return byEdge
	}
	written := states(b.writtenPeriods())
	for _, block := range command.Blocks {
		if block.Sink != receipts {
			continue
		}
		if said := states(block); !maps.Equal(said, written) {
			return incomplete("the command says %v, and the sink has written %v", said, written)
		}
		if open := func(s completeness.State) bool { return !s.Final() }; len(command.Absent) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(written)), open) {
			return incomplete("only the command has these doubts: %v", command.Absent)
		}
	}
	return nil
}

// mayHaveGap reports whether more has happened than cuts, kills, clean swaps and restores of the hub within `keep`.
func (b *books) mayHaveGap(block completeness.Block, shop *machine) bool {
	c, at := b.c, []*machine{shop}
	if c.ever(at, restored, diskFull, clockLeap) {
		return true
	}
	swapped := c.ever(at, replaced)
	switch block.Stream {
	case receipts:
		return b.harmed[shop] || len(b.stream.history()) > 0 && (swapped || !b.options.yes("keep"))
	case cycles:
		return swapped || b.presses.exposed[shop] || c.ever(c.hubs, restored)
	case "SALES":
		return swapped || c.ever(c.hubs, restored) || !c.activities["sales"].(*sales).removed[shop].IsZero()
	case "TALLY", "LEVEL":
		return swapped || !c.activities["rules"].(*rules).purged[shop].IsZero()
	}
	return true
}
