package company

import (
	"fmt"
	"slices"
	"time"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
)

// days are the ordinary actions of people that take hours: signatures for a silent shop, and slow swaps. Each begins
// in a sound world, and the troubles of later steps meet what it has left. They run only without other activities,
// whose clients would not sleep at night.
type days struct {
	*books
	nights int
	beside []*sale   // what spares have acknowledged while the hub could not know them
	wake   time.Time // when the latest night ends; guarded by books.mu
}

const (
	// maxNights keeps a history within `keep`.
	maxNights = 3
	// holiday is the reason of the pauses that a pattern signs.
	holiday = "holiday"
)

func (d *days) verbs() []verb {
	list := []verb{
		{"sign-silence", 3, "at=SHOP by=reconcile|pause|pattern overnight=no|yes backlog=no|yes", d.signSilence},
		{"swap-late", 1, "at=SHOP", d.swapLate},
		{"serve-beside", 1, "at=SHOP", d.serveBeside},
	}
	for i, v := range list {
		list[i].do = func(a args) {
			if d.c.only("books") && d.nights < maxNights && !d.c.ever(d.c.machines(), clockLeap) {
				d.settle()
				v.do(a)
			}
		}
	}
	return list
}

// settle ends the present troubles, and gets fresh marks.
func (d *days) settle() {
	c := d.c
	for len(c.agenda) > 0 {
		c.doNext()
	}
	c.tasks.Wait()
	c.insist("link the shops", c.linked)
	c.insist("replicate", c.replicated)
	c.sleep(recovery)
	d.reconcile()
	c.sleep(scans)
}

// night stops all programs that run until a time, so that the hours cost nothing.
func (d *days) night(until time.Time) {
	d.nights++
	d.mu.Lock()
	d.wake = until
	d.mu.Unlock()
	for _, m := range slices.Backward(d.c.machines()) { // the shops first
		if m.running() {
			defer d.c.begin(stopped, m)()
			m.Stop()
			defer m.Start()
		}
	}
	time.Sleep(time.Until(until))
}

// awaitMorning blocks during a night. Any goroutine may call it.
func (d *days) awaitMorning() {
	d.mu.Lock()
	wake := d.wake
	d.mu.Unlock()
	time.Sleep(time.Until(wake))
}

// signSilence signs for a shop that sells behind a dead line. The line returns on that day or the next, and with
// "backlog" the sales then stay at the edge for a while.
func (d *days) signSilence(a args) {
	c, shop := d.c, d.c.machine(a["at"])
	if a.yes("backlog") {
		e := d.export(receipts)
		e.Schedule = new(laterToday())
		c.editPlan(shop, e)
		d.settle()
	}
	mend := c.isolate(shop, "both")
	d.sellNow(shop)
	c.insist("notice the cut", func() error {
		if e, err := c.atHub(shop); err != nil || e.Online {
			return stuck("the hub has a link to %s: %v", shop.Name, err)
		}
		return nil
	})
	sold := d.sellNow(shop)
	if a["by"] == "reconcile" {
		c.insist("close", func() error { return d.sign(shop.Name, false) })
	} else {
		defer d.pauseSigned(shop, a["by"] == "pattern")()
		sold = d.sellNow(shop)
	}
	if a.yes("overnight") {
		d.night(time.Now().Truncate(24 * time.Hour).Add(24*time.Hour + time.Minute))
	}
	c.insist("books", d.agree)
	wasClosed := d.stateOf(shop, sold) == completeness.Closed
	_ = c.hub().AckEdges(shop.Name, health.ExportLate) // it may have none
	mend()
	c.insist("link the shops", c.linked)
	if a.yes("backlog") {
		d.checkBacklog(shop, sold)
		c.editPlan(shop, d.export(receipts))
	}
	if wasClosed && a.yes("overnight") {
		c.insist("books", func() error { return d.raisesLate(shop) })
	}
}

// sellNow makes a sale, and returns its time.
func (d *days) sellNow(shop *machine) (sold completeness.Interval) {
	d.c.sleep(time.Second)
	d.c.insist("ring up", func() error {
		sold.Since = time.Now()
		return d.publish(shop, 1, 0)
	})
	sold.Until = time.Now().Add(time.Microsecond)
	d.c.sleep(time.Second)
	return sold
}

// pauseSigned pauses one shop by its name, or all by a pattern.
func (d *days) pauseSigned(shop *machine, all bool) (resume func()) {
	req := upkeep.ProfileRequest{Pattern: shop.Name, Until: time.Now().Add(48 * time.Hour), Close: new("refit")}
	if all {
		req.Pattern, req.Close = "*", new(holiday)
	}
	send := func(command string, req upkeep.ProfileRequest) {
		d.c.insist(command, func() error { return d.c.hub().Do(command, req, &[]upkeep.ProfileResult{}) })
	}
	send(upkeep.PauseCommand, req)
	return func() { send(upkeep.ResumeCommand, upkeep.ProfileRequest{Pattern: req.Pattern}) }
}

