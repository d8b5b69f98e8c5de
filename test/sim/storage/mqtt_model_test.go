package storage

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

// device is an MQTT client with a persistent session that obeys the standard and never loses its own
// state. It uses only two packet identifiers. In MQTT 5 all its messages have the same payload, and a
// property tells them apart.
type device struct {
	id      string
	version packet.Version
	filter  string // empty: it only publishes

	conn      net.Conn
	in        chan mqtttest.Packet
	out       chan []byte
	connected bool // it has a CONNACK
	clean     bool // it has asked for a clean start, and has had no CONNACK since

	sending []*sending
	holds   map[uint16]bool // the identifiers of QoS 2 deliveries that await PUBREL
	got     []string
}

type sending struct {
	mqtttest.Message
	received bool // the device has PUBREC
}

// factory is the devices of one simulation.
type factory struct {
	*mqttNode
	rng     *rand.Rand
	devices []*device
	qos     map[string]uint8 // of each published message, by name
}

// connect opens a new connection. The server may not know yet that the old one is gone.
func (f *factory) connect(d *device) {
	if d.conn != nil {
		if close(d.out); f.rng.IntN(2) == 0 {
			_ = d.conn.Close()
		}
	}
	conn, in, out := f.pipe(), make(chan mqtttest.Packet, 4096), make(chan []byte, 4096)
	d.conn, d.in, d.out, d.connected = conn, in, out, false
	go func() {
		defer close(in)
		for r := bufio.NewReader(conn); ; {
			p, err := mqtttest.Read(r, d.version)
			if err != nil {
				return
			}
			if !f.m.off.Load() { // a node without power sends nothing
				in <- p
			}
		}
	}()
	go func() {
		for b := range out {
			_, _ = conn.Write(b) // the reader notices a close
		}
	}()
	d.clean = d.clean || d.filter == "" && len(d.sending) == 0 && f.rng.IntN(2) == 0
	connect := mqtttest.Connect{ClientID: d.id, Resume: !d.clean}
	if d.version == packet.V5 {
		connect.Properties = mqtttest.Int(packet.SessionExpiry, 1e6).AppendInt(packet.ReceiveMaximum, uint32(1+f.rng.IntN(3)))
	}
	out <- connect.Encode(d.version)
}

func (f *factory) publish(d *device) {
	id := uint16(1 + f.rng.IntN(2))
	if !d.connected || slices.ContainsFunc(d.sending, func(s *sending) bool { return s.ID == id }) {
		return
	}
	name := fmt.Sprintf("%s%04d", d.id, len(f.qos))
	s := &sending{Topic: "p/" + d.id, Payload: name, ID: id, QoS: uint8(min(1+f.rng.IntN(4), 2))}
	if d.version == packet.V5 {
		s.Payload, s.Properties = "21.5", mqtttest.User("name", name)
	}
	f.qos[name], d.sending = s.QoS, append(d.sending, s)
	d.out <- s.Encode(d.version)
}

// read handles the device's next packet, and reports whether there was one.
func (f *factory) read(d *device) bool {
	var p mqtttest.Packet
	select {
	case p = <-d.in:
	default:
	}
	i := slices.IndexFunc(d.sending, func(s *sending) bool { return s.ID == p.ID })
	switch p.Type {
	case 0:
		return false
	case packet.Connack:
		if p.Reason != packet.Success {
			break
		}
		if d.filter != "" && !p.SessionPresent {
			f.Fatalf("%s has lost its session", d.id)
		}
		d.connected, d.clean = true, false
		for _, s := range d.sending {
			if s.Dup = true; s.received {
				d.out <- mqtttest.Ack(packet.Pubrel, s.ID, 0)
			} else {
				d.out <- s.Encode(d.version)
			}
		}
	case packet.Pubrec:
		d.sending[i].received = true
		d.out <- mqtttest.Ack(packet.Pubrel, p.ID, 0)
	case packet.Puback, packet.Pubcomp:
		d.sending = slices.Delete(d.sending, i, i+1)
	case packet.Publish:
		if name := nameOf(&p.Message); p.QoS == 1 || !d.holds[p.ID] {
			d.got = append(d.got, name)
		}
		if d.holds[p.ID] = p.QoS == 2; p.QoS == 2 {
			d.out <- mqtttest.Ack(packet.Pubrec, p.ID, 0)
		} else {
			d.out <- mqtttest.Ack(packet.Puback, p.ID, 0)
		}
	case packet.Pubrel:
		delete(d.holds, p.ID)
		d.out <- mqtttest.Ack(packet.Pubcomp, p.ID, 0)
	}
	return true
}

func nameOf(m *mqtttest.Message) string {
	if len(m.Properties) == 0 {
		return m.Payload
	}
	return string(m.Properties[len(mqtttest.User("name", "")):])
}

