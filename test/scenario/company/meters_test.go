package company

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/sync/imports"
)

var metersKind = kind{"meters", "filter=yes|yes|no", func() activity { return &meters{} }}

// meters lets MQTT devices in the shops write to an import of the hub's stream METERS, and to the export of the
// activity sales. Phrases in quotes summarize docs/reference/mqtt.md
// and internal/mqtt/behaviour.md.
type meters struct {
	c       *company
	options args
	pool    *devicePool // its lock guards the following

	office   *device // a persistent session at the hub
	readings []*publication
	denials  []*span // a shop may lack the right to write; until is zero while it does
}

func (m *meters) verbs() []verb {
	const burst = "at=SHOP count=1|5|20 size=0|0|0|20000 every=0s|5ms|700ms" + sessionParams
	return []verb{
		{"read-meter", 12, burst + " qos=1|2|2", m.read},
		{"sell-by-mqtt", 6, burst + " qos=1|2", m.sell},
		{"permit-meters", 2, "at=SHOP right=yes|yes|no", m.permit},
		{"rest-office", 1, "for=15s|0s|1h", m.rest},
	}
}

func (m *meters) configure(c *company, options args) {
	m.c, m.options, m.pool = c, options, newDevicePool(c, "meters", "")
}

func metersOf(shop *machine) string { return "meter." + shop.Name + "." }

func (m *meters) open() {
	m.c.insist("create METERS", func() error {
		return m.c.visit(m.c.hub(), func(cl *client) error {
			_, err := cl.js.CreateStream(cl.ctx, jetstream.StreamConfig{Name: "METERS", Subjects: []string{"meter.>"}, Replicas: len(m.c.hubs)})
			return err
		})
	})
	for _, shop := range m.c.shops {
		e := registry.Edit{}
		e.Entries.Imports = []plan.Import{{Stream: "METERS"}}
		if m.options.yes("filter") {
			e.Entries.Imports[0].Filter = metersOf(shop) + ">"
		}
		e.Entries.Extra.Publish.Allow = []string{metersOf(shop) + ">"}
		m.c.editPlan(shop, e)
	}
	m.openOffice()
	m.c.insist("link the shops", func() error { return cmp.Or(m.c.linked(), m.pool.idle()) })
}

func (m *meters) openOffice() {
	m.pool.Lock()
	defer m.pool.Unlock()
	m.office = m.pool.add(m.c.hubs[0], args{"version": "5", "persistent": "yes"})
	m.office.subscribe("meter/#", 2)
}

func (m *meters) notice(e *event) {
	if m.pool.notice(e) && !e.at.isShop {
		m.openOffice()
	}
}

func (m *meters) waiting() string { return m.pool.waiting() }
func (m *meters) finish()         { m.pool.finish() }

func (m *meters) rest(a args) {
	m.pool.Lock()
	defer m.pool.Unlock()
	m.office.sleep(a.duration("for"), false)
}

// read writes to the import, once the shop knows its subjects. Until then it "acknowledges their messages as if no
// stream captured them".
func (m *meters) read(a args) {
	shop := m.c.machine(a["at"])
	if !shop.running() {
		return
	}
	st, err := shop.Status()
	if err != nil || !slices.ContainsFunc(st.Imports, func(i imports.Status) bool { return i.Stream == "METERS" && !i.SubjectsUnknown }) {
		return
	}
	m.pool.send(shop, a, func(i int) *publication {
		pub := &publication{message: m.c.message(shop, fmt.Sprint(metersOf(shop), i%2), a.number("size")), qos: uint8(a.number("qos"))}
		m.readings = append(m.readings, pub)
		return pub
	})
}

// sell publishes sales that are not repeated, or only at QoS 2.
func (m *meters) sell(a args) {
	shop := m.c.machine(a["at"])
	s, ok := m.c.activities["sales"].(*sales)
	if !ok {
		m.read(a)
		return
	}
	if m.c.visit(shop, func(cl *client) error { // new hardware has no export yet
		_, err := cl.js.StreamNameBySubject(cl.ctx, "pos.till0")
		return err
	}) != nil {
		return
	}
	if a["qos"] == "1" {
		a["persistent"] = "no"
	}
	m.pool.send(shop, a, func(i int) *publication {
		pub := &publication{message: m.c.message(shop, fmt.Sprint("pos.till", i%2), a.number("size")), qos: uint8(a.number("qos"))}
		pub.finished = func() { s.record(&sale{message: pub.message, acked: pub.acked}) }
		return pub
	})
}

