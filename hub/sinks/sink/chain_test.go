package sink

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
	"petiole/storage/vfs"
)

// memoryTable is a [Table] whose rows have numbers as payloads. The package postgres tests the real one.
type memoryTable struct {
	mu       sync.Mutex
	position []byte
	rows     map[int]Row
	newest   int // 0 if there is none
	periods  []PeriodRow
	events   []Event

	periodsRead int // rows

	delay    atomic.Int64 // of each write, in nanoseconds
	lookedUp int
	lookUp   func() error // runs before each lookup
	tally    func()       // runs before each tally
}

func (*memoryTable) Limits() Limits { return Limits{Rows: 50, Bytes: 1 << 20} }
func (*memoryTable) Close()         {}

func numberOf(r *Row) int {
	n, _ := strconv.Atoi(string(r.Payload))
	return n
}

func (d *memoryTable) intact() bool { return d.newest == 0 || d.rows[d.newest].Seq > 0 }

func (d *memoryTable) stored() (p Position) {
	_ = json.Unmarshal(d.position, &p)
	return p
}

func (d *memoryTable) store(p Position) Position {
	p.Token += "."
	d.position, _ = json.Marshal(p)
	return p
}

func (d *memoryTable) Open(context.Context) (_ Position, events []Event, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.intact() {
		events = []Event{{Kind: Missing}}
	}
	return d.stored(), events, nil
}

func (d *memoryTable) Peek(ctx context.Context) (Position, error) {
	p, _, err := d.Open(ctx)
	return p, err
}

func (d *memoryTable) Commit(_ context.Context, b *Batch) (Position, error) {
	time.Sleep(time.Duration(d.delay.Load()))
	d.mu.Lock()
	defer d.mu.Unlock()
	if hasKind(b.Events, Missing) {
		d.newest = 0
	}
	if !d.intact() || d.stored().Token != b.Position.Token {
		return Position{}, ErrConflict
	}
	for _, r := range b.Rows {
		if n := numberOf(&r); d.rows[n].Seq == 0 {
			if put(&d.rows, n, r); !b.Refill {
				d.newest = n
			}
		}
	}
	d.events = append(d.events, b.Events...)
	return d.store(b.Position), nil
}

func (d *memoryTable) ReadPeriods(context.Context) (Periods, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.periodsRead += len(d.periods)
	return PeriodsOf(d.periods), nil
}

func (d *memoryTable) HasPeriods(_ context.Context, all Periods, within completeness.Interval) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	since, until := Bounds(within)
	rows := slices.DeleteFunc(slices.Clone(d.periods), func(r PeriodRow) bool { return r.Until < since || r.Since > until })
	d.periodsRead += len(rows)
	return PeriodsOf(rows).Equal(all.Touching(within)), nil
}

func (d *memoryTable) WritePeriods(_ context.Context, p Position, all, stored Periods) (Position, error) {
	time.Sleep(time.Duration(d.delay.Load()))
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.intact() || d.stored().Token != p.Token {
		return p, ErrConflict
	}
	edit := all.EditOf(stored)
	goes := func(r PeriodRow) bool { return edit.Delete[r.Edge] != "" && r.Until >= edit.Delete[r.Edge] }
	d.periods = append(slices.DeleteFunc(d.periods, goes), edit.Insert...)
	return d.store(p), nil
}

