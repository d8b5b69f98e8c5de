package deliver

import (
	"bufio"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/storetest"
	"petiole/node/deliver"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

const (
	withMQTT    = "mqtt { host: 0.0.0.0, port: 1883, max_queued: 200, max_ack_pending: 10 }\n"
	withDeliver = withMQTT + `deliver: [{ stream: DATA, subjects: "*.data.>" }]` + "\n"
)

// recipe returns the plan of the manual.
func recipe() plan.Plan {
	return plan.Plan{
		Exports: []plan.Export{{Subjects: []string{"data.>"}, To: "DATA", Prefix: "plant", Keep: "1h"}},
		Imports: []plan.Import{{Stream: "CMD", Filter: "plant.cmd.>", Deliver: true, Prefix: "plant"}},
	}
}

// world is a hub and an edge.
type world struct {
	*scenario.Site
	hubs     []*scenario.Machine
	hub      *scenario.Machine // the first node
	edge     *scenario.Machine
	up, down *flow
	sessions []*session
}

// run starts the hub with the streams of the recipe, and an edge that has not joined.
func run(t *testing.T, seed uint64, nodes int, script func(*world)) {
	scenario.Run(t, seed, func(s *scenario.Site) {
		w := &world{Site: s, hubs: s.Hubs(withDeliver, []string{"a", "b", "c"}[:nodes]...), edge: s.Edge(withMQTT, "plant")}
		w.hub = w.hubs[0]
		w.up = &flow{w: w, stream: "DATA", subject: "data.a", filter: "plant/data/#", origins: []*scenario.Machine{w.edge}, to: w.hubs}
		w.down = &flow{w: w, stream: "CMD", subject: "plant.cmd.a", filter: "cmd/#", from: w.jetStream(w.hub), origins: w.hubs, to: []*scenario.Machine{w.edge}}
		defer func() {
			for _, s := range w.sessions {
				s.leave()
			}
		}()
		w.putStream(nats.StreamConfig{Name: "DATA"})
		w.putStream(nats.StreamConfig{Name: "CMD", Subjects: []string{"plant.cmd.>", "other.cmd.>"}})
		script(w)
	})
}

// eachHub runs script with a single hub and with a cluster.
func eachHub(t *testing.T, script func(*world)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { run(t, 1, nodes, script) })
	}
}

func (w *world) jetStream(m *scenario.Machine) nats.JetStreamContext {
	js, err := w.Connect(m).JetStream()
	w.Must("use JetStream", err)
	return js
}

// putStream creates or updates a stream of the hub.
func (w *world) putStream(cfg nats.StreamConfig) {
	w.T.Helper()
	cfg.Replicas = len(w.hubs)
	w.Await("put the stream "+cfg.Name, func() error {
		_, err := w.down.from.AddStream(&cfg)
		if err == nats.ErrStreamNameAlreadyInUse {
			_, err = w.down.from.UpdateStream(&cfg)
		}
		return err
	})
}

// join links the edge, and gives it time to apply its plan.
func (w *world) join(p plan.Plan) {
	w.T.Helper()
	token, err := w.hub.Invite("plant", registry.Rights{Plan: p})
	w.Must("invite", err)
	w.Must("join", w.edge.Join(token))
	time.Sleep(5 * time.Second)
}

func (w *world) reload(settings string, machines ...*scenario.Machine) {
	w.T.Helper()
	for _, m := range machines {
		m.Configure(settings, "")
		w.Must("reload "+m.Name, m.Reload())
	}
}

func (w *world) leader(stream string) (found *scenario.Machine) {
	w.T.Helper()
	w.Await("a leader of "+stream, func() error {
		for _, found = range w.hubs {
			if st, ok := found.Node().Engine.Stream(stream); ok && st.Leading() {
				return nil
			}
		}
		return api.ErrClusterNotAvail
	})
	return found
}

func (w *world) stepDown(stream string) {
	_, err := w.Connect(w.hub).Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, nil, time.Minute)
	w.Must("change the leader of "+stream, err)
}

func (w *world) failing(m *scenario.Machine) health.List {
	w.T.Helper()
	st, err := m.Status()
	w.Must("status", err)
	return st.Conditions.Failing()
}

// shows waits until the check of m fails with that code and text.
func (w *world) shows(m *scenario.Machine, code health.Code, text string) (found health.Condition) {
	w.T.Helper()
	w.Await(fmt.Sprintf("%s with %q at %s", code, text, m.Name), func() error {
		list := w.failing(m)
		for _, found = range list {
			if found.Code == code && strings.Contains(found.Message(), text) {
				return nil
			}
		}
		return fmt.Errorf("it has %+v", list)
	})
	return found
}

// well waits until all checks pass.
func (w *world) well() {
	w.T.Helper()
	for _, m := range append(slices.Clip(w.hubs), w.edge) {
		w.Await("the check of "+m.Name, func() error {
			if list := w.failing(m); len(list) > 0 {
				return fmt.Errorf("%+v", list)
			}
			return nil
		})
	}
}

// dial returns a client with a clean session.
func (w *world) dial(m *scenario.Machine, connect mqtttest.Connect) *mqtttest.Client {
	conn, err := m.Dial(1883)
	w.Must("dial", err)
	return mqtttest.Dial(w.T, conn, packet.V5, connect)
}

// listen returns a plain NATS subscription that all nodes know.
func (w *world) listen(m *scenario.Machine, subject string) *nats.Subscription {
	sub, err := w.Connect(m).SubscribeSync(subject)
	w.Must("subscribe", err)
	time.Sleep(time.Second)
	return sub
}

