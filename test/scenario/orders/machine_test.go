package orders

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// machine is an MQTT client that reconnects by itself. It subscribes to the orders of all machines.
type machine struct {
	w    *world
	user string
	at   *computer // nil while it is off
	controller

	ctx        context.Context
	stop       context.CancelFunc
	running    sync.WaitGroup
	subscribed atomic.Value // names the session that has the subscription
	latest     *connection  // guarded by the record's lock, like got
	got        []*offer
}

// controller is how a machine's client behaves.
type controller struct {
	serial    int  // is part of the client ID
	v311      bool // it cannot refuse an order
	resumes   bool // it has a persistent session
	atQoS0    bool
	keepAlive uint16        // in seconds; it sends no ping
	delay     time.Duration // before each answer
}

// connection is one connection of a machine.
type connection struct {
	user     string
	computer *computer
	dead     bool // the client is gone, and the edge does not know that
	ended    time.Time
	offers   []*offer
}

// offer is a PUBLISH that has reached a machine.
type offer struct {
	*connection
	job          *job
	at, answered time.Time
	refused      bool
	// followed says that the next order has come after the answer.
	followed bool
}

func (o *offer) String() string {
	const clock = "15:04:05.000"
	return fmt.Sprintf("{to %s at %s, %s, answered %s, refused %v, connected until %s}",
		o.user, o.computer.Name, o.at.Format(clock), o.answered.Format(clock), o.refused, o.ended.Format(clock))
}

func (w *world) addMachine(user string) *machine {
	m := &machine{w: w, user: user}
	w.machines = append(w.machines, m)
	return m
}

// start adds a machine, and connects it to gw1.
func (w *world) start(user string) *machine {
	m := w.addMachine(user)
	m.connect(w.gateways[0].computer)
	return m
}

// watch connects a second client with a machine's login.
func (w *world) watch(user string, at *computer) *machine {
	m := &machine{w: w, user: user, serial: -1 - len(w.laptops)}
	w.laptops = append(w.laptops, m)
	m.connect(at)
	return m
}

// connect switches the machine off, and on again at a computer.
func (m *machine) connect(at *computer) {
	m.switchOff()
	m.ctx, m.stop = context.WithCancel(context.Background())
	m.dial(at)
}

// losePower leaves a dead connection behind.
func (m *machine) losePower() {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.latest != nil {
		m.latest.dead = true
	}
}

// hang leaves a dead connection behind, and connects with a new client ID.
func (m *machine) hang() {
	m.losePower()
	m.serial++
	m.dial(m.at)
}

func (m *machine) switchOff() {
	if m.at != nil {
		m.stop()
		m.running.Wait()
		m.at, m.latest = nil, nil
	}
}

func (m *machine) dial(at *computer) {
	m.at = at
	ctx, settings := m.ctx, m.controller
	c := &connection{user: m.user, computer: at}
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.latest = c
	m.running.Go(func() {
		for c != nil {
			if socket, err := at.Dial(mqttPort); err == nil {
				m.serve(ctx, c, socket, settings)
			}
			if !retry.Sleep(ctx, time.Second) {
				return
			}
			c = m.after(c)
		}
	})
}

// after returns the connection that follows c, or nil if the client is gone.
func (m *machine) after(c *connection) *connection {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if c.dead {
		return nil
	}
	m.latest = &connection{user: c.user, computer: c.computer}
	return m.latest
}

func (m *machine) serve(ctx context.Context, c *connection, socket *scenario.Socket, s controller) {
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	defer func() {
		socket.Close()
		m.w.mu.Lock()
		defer m.w.mu.Unlock()
		c.ended = time.Now()
	}()
	v := packet.V5
	hello := mqtttest.Connect{ClientID: fmt.Sprint(m.user, "-", s.serial), Resume: s.resumes, KeepAlive: s.keepAlive, Username: m.user, Password: "secret"}
	if s.v311 {
		v = packet.V311
	} else if s.resumes {
		hello.Properties = mqtttest.Int(packet.SessionExpiry, 20)
	}
	filter := mqtttest.Filter{Filter: "cmd/#", Options: 1}
	if s.atQoS0 {
		filter.Options = 0
	}
	session := hello.ClientID + " at " + c.computer.Name
	socket.Write(hello.Encode(v))
	for in := bufio.NewReader(socket); ; {
		switch p, err := mqtttest.Read(in, v); {
		case err != nil || p.Reason != packet.Success:
			return
		case p.Type == packet.Connack && (!p.SessionPresent || m.subscribed.Load() != session):
			m.subscribed.Store("")
			socket.Write(mqtttest.Subscribe(v, 1, nil, filter))
		case p.Type == packet.Suback && m.w.gatewayStore != lazySync: // with that, a power cut may lose the subscription
			m.subscribed.Store(session)
		case p.Type == packet.Publish:
			o := m.note(c, p.Payload)
			time.AfterFunc(s.delay, func() { m.answer(o, socket, p.ID, o.job.faulty && !s.v311) })
		}
	}
}

func (m *machine) note(c *connection, text string) *offer {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	for _, earlier := range c.offers {
		earlier.followed = !earlier.answered.IsZero()
	}
	o := &offer{connection: c, job: m.w.job(text), at: time.Now()}
	c.offers, o.job.offers, m.got = append(c.offers, o), append(o.job.offers, o), append(m.got, o)
	return o
}

func (m *machine) answer(o *offer, socket *scenario.Socket, id uint16, refuse bool) {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if o.dead || o.job.ignored || !o.ended.IsZero() {
		return
	}
	reason := packet.Success
	if refuse {
		reason = packet.UnspecifiedError
	}
	o.answered, o.refused = time.Now(), refuse
	socket.Write(mqtttest.Ack(packet.Puback, id, reason))
}

// gets checks that exactly these orders have come since the last call, once a time has passed.
func (m *machine) gets(after time.Duration, jobs ...*job) {
	m.w.T.Helper()
	time.Sleep(after)
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	var got, want []string
	for _, o := range m.got {
		got = append(got, o.job.text)
	}
	for _, j := range jobs {
		want = append(want, j.text)
	}
	if m.got = nil; !slices.Equal(got, want) {
		m.w.T.Fatalf("%s has got %v, want %v", m.user, got, want)
	}
}