func (d *memoryTable) LookUp(_ context.Context, rows []Row) (found []Presence, _ error) {
	d.mu.Lock()
	before := d.lookUp
	d.mu.Unlock()
	if before != nil {
		if err := before(); err != nil {
			return nil, err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookedUp += len(rows)
	for i := range rows {
		r, has := d.rows[numberOf(&rows[i])]
		found = append(found, Presence{Row: has && r.ID == rows[i].ID, Duplicate: has && r.ID != rows[i].ID, Seq: r.Seq})
	}
	return found, nil
}

// Tally ends a slice after the time of its hundredth row.
func (d *memoryTable) Tally(_ context.Context, within completeness.Interval) (Slice, error) {
	d.mu.Lock()
	before := d.tally
	d.mu.Unlock()
	if before != nil {
		before()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	slice := Slice{Until: within.Until}
	for _, r := range slices.SortedFunc(maps.Values(d.rows), func(a, b Row) int { return a.Time.Compare(b.Time) }) {
		if r.Time.Before(within.Since) || !r.Time.Before(slice.Until) {
			continue
		}
		slice.Edges = append(slice.Edges, RowTally{Edge: r.Edge, Rows: 1})
		if len(slice.Edges) == 100 {
			slice.Until = r.Time.Add(time.Microsecond)
		}
	}
	return slice, nil
}

// with runs fn under the table's lock.
func (d *memoryTable) with(fn func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fn()
}

var chainShops = []string{"ely", "hull", "plant"}

// chain is a sink with a stream, a table, and shops whose completeness logs always prove the past.
type chain struct {
	*testing.T
	*Sink
	js    nats.JetStreamContext
	table *memoryTable
	sales []sale // by their number, from 1

	mu       sync.Mutex
	closures map[string][]completeness.Closure
}

type sale struct {
	shop string
	time time.Time
	seq  uint64
}

func runChain(t *testing.T, script func(*chain)) {
	bubble.Test(t, func(t *testing.T) {
		b, engine := enginetest.Start(t, jetstream.Options{Dir: t.TempDir(), SyncInterval: time.Hour})
		c := &chain{T: t, table: &memoryTable{}, sales: []sale{{}}, closures: map[string][]completeness.Closure{}}
		nc, err := nats.Connect("", nats.InProcessServer(b))
		c.must(err)
		defer nc.Close()
		c.js, err = nc.JetStream()
		c.must(err)
		_, err = c.js.AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos"}})
		c.must(err)
		c.Sink = Start(Options{
			Name: "SALES", Stream: "SALES", Destination: c.table, Label: "table", Engine: engine, Now: time.Now, Log: slog.New(slog.DiscardHandler),
			StoreDir: t.TempDir(), Disk: vfs.OSDisk, Config: func(string, string) *api.StreamConfig { return nil },
			Statements: func(context.Context, completeness.Query) completeness.Answer { return c.statements(engine) },
		})
		defer func() { c.Stop() }()
		time.Sleep(time.Second)
		script(c)
	})
}

func (c *chain) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *chain) statements(engine *jetstream.Engine) completeness.Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	st, _ := engine.StreamOf(accounts.Global, "SALES")
	epochs, now := st.AppliedEpochs(), completeness.Stamp(time.Now())
	var list []completeness.Statement
	for _, shop := range chainShops {
		list = append(list, completeness.Statement{
			Edge: shop, Epoch: epochs[len(epochs)-1].ID, Watermarks: map[string]time.Time{"pc": now}, Closures: slices.Clone(c.closures[shop]),
			Pending: []completeness.Finding{{Since: now, State: completeness.Waiting, Device: "pc"}},
		})
	}
	return completeness.Answer{Statements: map[string][]completeness.Statement{"": list}}
}

// sell makes n sales, and returns the number of the first. They have their rows afterwards.
func (c *chain) sell(shop string, n int) (first int) { return c.sellAt(shop, n, time.Now()) }

func (c *chain) sellAt(shop string, n int, at time.Time) (first int) {
	c.Helper()
	first = len(c.sales)
	for i := range n {
		s := sale{shop: shop, time: at.Add(time.Duration(i) * time.Microsecond)}
		s.seq = c.publish(len(c.sales), s)
		c.sales = append(c.sales, s)
	}
	time.Sleep(time.Second)
	return first
}

func (c *chain) publish(number int, s sale) uint64 {
	c.Helper()
	header := nats.Header{command.HeaderEdge: {s.shop}, command.HeaderTime: {s.time.Format(time.RFC3339Nano)}}
	if s.shop == "plant" {
		header[command.HeaderEdge], header[command.HeaderSite] = []string{"plant / gw"}, []string{"plant"}
	}
	ack, err := c.js.PublishMsg(&nats.Msg{Subject: "pos", Header: header, Data: fmt.Append(nil, number)})
	c.must(err)
	return ack.Sequence
}

// rewind restarts the sink as if it had gone back after a restore.
func (c *chain) rewind() {
	c.Stop()
	c.table.with(func() {
		p := c.table.stored()
		p.State.Abandoned, p.State.Rewound = 1, time.Now()
		c.table.store(p)
	})
	c.Sink = Start(c.o)
	time.Sleep(time.Second)
}

// drop deletes the rows of n sales.
func (c *chain) drop(first, n int) {
	c.table.with(func() {
		maps.DeleteFunc(c.table.rows, func(number int, _ Row) bool { return number >= first && number < first+n })
	})
}

func (c *chain) has(number int) (has bool) {
	c.table.with(func() { _, has = c.table.rows[number] })
	return has
}

// periods is like `hub reconcile`.
func (c *chain) periods() Periods {
	c.Helper()
	all, problem := c.Periods(c.Context(), completeness.Request{Fresh: true})
	if problem != "" {
		c.Fatal(problem)
	}
	return all
}

// sign closes the open gaps of a shop.
func (c *chain) sign(shop string) {
	c.Helper()
	periods := c.periods()[shop]
	time.Sleep(time.Second)
	c.mu.Lock()
	for _, p := range periods {
		if p.State == completeness.Gap {
			c.closures[shop] = append(c.closures[shop], completeness.Closure{Interval: p.Interval, By: "anna", At: completeness.Stamp(time.Now()), Reason: "training"})
		}
	}
	c.mu.Unlock()
	c.periods()
	time.Sleep(time.Second)
}

func (c *chain) request(pattern string, within completeness.Interval, refill bool) CountRequest {
	if within.Until.IsZero() {
		within.Until = time.Now()
	}
	if within.Since.IsZero() {
		within.Since = time.Unix(0, 0)
	}
	return CountRequest{ID: "one", Account: accounts.Global, Stream: "SALES", Pattern: pattern, Interval: within, Refill: refill, By: "anna"}
}

func matcher(pattern string) func(string) bool {
	return func(edge string) bool { ok, _ := path.Match(pattern, edge); return ok }
}

func (c *chain) run(req CountRequest) *Count {
	c.Helper()
	c.periods()
	for range 1000 {
		count := c.Count(c.Context(), req, matcher(req.Pattern))
		if req.Begun = count.Begun; count.Done {
			return count
		}
	}
	c.Fatal("the count does not end")
	return nil
}

func (c *chain) count(pattern string) *Count {
	c.Helper()
	return c.run(c.request(pattern, completeness.Interval{}, false))
}

func (c *chain) refill(pattern string) *Count {
	c.Helper()
	return c.run(c.request(pattern, completeness.Interval{}, true))
}

// wantTallies compares a count with lines of messages, rows, duplicates, missing and refilled rows.
func (c *chain) wantTallies(count *Count, want string) {
	c.Helper()
	var lines []string
	for _, t := range count.Tallies {
		lines = append(lines, fmt.Sprint(t.Edge, " ", t.Messages, t.Rows, t.Duplicates, t.Missing, t.Refilled))
	}
	if got := strings.Join(lines, ", ") + count.Problem; got != want {
		c.Fatalf("counted %q, want %q", got, want)
	}
}

// want compares the periods that have a cause, and whether the check fails.
func (c *chain) want(want string, alarm bool) {
	c.Helper()
	all := c.periods()
	var words []string
	for _, edge := range all.Edges() {
		for _, p := range all[edge] {
			if p.Cause != "" {
				words = append(words, fmt.Sprint(edge, " ", p.State, " ", orZero(p.Missing)))
			}
		}
	}
	failing := c.Status().Conditions.Failing()
	if got := strings.Join(words, ", "); got != want || failing.Has(health.SinkGap) != alarm {
		c.Fatalf("the gaps are %q, want %q; the problems are %v, want an alarm: %v", got, want, failing, alarm)
	}
}
