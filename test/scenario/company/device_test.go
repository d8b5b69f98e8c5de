package company

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// This file has the MQTT clients that several activities use.

const mqttPort = 1883

// sessionParams choose the kind of a device.
const sessionParams params = " version=4|5 persistent=yes|yes|no"

// devicePool holds the devices of one activity. Its lock guards them, and all that they refer to.
type devicePool struct {
	sync.Mutex
	c    *company
	name string
	all  []*device
}

// device is an MQTT client that obeys the standard, and reconnects until it is retired.
type device struct {
	pool       *devicePool
	id, user   string
	home       *machine // where it connects first; it then tries the other nodes of that cluster
	version    packet.Version
	persistent bool
	window     uint32                           // Receive Maximum, or 0
	slowStart  time.Duration                    // it stalls that long after its first CONNACK
	will       func(*mqttConn) mqtttest.Message // may be nil

	conns      []*mqttConn
	subs       []*deviceSub
	got        []arrival
	unfinished []*publication
	open       map[uint16]bool // QoS 2 from the server, until PUBREL
	lastID     uint16
	hasSession bool
	done       bool // it retires when nothing is unfinished
	asleep     time.Time
	retired    time.Time
}

// mqttConn is one connection of a device.
type mqttConn struct {
	at                      *machine
	socket                  *scenario.Socket
	dialed, accepted, ended time.Time
	stalled, unstalled      time.Time // the first stall's beginning, and the last one's end
	saidGoodbye             bool
}

// deviceSub is one filter, from SUBSCRIBE until UNSUBSCRIBE or the end of the session.
type deviceSub struct {
	device                *device
	filter                string
	qos                   uint8
	id                    uint16 // of the packet that awaits its answer
	asked, granted, ended time.Time
	left                  time.Time // when the server had certainly removed it
}

// arrival is a PUBLISH from the server.
type arrival struct {
	mqtttest.Message
	message *message // nil if the payload is not that of a message
	conn    *mqttConn
	at      time.Time
	repeat  bool // of a QoS 2 message that the device has
}

// publication is a message that a device publishes.
type publication struct {
	*message
	qos           uint8
	retain, empty bool
	finished      func() // may be nil

	version     packet.Version
	id          uint16
	sends       int
	via         *machine  // got the last send
	sent, acked time.Time // the first send; a positive acknowledgement, or at QoS 0 the answer to a later ping
}

func topicOf(subject string) string { return strings.ReplaceAll(subject, ".", "/") }

// place lists the machines that share their sessions and retained messages with m.
func (c *company) place(m *machine) []*machine {
	for _, nodes := range [][]*machine{c.hubs, c.far} {
		if slices.Contains(nodes, m) {
			return nodes
		}
	}
	return []*machine{m}
}

// places lists a node of the hub, and the shops.
func (c *company) places() []*machine { return append([]*machine{c.hubs[0]}, c.shops...) }

func (c *company) samePlace(a, b *machine) bool { return slices.Contains(c.place(a), b) }

// wentBack reports whether the place of m has lost its store's changes between from and until.
func (c *company) wentBack(from, until time.Time, m *machine) bool {
	return len(c.place(m)) == 1 && c.during(from, until, []*machine{m}, restored, replaced)
}

// troubled reports whether anything has hindered the machines or their lines between from and until.
func (c *company) troubled(from, until time.Time, at ...*machine) bool {
	return c.during(from, until, at, lineCut, lineSlow, diskSlow, diskFull, stopped, crashed, revoked, drained, limited)
}

// newDevicePool turns MQTT on. settings go to the block mqtt.
func newDevicePool(c *company, name, settings string) *devicePool {
	for _, m := range c.machines() {
		if settings != "" || m.settings[topLevel]["mqtt"] == "" {
			m.set(topLevel, "mqtt", fmt.Sprintf("mqtt {\nport: %d\n%s\n}", mqttPort, settings))
		}
	}
	p := &devicePool{c: c, name: name}
	c.pools = append(c.pools, p)
	return p
}