// heard returns the numbers that a subscription gets until it falls silent.
func heard(sub *nats.Subscription) (list []int) {
	for m, err := sub.NextMsg(5 * time.Second); err == nil; m, err = sub.NextMsg(5 * time.Second) {
		list = append(list, number(string(m.Data)))
	}
	return list
}

func number(payload string) int {
	n, _ := strconv.Atoi(strings.TrimSpace(payload))
	return n
}

func (w *world) equal(what string, got, want []int) {
	w.T.Helper()
	if !slices.Equal(got, want) {
		w.T.Fatalf("%s has got %v, want %v", what, got, want)
	}
}

// flow is one direction of the recipe. Its messages are numbers at QoS 2.
type flow struct {
	w                       *world
	stream, subject, filter string
	from                    nats.JetStreamContext
	origins, to             []*scenario.Machine
	size                    int // of a payload, at least
	sent                    int
}

// send publishes n messages with further headers, and returns their numbers when all are acknowledged.
func (f *flow) send(n int, headers ...string) (numbers []int) {
	f.w.T.Helper()
	// A client that reconnects holds a mutex meanwhile. To wait for that would stop the simulated clock.
	running := slices.IndexFunc(f.origins, func(m *scenario.Machine) bool { return m.Node() != nil })
	nc := f.w.Connect(f.origins[running], nats.NoReconnect())
	defer nc.Close()
	js, err := nc.JetStream()
	f.w.Must("use JetStream", err)
	for range n {
		f.sent++
		m := &nats.Msg{Subject: f.subject, Data: fmt.Appendf(nil, "%*d", f.size, f.sent), Header: nats.Header{"Nmqtt-Pub": {"2"}}}
		for pair := range slices.Chunk(headers, 2) {
			m.Header.Set(pair[0], pair[1])
		}
		f.w.Await("publish on "+f.subject, func() error {
			_, err := js.PublishMsg(m, nats.MsgId(strconv.Itoa(f.sent)))
			return err
		})
		numbers = append(numbers, f.sent)
	}
	return numbers
}

// status returns that of the active deliverer, or the zero value.
func (f *flow) status() deliver.Status {
	for _, m := range f.to {
		if list := m.Node().Deliverers.Status(); len(list) > 0 && list[0].Active {
			return list[0]
		}
	}
	return deliver.Status{}
}

// session is a persistent subscriber at QoS 2 that reconnects by itself.
type session struct {
	f     *flow
	id    string
	delay atomic.Int64    // for each message, as a time.Duration
	open  map[uint16]bool // the packets that await PUBREL
	ready atomic.Bool     // the server has the subscription
	stop  chan struct{}   // nil while the client is away
	ended sync.WaitGroup

	mu  sync.Mutex
	got []int
}

func (f *flow) subscribe(id string) *session {
	s := &session{f: f, id: id, open: map[uint16]bool{}}
	f.w.sessions = append(f.w.sessions, s)
	s.resume()
	return s
}

// resume connects the client, unless it is.
func (s *session) resume() {
	if s.stop != nil {
		return
	}
	s.stop = make(chan struct{})
	s.ready.Store(false)
	s.ended.Go(func() {
		for i := 0; s.sleep(250 * time.Millisecond); i++ {
			if conn, err := s.f.to[i%len(s.f.to)].Dial(1883); err == nil {
				s.serve(conn)
			}
		}
	})
	s.f.w.Await("the subscription of "+s.id, func() error {
		if !s.ready.Load() {
			return os.ErrDeadlineExceeded
		}
		return nil
	})
}

func (s *session) leave() {
	if s.stop != nil {
		close(s.stop)
		s.ended.Wait()
		s.stop = nil
	}
}

func (s *session) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-s.stop:
		return false
	}
}

func (s *session) serve(conn *scenario.Socket) {
	const v = packet.V311
	closed := make(chan struct{})
	defer close(closed)
	s.ended.Go(func() {
		select {
		case <-s.stop:
		case <-closed:
		}
		conn.Close()
	})
	conn.Write(mqtttest.Connect{ClientID: s.id, Resume: true}.Encode(v))
	for in := bufio.NewReader(conn); ; {
		switch p, err := mqtttest.Read(in, v); {
		case err != nil || p.Reason != packet.Success:
			return
		case p.Type == packet.Connack && !p.SessionPresent:
			clear(s.open)
			conn.Write(mqtttest.Subscribe(v, 1, nil, mqtttest.Filter{Filter: s.f.filter, Options: 2}))
		case p.Type == packet.Connack, p.Type == packet.Suback:
			s.ready.Store(true)
		case p.Type == packet.Pubrel:
			delete(s.open, p.ID)
			conn.Write(mqtttest.Ack(packet.Pubcomp, p.ID, packet.Success))
		case p.Type == packet.Publish:
			if !s.sleep(time.Duration(s.delay.Load())) {
				return
			}
			if !s.open[p.ID] {
				s.mu.Lock()
				s.got, s.open[p.ID] = append(s.got, number(p.Payload)), true
				s.mu.Unlock()
			}
			conn.Write(mqtttest.Ack(packet.Pubrec, p.ID, packet.Success))
		}
	}
}

// until waits for a number, and returns all that have arrived since the last call.
func (s *session) until(last int) (got []int) {
	s.f.w.T.Helper()
	s.f.w.Await(fmt.Sprint("message ", last, " on ", s.f.filter), func() error {
		s.mu.Lock()
		got, s.got = append(got, s.got...), nil
		s.mu.Unlock()
		if !slices.Contains(got, last) {
			return fmt.Errorf("%s has got %v; %+v", s.id, got, s.f.status())
		}
		return nil
	})
	return got
}

// expect checks that exactly these numbers arrive next.
func (s *session) expect(want []int) {
	s.f.w.T.Helper()
	s.f.w.equal(s.id, s.until(want[len(want)-1]), want)
}
