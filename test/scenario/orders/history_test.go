package orders

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/hub/orders"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/simfs"
	"petiole/test/scenario"
)

var (
	firstSeed = flag.Uint64("first", 0, "the first seed of TestLaw")
	seeds     = flag.Int("seeds", 0, "how many seeds TestLaw runs, instead of its usual number")
)

// shortWithin lets some orders of a history become overdue.
const shortWithin = 3 * time.Minute

// layouts are the companies of TestLaw. The seeds take them in turn.
var layouts = []layout{
	{nodes: 1, within: shortWithin},
	{nodes: 3, within: shortWithin, linger: true},
	{nodes: 1, within: shortWithin, pair: true},
	{nodes: 1, within: 5 * time.Minute, plantNodes: 1, officeWithin: shortWithin, linger: true},
	{nodes: 5, within: shortWithin},
	{nodes: 1, within: time.Hour, gatewayStore: lazySync},
	{nodes: 3, within: time.Hour, pair: true},
	{nodes: 1, within: shortWithin, plantNodes: 1, officeWithin: time.Hour, pair: true},
}

func TestLaw(t *testing.T) {
	n := *seeds
	if n == 0 {
		n = effort.Pick(6, 6*len(layouts))
	}
	for i := range uint64(n) {
		seed := *firstSeed + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) { run(t, seed, layouts[seed%uint64(len(layouts))], playHistory) })
	}
}

// steps are what a history consists of. Some come several times, so that they are chosen more often.
var steps = []func(*world){
	(*world).plan, (*world).plan, (*world).plan, (*world).plan,
	(*world).changeMachine, (*world).changeMachine, (*world).changeMachine, (*world).changeLaptop,
	(*world).cancelOne, (*world).cancelOne, (*world).cancelAmidOffer,
	(*world).cutLine, (*world).cutLine,
	(*world).endProgram, (*world).endProgram,
	(*world).crashAmidOrders, (*world).crashAfterCancelling, (*world).returnAroundDeadline,
	(*world).changeLeader, (*world).startPrograms, (*world).mend, (*world).swapOne,
}

func playHistory(w *world) {
	if w.nodes == 5 {
		w.withoutReceipts()
	}
	for _, g := range w.gateways {
		w.addMachine("screen").connect(g.computer)
	}
	w.addMachine("press").connect(w.gateways[0].computer)
	w.addMachine("lathe").connect(w.gateways[1].computer)
	for range 3 {
		for range 14 {
			pick(w, steps...)(w)
			time.Sleep(w.upTo(pick(w, 20*time.Millisecond, 20*time.Millisecond, time.Second, 10*time.Second, 90*time.Second)))
		}
		w.mend()
		w.checkLaw()
	}
	w.finish()
}

// finish lets the operator cancel all open orders, which must end their alarm.
func (w *world) finish() {
	for _, row := range w.list(w.office[0], "") {
		_, _ = w.tryCancel(w.office[0], row) // a receipt may come first
	}
	w.checkLaw()
	if open := w.list(w.office[0], ""); len(open) > 0 {
		w.T.Fatalf("these orders cannot be cancelled: %+v", open)
	}
}

// withoutReceipts returns the two nodes of a cluster of five that have the orders, and lack their receipts.
func (w *world) withoutReceipts() []*scenario.Machine {
	w.T.Helper()
	nodes := slices.DeleteFunc(slices.Clone(w.office), func(m *scenario.Machine) bool {
		return streamAt(m, ordersStream) == nil || streamAt(m, receiptsStream) != nil
	})
	if len(nodes) != 2 {
		w.T.Fatalf("%d nodes have only the orders, want 2", len(nodes))
	}
	return nodes
}

func pick[T any](w *world, list ...T) T { return list[w.Rand.IntN(len(list))] }

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.Rand.Int64N(int64(d))) }

func (w *world) oneIn(n int) bool { return w.Rand.IntN(n) == 0 }