// add starts a device with the [sessionParams] of a. It connects when the caller releases the lock.
func (p *devicePool) add(at *machine, a args) *device {
	d := &device{
		pool: p, id: fmt.Sprint(p.name, len(p.all)), user: appUser, home: at,
		version: packet.Version(a.number("version")), persistent: a.yes("persistent"), open: map[uint16]bool{},
	}
	p.all = append(p.all, d)
	p.c.loops.Go(d.run)
	return d
}

// send lets a new device publish "count" messages, one in each period "every". next runs under the lock.
func (p *devicePool) send(at *machine, a args, next func(i int) *publication) {
	p.Lock()
	defer p.Unlock()
	d := p.add(at, a)
	p.c.spawn(func() {
		for i, n := 0, a.number("count"); i < n; i++ {
			p.Lock()
			if d.retired.IsZero() {
				d.done = i == n-1
				d.publish(next(i))
			}
			p.Unlock()
			time.Sleep(a.duration("every"))
		}
	})
}

// with calls do under the lock for the step's "device" among those of the list that are not retired, if there is any.
func (p *devicePool) with(list []*device, a args, do func(*device)) {
	p.Lock()
	defer p.Unlock()
	active := slices.DeleteFunc(slices.Clone(list), func(d *device) bool { return !d.retired.IsZero() })
	if len(active) > 0 {
		do(active[a.number("device")%len(active)])
	}
}

// notice retires the devices whose sessions a restore or a replacement has taken back, and reports
// whether e is such an event.
func (p *devicePool) notice(e *event) bool {
	if e.cause != restored && e.cause != replaced || len(p.c.place(e.at)) > 1 {
		return false
	}
	p.Lock()
	defer p.Unlock()
	for _, d := range p.all {
		if d.home == e.at {
			d.retire()
		}
	}
	return true
}

// waiting describes the devices that wait for a running server.
func (p *devicePool) waiting() (work string) {
	p.Lock()
	defer p.Unlock()
	for _, d := range p.all {
		switch conn := d.conn(); {
		case !d.retired.IsZero() || time.Now().Before(d.asleep) || conn != nil && time.Now().Before(conn.unstalled):
		case conn == nil:
			work += fmt.Sprintf("%v has no connection; ", d)
		case len(d.unfinished) > 0:
			work += fmt.Sprintf("%v waits with %v; ", d, d.unfinished[0])
		case slices.ContainsFunc(d.subs, func(s *deviceSub) bool { return s.id != 0 }):
			work += fmt.Sprintf("%v waits for SUBACK or UNSUBACK; ", d)
		}
	}
	return work
}

// finish wakes all devices.
func (p *devicePool) finish() {
	p.Lock()
	defer p.Unlock()
	for _, d := range p.all {
		d.asleep = time.Time{}
	}
}

// idle returns an error while a device waits.
func (p *devicePool) idle() error {
	if work := p.waiting(); work != "" {
		return stuck("%s", work)
	}
	return nil
}

func (d *device) String() string { return d.id + " at " + d.home.Name }

// conn returns the accepted connection, or nil.
func (d *device) conn() *mqttConn {
	if n := len(d.conns); n > 0 && !d.conns[n-1].accepted.IsZero() && d.conns[n-1].ended.IsZero() {
		return d.conns[n-1]
	}
	return nil
}

func (d *device) write(b []byte) {
	if conn := d.conn(); conn != nil {
		conn.socket.Write(b)
	}
}

func (d *device) newID() uint16 {
	d.lastID++
	return d.lastID
}

