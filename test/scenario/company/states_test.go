package company

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
)

var statesKind = kind{"states", "", func() activity { return &states{} }}

// states retains MQTT messages and wills on live entries: each shop below state/up/NAME, and the hub below
// state/down/hub. Phrases in quotes summarize docs/reference/mqtt.md
// and internal/mqtt/behaviour.md.
type states struct {
	c    *company
	pool *devicePool // its lock guards the following

	values   []*publication
	wills    []deviceWill
	mortals  []*device            // have wills
	watchers []*device            // subscribe to all states
	heirs    map[*machine]*device // subscribe to the wills of their place
	purges   []span
}

// deviceWill is the will of one connection.
type deviceWill struct {
	*message
	device *device
	conn   *mqttConn
}

func (s *states) verbs() []verb {
	return []verb{
		{"retain", 12, "at=SHOP|HUB key=0|1|2 qos=1|2|0 clear=no|no|no|yes count=1|1|4 size=0|0|0|20000 every=0s|5ms|700ms" + sessionParams, s.retain},
		{"watch-states", 2, "at=SHOP|HUB window=0|1 stall=0s|0s|5s" + sessionParams, s.watch},
		{"rest-watcher", 2, "device=0|1|2 for=15s|0s|1h", s.rest},
		{"leave-will", 3, "at=SHOP|HUB" + sessionParams, s.leaveWill},
		{"hang-up", 3, "device=0|1|2 goodbye=no|no|yes for=0s|15s|1h", s.hangUp},
		{"purge-states", 1, "at=SHOP|HUB really=yes|no|no", s.purge},
	}
}

func (s *states) configure(c *company, _ args) {
	s.c, s.pool, s.heirs = c, newDevicePool(c, "states", ""), map[*machine]*device{}
}

// statesOf returns the beginning of the subjects that are published at m.
func statesOf(m *machine) string {
	if m.isShop {
		return "state.up." + m.Name + "."
	}
	return "state.down.hub."
}

func (s *states) open() {
	for _, shop := range s.c.shops {
		e := registry.Edit{Prefix: new("")}
		e.Entries.Live = []plan.Live{{Up: statesOf(shop) + ">"}, {Down: "state.down.>"}}
		s.c.editPlan(shop, e)
	}
	for _, m := range s.c.places() {
		s.appointHeir(m)
	}
	s.c.insist("link the shops", func() error { return cmp.Or(s.c.linked(), s.pool.idle()) })
}

func (s *states) appointHeir(at *machine) {
	s.pool.Lock()
	defer s.pool.Unlock()
	s.heirs[at] = s.pool.add(at, args{"version": "5", "persistent": "yes"})
	s.heirs[at].subscribe(topicOf(statesOf(at))+"will/+", 2)
}

func (s *states) notice(e *event) {
	if s.pool.notice(e) {
		s.appointHeir(e.at)
	}
}

func (s *states) waiting() string { return s.pool.waiting() }
func (s *states) finish()         { s.pool.finish() }

func (s *states) retain(a args) {
	at := s.c.machine(a["at"])
	s.pool.send(at, a, func(int) *publication {
		m := s.c.message(at, statesOf(at)+a["key"], a.number("size"))
		pub := &publication{message: m, qos: uint8(a.number("qos")), retain: true, empty: a.yes("clear")}
		s.values = append(s.values, pub)
		return pub
	})
}

func (s *states) watch(a args) {
	s.pool.Lock()
	defer s.pool.Unlock()
	d := s.pool.add(s.c.machine(a["at"]), a)
	d.window, d.slowStart = uint32(a.number("window")), a.duration("stall")
	d.subscribe("state/#", 1)
	s.watchers = append(s.watchers, d)
}

func (s *states) rest(a args) {
	s.pool.with(s.watchers, a, func(d *device) { d.sleep(a.duration("for"), false) })
}

