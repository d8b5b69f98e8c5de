package company

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simdisk"
)

var booksKind = kind{"books", "keep=yes|yes|no replicated=yes|no sink=yes|yes|no presses=no|yes|yes|yes", func() activity { return &books{} }}

const receipts = "RECEIPTS"

// books exports receipt.> of all shops to the hub's stream RECEIPTS, and from there into files. An accountant
// compares the periods with what has arrived, also for the activities sales and rules.
type books struct {
	c       *company
	options args
	stream  *origin
	dir     string // of the sink, or ""
	presses presses
	days    days

	changed  map[*machine]bool // the shop's export is paused, redirected or removed
	harmed   map[*machine]bool // something has happened to the shop's receipts that may need a signature
	swapping bool
	signed   bool      // a closure may have ended alarms
	closing  time.Time // the books must become final up to then

	mu   sync.Mutex // guards the following
	sold []*sale
}

func (b *books) verbs() []verb {
	return slices.Concat([]verb{
		{"ring-up", 14, "at=SHOP count=1|5|20 every=0s|5ms|700ms", b.ringUp},
		{"reconcile", 8, "", func(args) { b.c.spawn(b.reconcile) }},
		{"close-gap", 1, "of=all|SHOP", func(a args) { _ = b.sign(a["of"], false) }},
		{"pause-receipts", 1, "at=SHOP for=20s|3s purge=no|yes", b.pause},
		{"redirect-export", 1, "at=SHOP to=MISTYPED|nothing for=20s|3s|500ms|70s", b.redirect},
		{"swap-cleanly", 1, "at=SHOP collect=no|no|yes serving=no|yes", b.swap},
		{"restore-stream", 2, snapshotParams, b.restoreStream},
	}, b.presses.verbs(), b.days.verbs())
}

func (b *books) configure(c *company, options args) {
	b.c, b.options, b.changed, b.harmed = c, options, map[*machine]bool{}, map[*machine]bool{}
	b.presses.books, b.days.books = b, b
	b.stream = c.hubOrigin(jetstream.StreamConfig{Name: receipts}, options.yes("replicated"))
	if !options.yes("sink") {
		return
	}
	account := ""
	if b.dir = c.T.TempDir(); c.options.yes("accounts") {
		account = ", account: " + mainAccount
	}
	for _, m := range c.hubs {
		m.set(topLevel, "sinks", fmt.Sprintf(`sinks: [{ stream: %s, directory: %q, every: "10s"%s }]`, receipts, b.dir, account))
	}
}

func (b *books) open() {
	if b.presses.run() {
		b.presses.open()
	}
	b.c.insist("create "+receipts, b.stream.create)
	for _, shop := range b.c.shops {
		b.c.editPlan(shop, b.export(receipts))
	}
	b.c.insist("link the shops", b.c.linked)
	b.reconcile() // the books promise nothing for an export that they have never seen
	b.c.loops.Go(b.watch)
}

func (b *books) export(to string) registry.Edit {
	e := registry.Edit{Schedule: new(plan.Schedule)}
	e.Entries.Exports = []plan.Export{{Subjects: []string{"receipt.>"}, To: to}}
	if !b.options.yes("keep") {
		e.Keep = new(string(plan.NoKeep))
	}
	return e
}

func (b *books) ringUp(a args) {
	b.c.spawn(func() { _ = b.publish(b.c.machine(a["at"]), a.number("count"), a.duration("every")) })
}

func (b *books) publish(shop *machine, count int, every time.Duration) error {
	return b.c.visit(shop, func(cl *client) error {
		for range count {
			m := b.c.message(shop, "receipt.till", 0)
			if _, err := cl.js.Publish(cl.ctx, m.subject, m.payload, jetstream.WithRetryAttempts(0)); err != nil {
				return err
			}
			b.mu.Lock()
			b.sold = append(b.sold, &sale{message: m, acked: time.Now()})
			b.mu.Unlock()
			time.Sleep(every)
		}
		return nil
	})
}

// ask does what `hub reconcile` does. Any goroutine may call it.
func (b *books) ask(req completeness.Request) (r completeness.Report, err error) {
	hub := b.c.hub()
	if !hub.running() {
		return r, stuck("no hub runs")
	}
	err = hub.Do(completeness.ReportCommand, req, &r)
	return r, err
}

// reconcile asks for fresh marks. [books.watch] checks what comes of them.
func (b *books) reconcile() { _, _ = b.ask(completeness.Request{Fresh: true}) }

// sign closes the gaps of all shops, or the gaps and the waiting time of one.
func (b *books) sign(shop string, atHub bool) error {
	req := periods.CloseRequest{AtHub: atHub, Reason: "keyed in"}
	if shop != "all" {
		req.Pattern = shop
	}
	var closed periods.CloseResult
	err := b.c.hub().Do(periods.CloseCommand, req, &closed)
	b.signed = b.signed || err != nil || closed.Gaps > 0
	return err
}

// signed reports whether a closure may have ended the alarm of a loss.
func (c *company) signed() bool {
	b, ok := c.activities["books"].(*books)
	return ok && b.signed
}