// permit grants or withdraws a shop's right to write.
func (m *meters) permit(a args) {
	shop, began := m.c.machine(a["at"]), time.Now()
	e := registry.Edit{Remove: !a.yes("right")}
	e.Entries.Extra.Publish.Allow = []string{metersOf(shop) + ">"}
	m.c.editPlan(shop, e)
	for _, d := range m.denials {
		if d.at == shop && d.until.IsZero() {
			d.until = time.Now()
		}
	}
	if e.Remove {
		m.denials = append(m.denials, &span{at: shop, from: began})
	}
}

// denied reports whether the shop may have lacked the right while the message was under way, and whether it
// certainly has.
func (m *meters) denied(pub *publication) (maybe, certainly bool) {
	for _, d := range m.denials {
		delay, ends := spread, m.c.ends(d.at)
		if m.c.troubled(d.from.Add(-recovery), cmp.Or(d.until, time.Now()).Add(spread), ends...) {
			delay = recovery
		}
		stale := delay == recovery && m.c.troubled(pub.sent.Add(-recovery), pub.sent, ends...) // the new plan may not have arrived
		if done := cmp.Or(pub.acked, time.Now()); d.at == pub.from {
			maybe = maybe || !d.from.After(done) && (d.until.IsZero() || d.until.Add(delay).After(pub.sent) || stale)
			certainly = certainly || d.from.Add(delay).Before(pub.sent) && (d.until.IsZero() || d.until.Add(-delay).After(done))
		}
	}
	return maybe, certainly
}

// copies returns how often the hub may have a message at QoS 2. "If the connection ends before the refusal arrives,
// the resend counts as a new message". Only the hub's or the line's trouble makes an edge refuse what the hub has.
func (m *meters) copies(pub *publication) int {
	from, until := pub.sent.Add(-recovery), cmp.Or(pub.acked, time.Now())
	if pub.version == packet.V5 && (m.c.troubled(from, until, m.c.hubs...) ||
		m.c.during(from, until, []*machine{pub.from}, lineCut, lineSlow, revoked, limited)) {
		return max(pub.sends, 1)
	}
	return 1
}

func (m *meters) check() error {
	if err := m.pool.idle(); err != nil {
		return err
	}
	stored, err := m.c.copiesIn(m.c.hub(), "METERS")
	if err != nil {
		return err
	}
	lost, err := m.checkReadings(stored)
	if err != nil {
		return err
	}
	return m.c.counted(lost)
}

// checkReadings checks that a message "is acknowledged when the hub's stream has stored it, and the hub's sessions too".
// It returns the messages whose loss must be counted.
func (m *meters) checkReadings(stored map[*message]int) (lost []loss, _ error) {
	m.pool.Lock()
	defer m.pool.Unlock()
	hub, sub := m.c.hubs[0], m.office.subs[0]
	for _, pub := range m.readings {
		maybeDenied, denied := m.denied(pub)
		heard := 0
		for _, got := range m.office.got {
			if got.message == pub.message && !got.repeat {
				heard++
			}
		}
		switch n := stored[pub.message]; {
		case pub.qos == 2 && max(n, heard) > m.copies(pub), n > 2*pub.sends: // the edge's retries store "at most one" further copy at QoS 1
			return nil, doubled("%v is %d times in METERS, and has reached %v %d times", pub, n, m.office, heard)
		case denied && n+heard > 0:
			return nil, leaked("%v has reached the hub without the right", pub)
		case pub.acked.IsZero() || m.c.wentBack(pub.sent, pub.acked, hub):
		case n == 0 && maybeDenied && pub.version == packet.V311: // "acknowledged and dropped"
			lost = append(lost, loss{pub.message, m.c.ends(pub.from)})
		case n == 0:
			return nil, vanished("%v is not in METERS", pub)
		case heard > 0 || sub.granted.IsZero() || !sub.granted.Before(pub.sent):
		case maybeDenied && pub.version == packet.V311: // the right may end between two attempts
			lost = append(lost, loss{pub.message, m.c.ends(pub.from)})
		case m.c.queueMayDrop(hub, pub.sent):
			lost = append(lost, loss{pub.message, m.c.hubs})
		default:
			return nil, vanished("%v has not reached %v", pub, m.office)
		}
	}
	return lost, nil
}