func (s *states) leaveWill(a args) {
	s.pool.Lock()
	defer s.pool.Unlock()
	d := s.pool.add(s.c.machine(a["at"]), a)
	d.will = func(conn *mqttConn) mqtttest.Message {
		m := s.c.message(conn.at, fmt.Sprint(statesOf(conn.at), "will.", len(s.wills)), 0)
		s.wills = append(s.wills, deviceWill{m, d, conn})
		return mqtttest.Message{Topic: topicOf(m.subject), Payload: string(m.payload), QoS: 1, Retain: true}
	}
	s.mortals = append(s.mortals, d)
}

func (s *states) hangUp(a args) {
	s.pool.with(s.mortals, a, func(d *device) { d.sleep(a.duration("for"), a.yes("goodbye")) })
}

// purge clears all retained messages of a place. It restarts the shops, because the ends compare their values
// at "the next connection".
func (s *states) purge(a args) {
	if !a.yes("really") {
		return
	}
	purge := s.c.purgeMQTT(s.c.machine(a["at"]), "$MQTT_rmsgs")
	s.pool.Lock()
	s.purges = append(s.purges, purge)
	s.pool.Unlock()
	for _, shop := range s.c.shops {
		if shop == purge.at || !purge.at.isShop {
			s.c.restart(args{"at": shop.Name, "for": "0s", "leap": "0s"})
		}
	}
}

// retained returns what a new subscriber gets at each place, by topic.
func (s *states) retained() (map[*machine]map[string]*message, error) {
	s.pool.Lock()
	defer s.pool.Unlock()
	readers := map[*machine]*device{}
	for _, m := range s.c.places() {
		readers[m] = s.pool.add(m, args{"version": "4"})
		readers[m].subscribe("state/#", 0)
	}
	s.pool.Unlock()
	time.Sleep(3 * spread)
	s.pool.Lock()
	var err error
	values := map[*machine]map[string]*message{}
	for m, d := range readers {
		if len(d.conns) != 1 || d.subs[0].granted.IsZero() {
			err = stuck("%v cannot subscribe", d)
		}
		values[m] = map[string]*message{}
		for _, got := range d.got {
			if values[m][got.Topic] = got.message; got.Payload == "" {
				delete(values[m], got.Topic)
			}
		}
		d.retire()
	}
	return values, err
}

func (s *states) check() error {
	if err := s.pool.idle(); err != nil {
		return err
	}
	values, err := s.retained()
	if err != nil {
		return err
	}
	held, err := s.findHeld()
	if err != nil {
		return err
	}
	s.pool.Lock()
	lost, err := s.checkWills()
	for _, m := range s.c.places() {
		unretained, wrong := s.checkCopies(m, values, held)
		lost, err = append(lost, unretained...), cmp.Or(err, s.checkOrigin(m, values[m]), wrong)
	}
	for _, d := range s.watchers {
		missed, wrong := s.checkWatcher(d, values[s.c.place(d.home)[0]])
		lost, err = append(lost, missed...), cmp.Or(err, wrong)
	}
	s.pool.Unlock()
	if err != nil {
		return err
	}
	return s.c.counted(lost)
}

// findHeld returns the topics that each shop's alarm names: "the edge keeps each retained message that has changed
// since the backup".
func (s *states) findHeld() (map[*machine][]string, error) {
	held := map[*machine][]string{}
	for _, m := range s.c.shops {
		st, err := m.Status()
		if err != nil {
			return nil, err
		}
		for _, c := range st.Conditions.Filter(func(c health.Condition) bool { return c.Code == health.RetainedHeld }) {
			if !s.c.ever(s.c.hubs, restored) {
				return nil, vanished("%s reports a restore that never was: %s", m.Name, c.Text)
			}
			held[m] = strings.Split(topicOf(c.Text), `"`)
		}
	}
	return held, nil
}