func (d *device) run() {
	c := d.pool.c
	nodes := c.place(d.home)
	for i := slices.Index(nodes, d.home); c.ctx.Err() == nil; time.Sleep(time.Second) {
		d.pool.Lock()
		retired, asleep := !d.retired.IsZero(), time.Now().Before(d.asleep)
		d.pool.Unlock()
		if retired {
			return
		}
		if !asleep {
			d.serve(nodes[i%len(nodes)])
			i++
		}
	}
}

// serve runs one connection.
func (d *device) serve(at *machine) {
	socket, err := at.Dial(mqttPort)
	if err != nil {
		return
	}
	defer context.AfterFunc(d.pool.c.ctx, func() { socket.Close() })()
	conn := &mqttConn{at: at, socket: socket, dialed: time.Now()}
	d.pool.Lock()
	defer d.pool.Unlock()
	d.conns = append(d.conns, conn)
	socket.Write(d.connectPacket(conn))
	for r := bufio.NewReader(socket); conn.ended.IsZero() && d.retired.IsZero(); {
		d.pool.Unlock()
		p, err := mqtttest.Read(r, d.version)
		d.pool.Lock()
		if breach, ok := errors.AsType[mqtttest.BreachError](err); ok {
			d.pool.c.report(d.pool.name, breach)
		}
		if err != nil {
			break
		}
		if conn.ended.IsZero() {
			d.handle(conn, &p)
		}
	}
	d.hangUp(false)
}

func (d *device) connectPacket(conn *mqttConn) []byte {
	connect := mqtttest.Connect{ClientID: d.id, Resume: d.persistent, Username: d.user, Password: d.user}
	if d.persistent {
		connect.Properties = mqtttest.Int(packet.SessionExpiry, math.MaxUint32)
	}
	if d.window > 0 {
		connect.Properties = connect.Properties.AppendInt(packet.ReceiveMaximum, d.window)
	}
	if d.will != nil {
		connect.Will = new(d.will(conn))
	}
	return connect.Encode(d.version)
}

// hangUp ends the connection, if there is one.
func (d *device) hangUp(sayGoodbye bool) {
	if len(d.conns) == 0 || !d.conns[len(d.conns)-1].ended.IsZero() {
		return
	}
	conn, now := d.conns[len(d.conns)-1], time.Now()
	if conn.saidGoodbye = sayGoodbye && d.conn() != nil; conn.saidGoodbye {
		d.write(mqtttest.Disconnect(packet.Success, nil))
	}
	conn.ended = now
	conn.socket.Close()
	if conn.accepted.IsZero() {
		return
	}
	d.pool.c.logf("%v has left %s", d, conn.at.Name)
	if !d.persistent {
		clear(d.open)
		for _, s := range d.subs {
			if s.ended.IsZero() {
				d.subs = append(d.subs, &deviceSub{device: d, filter: s.filter, qos: s.qos})
				s.ended = now
			}
			if s.id = 0; s.left.IsZero() {
				s.left = now
			}
		}
	}
	for _, p := range slices.Clone(d.unfinished) {
		if !d.persistent || p.qos == 0 {
			d.complete(p)
		}
	}
}

func (d *device) sleep(period time.Duration, sayGoodbye bool) {
	d.asleep = time.Now().Add(period)
	d.hangUp(sayGoodbye)
}

// retire ends the device for good. A persistent session stays at the server.
func (d *device) retire() {
	if !d.retired.IsZero() {
		return
	}
	d.retired = time.Now()
	for _, s := range d.subs {
		if s.ended.IsZero() {
			s.ended = d.retired
		}
	}
	d.hangUp(true)
	for len(d.unfinished) > 0 {
		d.complete(d.unfinished[0])
	}
}

func (d *device) stall(period time.Duration) {
	if conn := d.conn(); conn != nil && period > 0 && !time.Now().Before(conn.unstalled) {
		if conn.stalled.IsZero() {
			conn.stalled = time.Now()
		}
		conn.unstalled = time.Now().Add(period)
		conn.socket.Stall(period)
	}
}

