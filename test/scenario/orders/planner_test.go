package orders

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/orders"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

// mistyped is a gateway that no plan has.
const mistyped = "gw9"

// record has what publishers, operators and machines have seen. It owes nothing to the hub's answers about orders.
type record struct {
	mu   sync.Mutex // guards jobs, and the offers and connections in them
	jobs []*job
}

// job is an order that the planner has tried to send.
type job struct {
	gateway, addressee string
	expiry             time.Duration // its Message Expiry, or 0
	faulty             bool          // its machine refuses it
	ignored            bool          // its machine never answers it

	text          string
	began, acked  time.Time // acked is zero if the hub has not acknowledged it
	offers        []*offer
	cancellations []cancellation
}

// cancellation is one run of `hub orders cancel`.
type cancellation struct {
	orders.Cancellation
	failed   bool // it may have cancelled the order nevertheless
	returned time.Time
}

// jobText begins the text of each order.
const jobText = "WO-"

func (r *record) add(j *job) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.jobs = append(r.jobs, j)
	j.text, j.began = fmt.Sprintf("%s%04d", jobText, len(r.jobs)), time.Now()
}

// job returns the job with a text. The caller holds mu.
func (r *record) job(text string) *job {
	return r.jobs[slices.IndexFunc(r.jobs, func(j *job) bool { return j.text == text })]
}

// publishTimeout is how long the planner waits for the hub. It never tries again, because that makes a second order.
const publishTimeout = 2 * time.Second

// publish sends an order once, with MQTT if it has an expiry, and otherwise with NATS.
func (w *world) publish(at *scenario.Machine, j *job) error {
	w.add(j)
	send := w.publishNATS
	if j.expiry > 0 {
		send = publishMQTT
	}
	err := send(at, fmt.Sprintf("%s.cmd.%s.job", w.from(j.gateway), j.addressee), j)
	if err == nil {
		j.acked = time.Now()
	}
	return err
}

// send publishes an order for a machine at gw1, which the hub must acknowledge.
func (w *world) send(addressee string) *job {
	w.T.Helper()
	j := &job{gateway: "gw1", addressee: addressee}
	w.leader(w.office, ordersStream)
	w.Must("publish an order", w.publish(running(w.office), j))
	return j
}

// request sends one NATS request on a connection of its own. One that reconnects would stop the simulated clock.
func (w *world) request(at *scenario.Machine, subj, payload string) (*nats.Msg, error) {
	dialer := simnet.Dialer{Host: w.Net.Host("planner"), Timeout: publishTimeout, FailIfOff: true}
	nc, err := nats.Connect(at.Name, nats.SetCustomDialer(dialer), nats.SkipHostLookup(), nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	return nc.Request(subj, []byte(payload), publishTimeout)
}

func (w *world) publishNATS(at *scenario.Machine, subj string, j *job) error {
	answer, err := w.request(at, subj, j.text)
	if err == nil && strings.Contains(string(answer.Data), `"error"`) {
		return fmt.Errorf("the hub answers %s", answer.Data)
	}
	return err
}

func publishMQTT(at *scenario.Machine, subj string, j *job) error {
	conn, err := at.Dial(mqttPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer time.AfterFunc(publishTimeout, func() { conn.Close() }).Stop()
	m := mqtttest.Message{Topic: strings.ReplaceAll(subj, ".", "/"), Payload: j.text, QoS: 1, ID: 1}
	m.Properties = mqtttest.Int(packet.MessageExpiry, uint32(j.expiry/time.Second))
	conn.Write(mqtttest.Connect{}.Encode(packet.V5))
	for in := bufio.NewReader(conn); ; {
		switch p, err := mqtttest.Read(in, packet.V5); {
		case err != nil:
			return err
		case p.Reason >= packet.UnspecifiedError:
			return fmt.Errorf("the hub answers %v", p.Reason)
		case p.Type == packet.Connack:
			conn.Write(m.Encode(packet.V5))
		case p.Type == packet.Puback:
			return nil
		}
	}
}

// tryCancel does what `hub orders cancel` does.
func (w *world) tryCancel(at *scenario.Machine, row orders.Row) (orders.Cancellation, error) {
	var c cancellation
	err := at.Do(orders.CancelCommand, orders.CancelRequest{Orders: []string{fmt.Sprint(row.Number)}}, &c.Cancellation)
	c.failed, c.returned = err != nil || c.Count == 0, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	j := w.job(row.Text)
	j.cancellations = append(j.cancellations, c)
	return c.Cancellation, err
}

// cancel cancels an open order at head office.
func (w *world) cancel(j *job) orders.Cancellation {
	w.T.Helper()
	at := running(w.office)
	c, err := w.tryCancel(at, w.list(at, j.text)[0])
	w.Must("cancel "+j.text, err)
	return c
}
