//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

const (
	batch = 100 // orders for each step
	// workTime is how long Paho's machines take for an order, so that a kill finds some in flight.
	workTime = 30 * time.Millisecond
)

// factory is a head office with the gateway dock, and with the plant hull, which has the gateway line.
type factory struct {
	*world
	office, plant *hub
	machines      []*machine

	mu       sync.Mutex
	attempts map[string]*attempt // by text
}

// attempt is one publish. A publisher's retry is another order, so it has another text.
type attempt struct {
	to           *machine
	acknowledged bool
	listed       int // how many swaps have warned of it
}

// surviveFaults sends ten batches of orders, each through another fault.
func surviveFaults(w *world) {
	_, err := exec.LookPath("mosquitto_sub")
	w.Must(err)
	f := &factory{world: w, office: w.startHub("office"), plant: w.startHub("hull"), attempts: map[string]*attempt{}}
	w.apply(f.office,
		`{ edges: [hull], orders: [{ from: "erp.{name}", within: "1d" }] }`,
		`{ edges: [dock], orders: [{ from: "erp.{name}", to: "cmd.{user}.>", within: "1d" }] }`)
	w.Run(f.plant.Region, "join", tokenIn(w.Run(f.office.Region, "invite", "hull")))
	w.apply(f.plant, `{ edges: [line], orders: [{ from: "erp.hull.{name}", to: "cmd.{user}.>", within: "1d" }] }`)
	dock, line := w.addGateway(f.office, "dock"), w.addGateway(f.plant, "line")
	for _, k := range kinds {
		for _, g := range []*gateway{dock, line} {
			m := &machine{kind: k, gateway: g, work: func() { time.Sleep(workTime) }, dropEvery: 20}
			m.switchOn(w.Ctx)
			f.machines = append(f.machines, m)
		}
	}
	for _, g := range []*gateway{dock, line} {
		f.during(func() { f.crashEdge(g) })
		f.during(func() { f.crashHub(g.hub) })
		f.during(func() { f.crashHub(g.hub); f.crashEdge(g) })
		f.swap(g)
		f.during(func() { f.crashEdge(g); f.crashHub(f.office) })
	}
	f.audit()
}

func (f *factory) crashEdge(g *gateway) {
	g.Edge.Kill()
	f.Must(g.StartEdge())
}

func (f *factory) crashHub(h *hub) {
	h.node.Kill()
	f.Must(h.Start(h.node))
}

// subjectFor returns the subject of a machine's orders at head office.
func (f *factory) subjectFor(m *machine) string {
	from := "erp."
	if m.gateway.hub == f.plant {
		from = "erp.hull."
	}
	return from + m.gateway.name + ".cmd." + m.String() + ".job"
}

func (f *factory) newAttempt(to *machine) (string, *attempt) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text := fmt.Sprintf("WO-%d", len(f.attempts)+1)
	f.attempts[text] = &attempt{to: to}
	return text, f.attempts[text]
}

// send returns when head office has acknowledged a batch of orders. All publishers send at once.
func (f *factory) send(machines []*machine) error {
	errs := make([]error, len(publishers))
	var sending sync.WaitGroup
	for p, publish := range publishers {
		sending.Go(func() {
			for i := p; i < batch && errs[p] == nil; i += len(publishers) {
				to := machines[i%len(machines)]
				errs[p] = rig.Retry(f.Ctx, func(ctx context.Context) error {
					text, a := f.newAttempt(to)
					err := publish(ctx, f.office, f.subjectFor(to), text)
					a.acknowledged = err == nil
					return err
				})
			}
		})
	}
	sending.Wait()
	return errors.Join(errs...)
}

func (f *factory) delivered() (n int) {
	for _, m := range f.machines {
		n += len(m.got())
	}
	return n
}

// awaitDelivered waits until the machines have had n deliveries. It looks often, so that a fault strikes amid a batch.
func (f *factory) awaitDelivered(n int) {
	ctx, cancel := context.WithTimeout(f.Ctx, rig.Patience)
	defer cancel()
	for f.delivered() < n {
		f.expect(rig.Pause(ctx, time.Millisecond) == nil, "the machines have had %d deliveries, not %d", f.delivered(), n)
	}
}

// during injects a fault while a batch is under way, and waits until no order is open.
func (f *factory) during(fault func()) {
	before := f.delivered()
	sent := make(chan error, 1)
	go func() { sent <- f.send(f.machines) }()
	f.awaitDelivered(before + batch/3)
	fault()
	f.Must(<-sent)
	f.awaitOpen(f.office, 0)
}

var listedOrder = regexp.MustCompile(`order \d+ on \S+: (WO-\d+)`)