// checkOrigin checks that no acknowledged value has given way to an older one.
func (s *states) checkOrigin(at *machine, values map[string]*message) error {
	for _, pub := range s.values {
		if !s.c.samePlace(at, pub.from) || pub.qos == 0 || pub.acked.IsZero() || s.c.wentBack(pub.sent, pub.acked, at) {
			continue
		}
		value := values[topicOf(pub.subject)]
		if value == nil && purgedSince(s.c, s.purges, at, pub.sent) {
			continue
		}
		if !slices.ContainsFunc(s.values, func(other *publication) bool {
			earlier := other.qos > 0 && !other.acked.IsZero() && other.acked.Before(pub.sent)
			return other.subject == pub.subject && !earlier && (other.message == value && !other.empty || value == nil && other.empty)
		}) {
			return vanished("%v was retained, but the topic has %v", pub, value)
		}
	}
	return nil
}

// checkCopies checks that the other ends have the values of a place, and that no other shop has them. It returns
// the wills that only another end retains, because their loss must be counted.
func (s *states) checkCopies(origin *machine, values map[*machine]map[string]*message, held map[*machine][]string) (lost []loss, _ error) {
	for _, at := range s.c.places() {
		for _, topic := range slices.Concat(slices.Sorted(maps.Keys(values[origin])), slices.Sorted(maps.Keys(values[at]))) {
			switch want, got := values[origin][topic], values[at][topic]; {
			case at == origin || !strings.HasPrefix(topic, topicOf(statesOf(origin))):
			case at.isShop && origin.isShop:
				if got != nil {
					return nil, leaked("%s retains %v", at.Name, got)
				}
			case want == nil && s.mayBeUnstored(got):
			case want == nil && s.willMayBeUnstored(got):
				lost = append(lost, loss{got, s.c.place(origin)})
			case got == nil && s.forgotPurge(want), origin.isShop && s.metCrash(origin, topic):
			case got != want && !origin.isShop && slices.Contains(held[at], topic):
			case got != want && (!origin.isShop || !s.forgotten(topic)):
				return nil, doubled("%s retains %v on %s, but %s has %v", at.Name, got, topic, origin.Name, want)
			}
		}
	}
	return lost, nil
}

// mayBeUnstored reports whether m had QoS 0, and its origin may not have retained it: "the other end may still keep that message".
func (s *states) mayBeUnstored(m *message) bool {
	return slices.ContainsFunc(s.values, func(pub *publication) bool {
		return pub.message == m && pub.qos == 0 && s.mayRefuse(pub.from, pub.sent)
	})
}

// mayRefuse reports whether a place had "a full disk, or a cluster without a leader" at that time.
func (s *states) mayRefuse(place *machine, at time.Time) bool {
	nodes := s.c.place(place)
	return s.c.during(at, at.Add(spread), nodes, diskFull) || len(nodes) > 1 && s.c.troubled(at.Add(-recovery), at.Add(recovery), nodes...)
}

// metCrash reports whether a crash has taken a change of the topic from a shop whose disk had stalled: "the hub may keep
// a change that the edge had neither stored nor acknowledged".
func (s *states) metCrash(shop *machine, topic string) bool {
	return slices.ContainsFunc(s.values, func(pub *publication) bool {
		return topicOf(pub.subject) == topic && (pub.qos == 0 || pub.acked.IsZero()) && s.c.crashedInStall(shop, pub.sent)
	})
}

// crashedInStall reports whether m's disk has stalled from the time at until a crash.
func (c *company) crashedInStall(m *machine, at time.Time) bool {
	c.mu.Lock()
	i := slices.IndexFunc(c.events, func(e *event) bool {
		return e.cause == diskSlow && e.at == m && !e.from.After(at.Add(spread)) && e.until.After(at)
	})
	var until time.Time
	if i >= 0 {
		until = c.events[i].until
	}
	c.mu.Unlock()
	return i >= 0 && c.during(at, until, []*machine{m}, crashed)
}

// willMayBeUnstored is [states.mayBeUnstored] for a will, which gets one attempt at any QoS.
func (s *states) willMayBeUnstored(m *message) bool {
	return slices.ContainsFunc(s.wills, func(w deviceWill) bool {
		return w.message == m && s.mayRefuse(w.from, w.conn.ended)
	})
}