func (w *world) note(format string, args ...any) {
	fmt.Fprintf(w.T.Output(), "STEP %s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// programs returns the nodes and the gateways' present computers.
func (w *world) programs() []*scenario.Machine {
	return slices.Concat(w.office, w.plant, []*scenario.Machine{w.gateways[0].Machine, w.gateways[1].Machine})
}

// addressees returns the press and the lathe.
func (w *world) addressees() []*machine { return w.machines[len(w.gateways):] }

// gatewayOf returns a gateway at which a machine gets its orders.
func (w *world) gatewayOf(m *machine) *gateway {
	if w.pair {
		return pick(w, w.gateways...)
	}
	return w.gateways[slices.Index(w.addressees(), m)]
}

// plan sends a few orders, of which some cannot be delivered.
func (w *world) plan() {
	for range 1 + w.Rand.IntN(5) {
		m := pick(w, w.addressees()...)
		j := &job{gateway: w.gatewayOf(m).name, addressee: m.user}
		switch w.Rand.IntN(24) {
		case 0:
			j.gateway = mistyped
		case 1:
			j.addressee = "drill"
		case 2:
			j.faulty = true
		case 7:
			j.ignored = true
		case 3, 4, 5, 6:
			j.expiry = pick(w, 3*time.Second, 40*time.Second, 24*time.Hour)
		}
		w.try(j)
	}
}

func (w *world) try(j *job) {
	at := pick(w, w.office...)
	err := w.publish(at, j)
	w.note("%s for %s at %s, through %s: %v", j.text, j.addressee, j.gateway, at.Name, err)
}

// changeMachine ends a machine's connection, and perhaps its session.
func (w *world) changeMachine() {
	m := pick(w, w.addressees()...)
	switch {
	case w.oneIn(3):
		w.note("%s is switched off", m.user)
		m.switchOff()
	case m.at != nil && w.oneIn(4):
		w.note("%s leaves a dead connection", m.user)
		m.hang()
	default:
		m.controller = controller{
			serial:  m.serial + w.Rand.IntN(2),
			v311:    w.oneIn(3),
			resumes: w.oneIn(2),
			delay:   pick(w, 0, 0, 30*time.Millisecond, 2*time.Second),
		}
		m.connect(w.gatewayOf(m).computer)
		w.note("%s connects to %s with %+v", m.user, m.at.Name, m.controller)
	}
}

// changeLaptop lets a technician come or go.
func (w *world) changeLaptop() {
	if n := len(w.laptops); n > 0 && w.laptops[n-1].at != nil {
		w.note("the laptop leaves")
		w.laptops[n-1].switchOff()
		return
	}
	m := pick(w, w.addressees()...)
	g := w.gatewayOf(m)
	w.note("a laptop connects to %s as %s", g.Name, m.user)
	w.watch(m.user, g.computer)
}

// cancelAmidOffer cancels an order around the time of its offer, or of the answer.
func (w *world) cancelAmidOffer() {
	m := pick(w, w.addressees()...)
	w.try(&job{gateway: w.gatewayOf(m).name, addressee: m.user, ignored: w.oneIn(2)})
	time.Sleep(w.upTo(pick(w, 20*time.Millisecond, 3*time.Second)))
	w.cancelOne()
}

// cancelOne cancels an open order at head office or at the site, if that answers.
func (w *world) cancelOne() {
	at := pick(w, slices.Concat(w.office, w.plant)...)
	var open orders.Listing
	if at.Node() == nil || at.Do(orders.ListCommand, orders.ListRequest{}, &open) != nil || len(open.Orders) == 0 {
		return
	}
	row := open.Orders[max(w.Rand.IntN(len(open.Orders)), w.Rand.IntN(len(open.Orders)))]
	c, err := w.tryCancel(at, row)
	w.note("%s is cancelled at %s, but perhaps not at %v %v: %v", row.Text, at.Name, c.Unconfirmed, c.Sites, err)
}

// cutLine cuts off a gateway or the site, or one node from the others.
func (w *world) cutLine() {
	m := pick(w, w.programs()...)
	if w.oneIn(2) {
		m = pick(w, w.gateways...).Machine
	}
	others := slices.DeleteFunc(w.programs(), func(other *scenario.Machine) bool { return other == m })
	if slices.Contains(w.plant, m) {
		others = w.office
	}
	w.note("%s is cut off", m.Name)
	w.Cut(m, others...)
}

func (w *world) endProgram() {
	m := pick(w, w.programs()...)
	w.end(m)
	if !w.oneIn(3) {
		m.Start()
	}
}

func (w *world) end(m *scenario.Machine) {
	how := pick(w, "stop", "kill", "power cut", "power cut")
	w.note("%s of %s", how, m.Name)
	map[string]func(){"stop": m.Stop, "kill": m.Kill, "power cut": m.PowerCut}[how]()
}

// slowDisk makes each sync of a program's logs take a time, until the program ends.
func slowDisk(m *scenario.Machine, d time.Duration) {
	m.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
		if op == simfs.OpSync {
			time.Sleep(d)
		}
		return nil
	})
}