// swap lets a gateway deliver half of a batch while its hub is down. Then its computer dies with the receipts.
func (f *factory) swap(g *gateway) {
	var own []*machine
	for _, m := range f.machines {
		if m.gateway == g {
			m.stop()
			own = append(own, m)
		}
	}
	f.Must(f.send(own))
	f.Await(func() error {
		open := f.list(g.hub)
		if len(open) < batch || !strings.HasPrefix(open[len(open)-1].Why, "at "+g.name) {
			return fmt.Errorf("%s has not fetched all of %d open orders", g.name, len(open))
		}
		return nil
	})
	g.hub.node.Kill()
	before := f.delivered()
	for _, m := range own {
		m.switchOn(f.Ctx)
	}
	f.awaitDelivered(before + batch/2)
	g.Edge.Kill()
	f.Must(g.hub.Start(g.hub.node))
	f.awaitOpen(g.hub, len(f.list(f.office)))

	_, refusal := g.hub.Command(f.Ctx, "edges", "replace", g.name)
	f.expect(refusal != nil && strings.Contains(refusal.Error(), "add --yes"), "`edges replace` does not ask for --yes: %v", refusal)
	listed := listedOrder.FindAllStringSubmatch(refusal.Error(), -1)
	f.expect(len(listed) >= batch, "`edges replace` lists %d of the %d orders that %s had fetched", len(listed), batch, g.name)
	for _, match := range listed {
		f.attempts[match[1]].listed++
	}
	f.install(g, f.Run(g.hub.Region, "edges", "replace", g.name, "--yes"))
	f.awaitOpen(f.office, 0)
}

var orderAlarm = regexp.MustCompile(`order_undelivered|orders_failing|delivery_repeats|delivery_lost|import_held|mqtt_left_behind|mqtt_waiting`)

// audit compares head office's list with what the publishers and the machines have seen.
func (f *factory) audit() {
	numbers := map[string]uint64{} // by text
	for _, r := range f.list(f.office, "WO-") {
		a := f.attempts[r.Text]
		f.expect(a != nil && numbers[r.Text] == 0, "%+v was not sent, or is listed twice", r)
		received := r.State == "received" && strings.HasPrefix(r.Why, "by "+a.to.label())
		f.expect(received && r.Subject == f.subjectFor(a.to), "%+v was for %s", r, a.to.label())
		numbers[r.Text] = r.Order
	}
	var acknowledged, listed int
	for text, a := range f.attempts {
		f.expect(!a.acknowledged || numbers[text] != 0, "%s was acknowledged, and is not listed", text)
		listed += a.listed
		if a.acknowledged {
			acknowledged++
		}
	}
	f.Await(func() error { // mosquitto_sub may still be printing
		total := tally{taken: map[string]bool{}}
		for _, m := range f.machines {
			f.Must(total.add(m, f.attempts, numbers))
		}
		if len(total.taken) != len(numbers) {
			return fmt.Errorf("the machines have acknowledged %d of %d received orders", len(total.taken), len(numbers))
		}
		fmt.Printf("orders: %d acknowledged and %d more stored; each is listed once, and has reached its machine in order\n", acknowledged, len(numbers)-acknowledged)
		fmt.Printf("orders: %d repeats were in flight at a break, and %d are among the %d that `edges replace` listed\n", total.inFlight, total.swapped, listed)
		return nil
	})
	f.awaitOpen(f.plant, 0)
	for _, h := range []*hub{f.office, f.plant} {
		out, err := h.Command(f.Ctx, "status") // its check fails, because nobody has signed for the dead computers
		f.expect(!orderAlarm.MatchString(fmt.Sprint(out, err)), "%s has an alarm about orders: %s %v", h.Name, out, err)
	}
}

// tally has the orders that the machines have acknowledged, and counts the two kinds of repeats that are allowed.
type tally struct {
	taken             map[string]bool // by text
	inFlight, swapped int
}

// add counts a machine's deliveries. It returns an error for one that is neither new nor an allowed repeat.
func (t *tally) add(m *machine, attempts map[string]*attempt, numbers map[string]uint64) error {
	var previous delivery
	var newest uint64
	offers := map[string]int{} // by text, without the repeats in flight
	for _, d := range m.got() {
		if !d.dropped {
			t.taken[d.text] = true
		}
		a := attempts[d.text]
		switch {
		case numbers[d.text] == 0 || a.to != m:
			return fmt.Errorf("%s has got %s, which the hub does not list for it", m.label(), d.text)
		case d.text == previous.text && d.connection != previous.connection:
			t.inFlight++
			previous = d
			continue
		case numbers[d.text] > newest:
			newest = numbers[d.text]
		case d.text != previous.text && offers[d.text] > 0 && offers[d.text] <= a.listed:
			t.swapped++
		default:
			return fmt.Errorf("%s has got %+v after %+v, which is out of order or a needless repeat", m.label(), d, previous)
		}
		offers[d.text]++
		previous = d
	}
	return nil
}