// forgotPurge reports whether a restore has brought m back to a shop that had purged it. The hub "keeps the values and
// clearings that the edge has lost".
func (s *states) forgotPurge(m *message) bool {
	return m != nil && m.from.isShop && slices.ContainsFunc(s.purges, func(x span) bool {
		return x.at == m.from && !x.until.Before(m.made) && s.c.wentBack(x.from, x.until, x.at)
	})
}

// forgotten reports whether a restore or new hardware has taken a change of the topic from its shop. The hub "keeps
// the values and clearings that the edge has lost".
func (s *states) forgotten(topic string) bool {
	return slices.ContainsFunc(s.values, func(pub *publication) bool {
		return topicOf(pub.subject) == topic && s.c.wentBack(pub.made, cmp.Or(pub.acked, time.Now()), pub.from)
	}) || slices.ContainsFunc(s.wills, func(w deviceWill) bool {
		return topicOf(w.subject) == topic && s.c.wentBack(w.conn.ended, w.conn.ended.Add(recovery), w.from)
	})
}

// checkWatcher checks that a subscriber has got each current value. It returns those that the queue may have dropped.
func (s *states) checkWatcher(d *device, values map[string]*message) (lost []loss, _ error) {
	nodes := s.c.place(d.home)
	if !d.retired.IsZero() || len(nodes) > 1 { // in a cluster a retained message may miss a client that subscribes
		return nil, nil
	}
	for _, pub := range s.values {
		switch {
		case values[topicOf(pub.subject)] != pub.message || d.has(pub.message):
		case d.persistent && pub.qos == 0, !d.persistent && pub.sends > 1: // see [plant.promised]
		case d.persistent && s.c.queueMayDrop(d.home, pub.sent):
			lost = append(lost, loss{pub.message, nodes})
		default:
			return nil, vanished("%v has not got the current value %v", d, pub)
		}
	}
	return lost, nil
}

// checkWills checks that exactly the lost connections' wills are published. It returns those whose loss must be counted.
func (s *states) checkWills() (lost []loss, _ error) {
	c := s.c
	for _, w := range s.wills {
		nodes, conn := c.place(w.from), w.conn
		heir, copies := s.heirs[nodes[0]], 0
		if conn.accepted.IsZero() || heir.subs[0].granted.IsZero() || !heir.subs[0].granted.Before(conn.dialed) {
			continue
		}
		for _, got := range heir.got {
			if got.message == w.message && !got.Dup {
				copies++
			}
		}
		// A cluster decides by its queue's leader, and drops a will that has waited "if the client has a new connection by then".
		unsure := len(nodes) > 1 && c.troubled(conn.ended.Add(-recovery), conn.ended.Add(spread), nodes...)
		crash := c.during(conn.ended, conn.ended.Add(recovery), nodes, crashed)
		switch has := heir.has(w.message); {
		case conn.ended.IsZero():
			if has {
				return nil, leaked("the will %v is published, but %v is still connected", w.message, w.device)
			}
		case conn.saidGoodbye:
			if has && !crash && !unsure && !c.during(conn.ended, conn.ended, nodes, stopped) {
				return nil, leaked("the will %v is published, but %v has sent DISCONNECT", w.message, w.device)
			}
		case copies > 1 && !crash && !unsure && !c.during(conn.ended, conn.ended.Add(recovery), nodes, stopped): // "A crash may repeat a will."
			return nil, doubled("the will %v is published %d times", w.message, copies)
		case has, unsure && len(w.device.conns) > slices.Index(w.device.conns, conn)+1:
		case crash && !w.device.persistent && conn.ended.Sub(conn.accepted) < 5*time.Minute+spread: // "a crash before that loses it"
		case c.queueMayDrop(w.from, conn.ended) || c.troubled(conn.ended.Add(-recovery), conn.ended.Add(recovery), nodes...):
			lost = append(lost, loss{w.message, nodes})
		default:
			return nil, vanished("the will %v of %v is not published", w.message, w.device)
		}
	}
	return lost, nil
}