// change edits a shop's export for a time, and calls last before it undoes that.
func (b *books) change(a args, e registry.Edit, last func(shop *machine)) {
	shop := b.c.machine(a["at"])
	if b.changed[shop] {
		return
	}
	b.changed[shop] = true
	b.c.editPlan(shop, e)
	b.c.after(a.duration("for"), func() {
		last(shop)
		b.c.editPlan(shop, b.export(receipts))
		delete(b.changed, shop)
	})
}

func (b *books) pause(a args) {
	e := b.export(receipts)
	e.Schedule = new(laterToday())
	b.change(a, e, func(shop *machine) {
		if !a.yes("purge") {
			return
		}
		b.harmed[shop] = true
		b.c.visit(shop, func(cl *client) error {
			stream, err := cl.js.Stream(cl.ctx, "EXPORT_"+receipts)
			if err != nil {
				return err
			}
			return stream.Purge(cl.ctx)
		})
	})
}

// redirect mistypes the export's target, or removes the export on purpose.
func (b *books) redirect(a args) {
	e := b.export(a["to"])
	if a["to"] == "nothing" {
		e = registry.Edit{Entries: b.export(receipts).Entries, Remove: true}
	}
	b.change(a, e, func(shop *machine) { b.harmed[shop] = b.harmed[shop] || !e.Remove })
}

// restoreStream keeps the shops away from a cluster meanwhile. Their offers would create the stream first.
func (b *books) restoreStream(a args) {
	if len(b.c.hubs)+len(b.c.far) > 1 {
		if b.c.during(time.Now(), time.Now(), b.c.shops, revoked) { // its join could fall due, and would wait for this step
			return
		}
		for _, shop := range b.c.shops {
			defer b.c.isolate(shop, "both")()
		}
	}
	b.stream.saveOrRestore(a)
}

// swap replaces a working computer. Either it stops after the invitation, while a till still sells, or it
// is switched off at once and collected later.
func (b *books) swap(a args) {
	c, m := b.c, b.c.machine(a["at"])
	if !m.running() || c.now(m, revoked) || c.current(m) != nil {
		return
	}
	token, err := c.hub().Replace(m.Name)
	if err != nil {
		return
	}
	c.discardBackups(m)
	defer c.begin(stopped, m)()
	if a.yes("collect") && c.only("books") { // the other models know one computer for each shop
		m.PowerCut()
		old := &machine{Machine: c.AddEdge(fmt.Sprint("old", len(c.eventsOf(replaced)))), isShop: true, settings: m.settings}
		old.ReplaceDisk(imageFor(old, m))
		defer b.collect(m, old)
	} else {
		c.spawn(func() { _ = b.publish(m, 5, 3*c.options.duration("delay")) }) // the second sale meets the last report
		time.Sleep(time.Millisecond)
		b.stop(m, m)
	}
	defer c.begin(crashed, m)()
	m.ReplaceDisk(nil)
	b.swapping = true
	c.began(replaced, m, time.Time{})()
	b.swapping = false
	if a.yes("serving") {
		b.presses.reachSpare(m)
	}
	c.join(m, func() (string, error) { return token, nil })
}

// imageFor returns the disk of one machine, with the paths of another.
func imageFor(to, from *machine) simdisk.Image {
	image := simdisk.Image{}
	for name, content := range from.Snapshot() {
		image[to.Disk.Dir+strings.TrimPrefix(name, from.Disk.Dir)] = content
	}
	return image
}

// stop stops a shop's old computer. Trouble at that time may keep its last report from the books.
func (b *books) stop(shop, computer *machine) {
	c, began := b.c, time.Now().Add(-recovery)
	b.harmed[shop] = b.harmed[shop] || b.changed[shop]
	computer.Disk.MakeRoom()
	computer.Stop()
	b.harmed[shop] = b.harmed[shop] || c.during(began, time.Now(), []*machine{shop}, lineCut, lineSlow, diskSlow, limited)
	c.after(scans, func() { b.harmed[shop] = b.harmed[shop] || c.troubled(began, time.Now(), c.hubs...) })
}

// collect lets a shop's old computer deliver, some time after the new one has given marks.
func (b *books) collect(shop, old *machine) {
	c := b.c
	order := func(end bool) {
		c.insist("collect", func() error {
			return c.hub().Do(upkeep.CollectCommand, registry.CollectRequest{Edge: shop.Name, End: end}, &registry.Collected{})
		})
	}
	order(false)
	c.sleep(2 * scans)
	c.writeConfig(old)
	old.Start()
	c.sleep(2 * scans)
	b.stop(shop, old)
	order(true)
}

func (b *books) notice(e *event) {
	b.stream.notice(e)
	if e.cause == replaced && !b.swapping {
		b.harmed[e.at] = true
	}
}

func (b *books) waiting() string { return "" } // waiting fails no check

func (b *books) finish() {
	if b.presses.run() {
		b.presses.finish()
	}
	for _, shop := range b.c.shops {
		b.c.insist("ring up again", func() error { return b.publish(shop, 1, 0) })
	}
	b.closing = time.Now().Add(time.Millisecond)
}
