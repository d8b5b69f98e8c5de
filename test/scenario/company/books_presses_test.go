package company

import (
	"bufio"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

const (
	cycles    = "CYCLES" // at the hub
	line      = "LINE"   // at each shop, made by hand
	pressUser = "press"
)

// presses are the MQTT 3 devices of the activity books. They get a PUBACK whether or not a stream stores their
// message. The other activities have their own models of MQTT, so presses run only without them.
type presses struct {
	*books
	made     []*sale // for CYCLES; guarded by books.mu
	late     map[*message]bool
	exposed  map[*machine]bool // the shop's cycles may need a signature
	subjects int               // numbers the subjects that are used only once
}

func (p *presses) verbs() []verb {
	list := []verb{
		{"press", 4, "at=SHOP count=1|5", p.work},
		{"deny-press", 1, "at=SHOP count=1|5", p.deny},
		{"plan-late", 1, "at=SHOP count=3|0", p.planLate},
		{"lose-line", 1, "at=SHOP count=3|0 for=20s|3s|70s", p.loseLine},
		{"overflow-line", 1, "at=SHOP", p.overflow},
	}
	for i, v := range list {
		list[i].do = func(a args) {
			if p.run() {
				v.do(a)
			}
		}
	}
	return list
}

func (p *presses) run() bool { return p.options.yes("presses") && p.c.only("books") }

func (p *presses) open() {
	p.late, p.exposed = map[*message]bool{}, map[*machine]bool{}
	for _, shop := range p.c.shops {
		shop.set(topLevel, "mqtt", "mqtt { host: 0.0.0.0, port: 1883 }")
		shop.setUser(mainUsers, pressUser, `publish { deny: ["receipt.denied"] }`)
		p.c.writeConfig(shop)
		shop.Stop()
		shop.Start()
		p.c.insist("create "+line, func() error { return p.createLine(shop) })
		p.plan(shop, plan.Export{Stream: line, To: cycles})
	}
}

func (p *presses) plan(shop *machine, x plan.Export) {
	p.c.editPlan(shop, registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{x}}}})
}

// perSubject is the limit of the stream LINE.
const perSubject = 2

func (p *presses) createLine(shop *machine) error {
	return p.c.visit(shop, func(cl *client) error {
		_, err := cl.js.CreateStream(cl.ctx, jetstream.StreamConfig{Name: line, Subjects: []string{"line.>"}, MaxMsgsPerSubject: perSubject})
		return err
	})
}

// send publishes messages at QoS 1, and adds those with a PUBACK to a list. It returns them too.
func (p *presses) send(shop *machine, topic string, count int, list *[]*sale) (acked []*message) {
	if p.c.now(shop, diskFull) { // a crash would then take the evidence (docs/reference/periods.md, "Limits")
		return nil
	}
	conn, err := shop.Dial(1883)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer time.AfterFunc(5*time.Second, func() { conn.Close() }).Stop()
	from := bufio.NewReader(conn)
	answered := func(request []byte) bool {
		_, _ = conn.Write(request) // the read then fails too
		answer, err := mqtttest.Read(from, packet.V311)
		return err == nil && answer.Reason == packet.Success
	}
	if !answered(mqtttest.Connect{Username: pressUser, Password: pressUser}.Encode(packet.V311)) {
		return nil
	}
	for range count {
		m := p.c.message(shop, topic, 0)
		if !answered(mqtttest.Message{Topic: topic, Payload: string(m.payload), QoS: 1, ID: 1}.Encode(packet.V311)) {
			break
		}
		p.mu.Lock()
		*list, acked = append(*list, &sale{message: m, acked: time.Now()}), append(acked, m)
		p.mu.Unlock()
	}
	return acked
}

// work gives each message a subject of its own, so that the limit removes none.
func (p *presses) work(a args) {
	for range a.number("count") {
		p.subjects++
		p.send(p.c.machine(a["at"]), fmt.Sprint("line/", p.subjects), 1, &p.made)
	}
}

func (p *presses) deny(a args) {
	if shop := p.c.machine(a["at"]); !p.changed[shop] && p.c.current(shop) == nil {
		p.harmed[shop] = true
		p.send(shop, "receipt/denied", a.number("count"), &p.sold)
	}
}

// reachSpare lets a press publish at a new computer that has not joined yet.
func (p *presses) reachSpare(shop *machine) {
	if p.run() && !p.changed[shop] {
		p.harmed[shop] = true
		shop.Start()
		time.Sleep(time.Second)
		p.send(shop, "receipt/press", 3, &p.sold)
	}
}

// planLate exports further subjects of a shop that learns of it only after more than a minute.
func (p *presses) planLate(a args) {
	shop := p.c.machine(a["at"])
	if p.c.now(shop, revoked) {
		return
	}
	mend := p.c.isolate(shop, "both")
	p.subjects++
	p.plan(shop, plan.Export{Subjects: []string{fmt.Sprint("late", p.subjects)}, To: cycles})
	time.Sleep(scans)
	for _, m := range p.send(shop, fmt.Sprint("late", p.subjects), a.number("count"), &p.made) {
		p.mu.Lock()
		p.late[m], p.exposed[shop] = true, true
		p.mu.Unlock()
	}
	time.Sleep(time.Minute)
	mend()
}

func (p *presses) loseLine(a args) {
	shop := p.c.machine(a["at"])
	p.exposed[shop] = true
	_ = p.c.visit(shop, func(cl *client) error { return cl.js.DeleteStream(cl.ctx, line) })
	p.work(a)
	p.c.after(a.duration("for"), func() { _ = p.createLine(shop) })
}

func (p *presses) overflow(a args) {
	shop := p.c.machine(a["at"])
	defer p.c.isolate(shop, "both")()
	p.exposed[shop] = true
	p.c.reset(a)
	time.Sleep(time.Minute)
	p.send(shop, "line/full", 2*perSubject, &p.made)
}

// absent returns the cycles that a stream lacks. A restored hub has forgotten since when its later plans were due
// (docs/reference/periods.md, "Limits").
func (p *presses) absent(stored [][]byte) []absentee {
	forgetful := p.c.ever(p.c.hubs, restored)
	p.mu.Lock()
	defer p.mu.Unlock()
	var due []*sale
	for _, x := range p.made {
		if !forgetful || !p.late[x.message] {
			due = append(due, x)
		}
	}
	return p.c.absentSales(due, stored)
}

func (p *presses) finish() {
	for _, shop := range p.c.shops {
		p.c.insist("create "+line, func() error { return p.createLine(shop) })
	}
}