func (d *device) subscribe(filter string, qos uint8) {
	s := &deviceSub{device: d, filter: filter, qos: qos}
	d.subs = append(d.subs, s)
	d.sendSub(s)
}

// sendSub brings the server's subscription up to date.
func (d *device) sendSub(s *deviceSub) {
	switch {
	case d.conn() == nil:
	case s.ended.IsZero() && s.granted.IsZero():
		if s.id = d.newID(); s.asked.IsZero() {
			s.asked = time.Now()
		}
		d.write(mqtttest.Subscribe(d.version, s.id, nil, mqtttest.Filter{Filter: s.filter, Options: packet.Options(s.qos)}))
	case !s.ended.IsZero() && s.left.IsZero():
		s.id = d.newID()
		d.write(mqtttest.Unsubscribe(d.version, s.id, s.filter))
	}
}

func (d *device) publish(p *publication) {
	p.id, p.version = d.newID(), d.version
	d.unfinished = append(d.unfinished, p)
	d.sendPublication(p)
}

func (d *device) sendPublication(p *publication) {
	switch conn := d.conn(); {
	case conn == nil:
	case !p.acked.IsZero():
		d.write(mqtttest.Ack(packet.Pubrel, p.id, packet.Success))
	default:
		m := mqtttest.Message{Topic: topicOf(p.subject), QoS: p.qos, Retain: p.retain, Dup: p.sends > 0, ID: p.id}
		if !p.empty {
			m.Payload = string(p.payload)
		}
		if p.sends++; p.sends == 1 {
			p.sent = time.Now()
		}
		p.via = conn.at
		if d.write(m.Encode(d.version)); p.qos == 0 {
			d.write(mqtttest.Raw(byte(packet.Pingreq) << 4))
		}
	}
}

func (d *device) complete(p *publication) {
	i := slices.Index(d.unfinished, p)
	if i < 0 {
		return
	}
	if d.unfinished = slices.Delete(d.unfinished, i, i+1); p.finished != nil {
		p.finished()
	}
	if d.done && len(d.unfinished) == 0 {
		d.retire()
	}
}

func (d *device) handle(conn *mqttConn, p *mqtttest.Packet) {
	switch p.Type {
	case packet.Connack:
		d.onConnack(conn, p)
	case packet.Publish:
		d.got = append(d.got, arrival{p.Message, d.pool.c.identify([]byte(p.Payload)), conn, time.Now(), p.QoS == 2 && d.open[p.ID]})
		if p.QoS == 1 {
			d.write(mqtttest.Ack(packet.Puback, p.ID, packet.Success))
		} else if p.QoS == 2 {
			d.open[p.ID] = true
			d.write(mqtttest.Ack(packet.Pubrec, p.ID, packet.Success))
		}
	case packet.Pubrel:
		delete(d.open, p.ID)
		d.write(mqtttest.Ack(packet.Pubcomp, p.ID, packet.Success))
	case packet.Suback, packet.Unsuback:
		for _, s := range d.subs {
			if s.id != p.ID {
				continue
			}
			if s.id = 0; p.Type == packet.Unsuback {
				s.left = time.Now()
			} else if !p.Results[0].Failed() {
				s.granted = time.Now()
			}
		}
	case packet.Puback, packet.Pubrec, packet.Pubcomp, packet.Pingresp:
		d.onAnswer(p)
	}
}

func (d *device) onConnack(conn *mqttConn, p *mqtttest.Packet) {
	if p.Reason != packet.Success {
		return
	}
	d.pool.c.logf("%v is connected to %s", d, conn.at.Name)
	if d.hasSession && !p.SessionPresent {
		d.pool.c.report(d.pool.name, vanished("the session of %v is gone", d))
	}
	conn.accepted, d.hasSession = time.Now(), d.persistent
	d.stall(d.slowStart)
	d.slowStart = 0
	for _, s := range d.subs {
		d.sendSub(s)
	}
	for _, pub := range d.unfinished {
		d.sendPublication(pub)
	}
}