// live runs the devices until the power is cut.
func (f *factory) live() {
	defer f.m.callWithin(1, nil)() // writes take time, so clients act while a record is not durable
	f.m.plan([]string{"cut", "cut", "bolt"}[f.rng.IntN(3)])
	for _, d := range f.devices {
		f.connect(d)
	}
	for step := 1; step < 600 && !f.m.off.Load(); step++ {
		if step%10 == 0 {
			f.m.space(step / 10)
		}
		switch d, n := f.devices[f.rng.IntN(len(f.devices))], f.rng.IntN(200); {
		case n < 3:
			f.connect(d)
		case n < 4:
			_ = f.e.Checkpoint() // the power may fail meanwhile
		case n < 5:
			time.Sleep(time.Second)
		case n < 25:
			f.publish(d)
		case n < 45:
			time.Sleep(time.Millisecond)
		case n < 70:
			synctest.Wait()
		default:
			f.read(d)
		}
	}
	f.m.bolt.CutAtUpdate(0, nil)
	f.crash(f.rng.IntN(4) > 0)
	for _, d := range f.devices { // what was sent before the cut may still arrive
		for f.rng.IntN(16) > 0 && f.read(d) {
		}
	}
	f.start()
}

// finish lets all exchanges end.
func (f *factory) finish() {
	for _, d := range f.devices {
		f.connect(d)
	}
	for idle := 0; idle < 8; idle++ {
		time.Sleep(time.Second)
		for _, d := range f.devices {
			for f.read(d) {
				idle = 0
			}
		}
	}
	for _, d := range f.devices {
		if !d.connected || len(d.sending) > 0 {
			f.Fatalf("%s is stuck: connected %t, with %d unfinished messages", d.id, d.connected, len(d.sending))
		}
	}
}

// expect checks that got has each message whose name has the prefix, those at QoS 2 once.
func (f *factory) expect(who, prefix string, got []string, ordered bool) {
	count, last := map[string]int{}, map[byte]string{}
	for _, name := range got {
		if count[name]++; f.qos[name] != 2 {
			continue
		}
		if count[name] > 1 {
			f.Fatalf("%s has the QoS 2 message %s twice", who, name)
		}
		if ordered && name < last[name[0]] {
			f.Fatalf("%s has %s after %s", who, name, last[name[0]])
		}
		last[name[0]] = name
	}
	for name := range f.qos {
		if strings.HasPrefix(name, prefix) && count[name] == 0 {
			f.Fatalf("%s lacks the acknowledged message %s", who, name)
		}
	}
}

// Devices publish and subscribe through power cuts, takeovers and clean starts. Each message must
// reach the stream, each subscriber and one member of a shared subscription: at QoS 2 exactly once.
func TestMQTTModel(t *testing.T) {
	seeds := max(*flagSeeds, 1)
	if *flagSeeds == 0 && !testing.Short() {
		seeds = 2
	}
	for seed := *flagFirst; seed < *flagFirst+seeds && !t.Failed(); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			defer watchdog(seed, 5*time.Minute)()
			withMQTT(t, seed, func(n *mqttNode) { simulateFactory(n, seed) })
		})
	}
}

func simulateFactory(n *mqttNode, seed uint64) {
	all := &device{id: "a", version: packet.V5, filter: "p/#"}
	old := &device{id: "b", version: packet.V311, filter: "p/b"}
	x := &device{id: "x", version: packet.V5, filter: "$share/g/p/+"}
	y := &device{id: "y", version: packet.V5, filter: "$share/g/p/+"}
	f := &factory{
		mqttNode: n, rng: rand.New(rand.NewPCG(seed, 28)), qos: map[string]uint8{},
		devices: []*device{all, old, x, y, {id: "c", version: packet.V5}},
	}
	defer func() {
		for _, d := range f.devices {
			if d.out != nil {
				close(d.out)
			}
		}
	}()
	for _, d := range f.devices {
		if d.holds = map[uint16]bool{}; d.filter != "" {
			n.dial(lasting(d.id, 1e6), false).Subscribe(d.filter, 2)
		}
	}
	for range 8 {
		f.live()
	}
	f.finish()

	var captured []string
	for _, m := range n.stored("S") {
		name, ok := wire.HeaderValue(m.Header, "name")
		if !ok {
			name = m.Data
		}
		captured = append(captured, string(name))
	}
	ordered := !*flagFull // a message that is under way may overtake one that a full disk has refused
	f.expect("the stream", "", captured, ordered)
	f.expect("a subscriber", "", all.got, ordered)
	f.expect("an MQTT 3 subscriber", "b", old.got, ordered)
	f.expect("the shared subscription", "", slices.Concat(x.got, y.got), false)
	n.equal("messages left in the queue", len(n.stored(api.MQTTQueue)), 0)
	n.Logf("%d messages", len(f.qos))
}