// crashAmidOrders ends a gateway or a hub while a machine works through a backlog.
func (w *world) crashAmidOrders() {
	m := pick(w, w.addressees()...)
	g := w.gatewayOf(m)
	m.switchOff()
	for range 5 {
		w.try(&job{gateway: g.name, addressee: m.user})
	}
	time.Sleep(time.Second)
	if w.gatewayStore != lazySync { // that syncs under a mutex, which would stop the simulated clock
		slowDisk(g.Machine, 40*time.Millisecond)
	}
	m.delay = 10 * time.Millisecond
	m.connect(g.computer)
	time.Sleep(w.upTo(250 * time.Millisecond))
	victim := pick(w, g.Machine, g.Machine, pick(w, w.programs()...))
	w.end(victim)
	victim.Start()
}

// crashAfterCancelling restarts a gateway without its link, just after a cancellation.
func (w *world) crashAfterCancelling() {
	m := pick(w, w.addressees()...)
	g := w.gatewayOf(m)
	m.switchOff()
	w.try(&job{gateway: g.name, addressee: m.user})
	time.Sleep(w.upTo(pick(w, 30*time.Millisecond, moment)))
	w.cancelOne()
	w.cutOff(g.computer)
	w.end(g.Machine)
	g.Start()
	m.connect(g.computer)
}

// returnAroundDeadline connects a machine shortly before or after the end of an order's time.
func (w *world) returnAroundDeadline() {
	m := pick(w, w.addressees()...)
	g := w.gatewayOf(m)
	m.switchOff()
	j := &job{gateway: g.name, addressee: m.user, expiry: pick(w, 0, 10*time.Second)}
	w.try(j)
	time.Sleep(cmp.Or(j.expiry, shortWithin) - time.Second + w.upTo(3*time.Second))
	m.connect(g.computer)
}

func (w *world) changeLeader() {
	if w.nodes == 1 {
		return
	}
	stream := pick(w, ordersStream, receiptsStream)
	_, err := w.request(pick(w, w.office...), "$JS.API.STREAM.LEADER.STEPDOWN."+stream, "")
	w.note("the leader of %s steps down: %v", stream, err)
}

func (w *world) startPrograms() {
	w.note("all programs start")
	for _, m := range w.programs() {
		m.Start()
	}
}

func (w *world) mend() {
	w.note("all lines work")
	w.Net.Heal()
	w.startPrograms()
}

// swapOne replaces a gateway's computer, which has died or is collected. Its machines move to the new one.
func (w *world) swapOne() {
	g := pick(w, w.gateways...)
	old := g.computer
	old.scrapped = len(g.former) > 0 || !w.oneIn(3) // the hub collects one computer at a time
	if old.scrapped {
		old.PowerCut()
	}
	w.note("%s is replaced; scrapped: %v", old.Name, old.scrapped)
	w.Net.Heal()
	for _, m := range w.programs() {
		if m != old.Machine || !old.scrapped {
			m.Start()
		}
	}
	time.Sleep(w.upTo(time.Minute))
	w.swap(g)
	for _, m := range slices.Concat(w.machines, w.laptops) {
		if m.at == old {
			m.connect(g.computer)
		}
	}
}