// onAnswer continues the publication that p belongs to.
func (d *device) onAnswer(p *mqtttest.Packet) {
	i := slices.IndexFunc(d.unfinished, func(pub *publication) bool { return pub.id == p.ID || p.Type == packet.Pingresp && pub.qos == 0 })
	if i < 0 {
		d.pool.c.report(d.pool.name, doubled("%v has got a %v that it does not await", d, p.Type))
		return
	}
	pub := d.unfinished[i]
	if !p.Reason.Failed() && pub.acked.IsZero() {
		pub.acked = time.Now()
	}
	if p.Type == packet.Pubrec && !p.Reason.Failed() {
		d.sendPublication(pub)
	} else {
		d.complete(pub)
	}
}

// copies returns how often the message may be published. Only QoS 2 recognizes a repeat.
func (p *publication) copies() int {
	if p.qos == 2 {
		return 1
	}
	return p.sends
}

// purgeMQTT purges one of the streams of MQTT, if it exists.
func (c *company) purgeMQTT(at *machine, stream string) span {
	purge := span{at: at, from: time.Now()}
	c.insist("purge "+stream, func() error {
		return c.visit(at, func(cl *client) error {
			s, err := cl.js.Stream(cl.ctx, stream)
			if errors.Is(err, jetstream.ErrStreamNotFound) {
				return nil
			} else if err != nil {
				return err
			}
			return s.Purge(cl.ctx)
		})
	})
	purge.until = time.Now()
	return purge
}

func purgedSince(c *company, purges []span, at *machine, since time.Time) bool {
	return slices.ContainsFunc(purges, func(x span) bool { return c.samePlace(x.at, at) && !x.until.Before(since) })
}

// queueMayDrop reports whether a limit or a purge may have dropped a message that was queued at a place since then.
// "On a nearly full disk, the largest backlog" drops its oldest (docs/reference/mqtt.md).
func (c *company) queueMayDrop(at *machine, since time.Time) bool {
	p, ok := c.activities["plant"].(*plant)
	return ok && (p.options.yes("short-queues") || purgedSince(c, p.purges, at, since)) ||
		c.during(since, time.Now(), c.place(at), diskFull)
}

// loss is an acknowledged MQTT message that is missing.
type loss struct {
	*message
	at []*machine // one of these has dropped it
}

// counted returns an error unless the machines that have dropped these messages report that
// (docs/reference/mqtt.md, "Losses").
func (c *company) counted(losses []loss) error {
	var lost []*message
	var machines []*machine
	for _, l := range losses {
		if !c.during(l.made, time.Now(), l.at, restored, replaced) { // the count is in the store
			lost, machines = append(lost, l.message), append(machines, l.at...)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	slices.SortFunc(lost, func(a, b *message) int { return a.id - b.id })
	lost = slices.Compact(lost)
	machines = slices.DeleteFunc(c.machines(), func(m *machine) bool { return !slices.Contains(machines, m) })
	var sum fleet.MQTTLoss
	for _, m := range machines {
		st, err := m.Status()
		if err != nil {
			return err
		}
		if l := st.MQTT.Loss; l != nil {
			sum.Msgs, sum.AtLeast = sum.Msgs+l.Msgs, sum.AtLeast || l.AtLeast
		}
	}
	// "After a crash the count may lack the losses of the last minute. The first loss is written at once."
	inexact := sum.AtLeast || sum.Msgs > 0 && c.during(lost[0].made, time.Now(), machines, crashed)
	switch {
	case sum.Msgs < uint64(len(lost)) && !inexact:
		return vanished("%d messages are missing, from %v to %v, but %d are counted", len(lost), lost[0], lost[len(lost)-1], sum.Msgs)
	case well(machines...):
		return hidden("each status is well, but %v is lost", lost[0])
	}
	return nil
}