// stateOf returns the state of a shop's receipts at the hub.
func (d *days) stateOf(shop *machine, during completeness.Interval) (state completeness.State) {
	d.c.insist("reconcile", func() error {
		r, err := d.ask(completeness.Request{Pattern: shop.Name, Stream: receipts, AtHub: true})
		if err != nil || len(r.Blocks) != 1 {
			return stuck("the answer is %+v, %v", r, err)
		}
		state = completeness.Worst(r.Blocks[0].Shops[0].Periods, during)
		return nil
	})
	return state
}

// agree checks that the command and the table give one answer.
func (d *days) agree() error {
	r, err := d.ask(completeness.Request{Fresh: true})
	if err != nil {
		return err
	}
	return d.compareWithTable(r)
}

// checkBacklog checks that no time is closed while a link reports its messages, until someone signs during that link.
func (d *days) checkBacklog(shop *machine, sold completeness.Interval) {
	d.c.sleep(2 * scans)
	if state := d.stateOf(shop, sold); state.Final() {
		d.c.report("books", incomplete("%s reports a backlog of time that is %s", shop.Name, state))
	}
	d.c.insist("books", func() error {
		for _, written := range d.writtenPeriods().Shops {
			if state := completeness.Worst(written.Periods, sold); written.Edge == shop.Name && state.Final() {
				return incomplete("%s reports a backlog of time that the sink calls %s", shop.Name, state)
			}
		}
		return d.agree()
	})
	d.c.insist("close", func() error { return d.sign(shop.Name, true) })
	d.c.sleep(scans)
	if state := d.stateOf(shop, sold); state != completeness.Closed {
		d.c.report("books", stuck("the time that was signed during the link of %s is %s", shop.Name, state))
	}
}

// raisesLate checks the alarm of messages that have arrived for a closed earlier day.
func (d *days) raisesLate(shop *machine) error {
	e, err := d.c.atHub(shop)
	if err == nil && !e.Conditions.Failing().Has(health.ExportLate) {
		return incomplete("sales of %s have arrived for a closed day, but its conditions are %v", shop.Name, e.Conditions)
	}
	return err
}

// checkPatterns checks that no pause of a pattern has closed time before its signature.
func checkPatterns(block completeness.Block) error {
	for _, shop := range block.Shops {
		for _, p := range shop.Periods {
			if p.Reason == holiday && p.Since.Before(p.At) {
				return incomplete("a pattern has closed the time of %s from %v, but was signed at %v", shop.Edge, p.Since, p.At)
			}
		}
	}
	return nil
}

// swapLate stops a computer after its successor's invitation. It then sells offline, and is swapped hours later.
func (d *days) swapLate(a args) {
	c, shop := d.c, d.c.machine(a["at"])
	token := d.inviteSuccessor(shop)
	defer c.begin(stopped, shop)()
	shop.Stop()
	c.sleep(scans)
	mend := c.isolate(shop, "both")
	shop.Start()
	d.sellNow(shop)
	defer c.begin(crashed, shop)()
	shop.PowerCut()
	d.night(time.Now().Add(2 * time.Hour))
	mend()
	shop.ReplaceDisk(nil)
	c.began(replaced, shop, time.Time{})()
	c.join(shop, func() (string, error) { return token, nil })
}

// serveBeside lets a press publish at a spare, while the shop's old computer still gives marks.
func (d *days) serveBeside(a args) {
	c, shop := d.c, d.c.machine(a["at"])
	if !d.presses.run() {
		return
	}
	token := d.inviteSuccessor(shop)
	spare := &machine{Machine: c.AddEdge(fmt.Sprint("spare", len(c.eventsOf(replaced)))), isShop: true, settings: shop.settings}
	c.writeConfig(spare)
	spare.Start()
	time.Sleep(time.Second)
	var lost []*sale
	d.presses.send(spare, "receipt/press", 3, &lost)
	spare.Stop()
	c.sleep(time.Second)
	defer c.begin(stopped, shop)()
	shop.Stop()
	c.sleep(scans)
	defer c.begin(crashed, shop)()
	shop.ReplaceDisk(imageFor(shop, spare))
	c.began(replaced, shop, time.Time{})()
	c.join(shop, func() (string, error) { return token, nil })
	d.settle() // only the spare has the evidence
	for _, x := range lost {
		x.from = shop
	}
	d.beside = append(d.beside, lost...)
}

func (d *days) inviteSuccessor(shop *machine) (token string) {
	req, got := planning.InviteRequest{Name: shop.Name, Replace: true, Valid: 24 * time.Hour}, planning.InviteResponse{}
	d.c.insist("replace", func() error { return d.c.hub().Do(req.Command(), req, &got) })
	d.c.discardBackups(shop)
	return got.Tokens[0].Token
}

// checkSpares checks that the time in which a spare has served is not complete, once the hub knows that spare.
func (d *days) checkSpares(blocks []completeness.Block) error {
	for _, block := range blocks {
		if block.Stream != receipts {
			continue
		}
		if err := d.compare(block, d.c.absentSales(d.beside, nil), false); err != nil {
			return err
		}
	}
	return nil
}
