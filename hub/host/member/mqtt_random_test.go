package member_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/mqtttest"
)

var mqttSeeds = flag.Uint64("mqtt-seeds", 1, "runs of TestMQTTExactlyOnce")

// roamer is a client with a persistent session that follows the standard for QoS 2 in both
// directions. It reconnects to any node.
type roamer struct {
	id     string
	client *mqtttest.Client
	broken *atomic.Bool
	ready  bool // it has its CONNACK

	sending  []*outgoing     // oldest first
	awaiting map[uint16]bool // received messages without PUBREL
	received []string
}

type outgoing struct {
	mqtttest.Message
	released bool
}

// watchedConn notes when reading fails.
type watchedConn struct {
	net.Conn
	broken *atomic.Bool
}

func (c watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		c.broken.Store(true)
	}
	return n, err
}

func (r *roamer) connect(c *mqttCluster, node int) {
	conn, err := c.Nodes[node].Broker.InProcessMQTT()
	c.check(err)
	r.broken, r.ready = new(atomic.Bool), false
	r.client = mqtttest.New(c.t, watchedConn{conn, r.broken}, packet.V311)
	r.client.Send(mqtttest.Connect{ClientID: r.id, Resume: true}.Encode(packet.V311))
}

// publish sends a message with a free one of three identifiers, and reports false if none is free.
func (r *roamer) publish(payload string) bool {
	for id := uint16(1); id <= 3 && r.ready; id++ {
		if !slices.ContainsFunc(r.sending, func(o *outgoing) bool { return o.ID == id }) {
			m := mqtttest.Message{Topic: "S/1", Payload: payload, QoS: 2, ID: id}
			r.sending = append(r.sending, &outgoing{Message: m})
			r.client.Send(m.Encode(packet.V311))
			return true
		}
	}
	return false
}

// step handles the next packet, if there is one.
func (r *roamer) step() {
	p, ok := r.client.Poll(time.Millisecond)
	if !ok {
		return
	}
	answer := func(t packet.Type, id uint16) { r.client.Send(mqtttest.Ack(t, id, packet.Success)) }
	i := slices.IndexFunc(r.sending, func(o *outgoing) bool { return o.ID == p.ID })
	switch p.Type {
	case packet.Connack:
		r.ready = p.Reason == packet.Success
		for _, o := range r.sending {
			if o.Dup = true; o.released {
				answer(packet.Pubrel, o.ID)
			} else {
				r.client.Send(o.Encode(packet.V311))
			}
		}
	case packet.Pubrec:
		r.sending[i].released = true
		answer(packet.Pubrel, p.ID)
	case packet.Pubcomp:
		r.sending = slices.Delete(r.sending, i, i+1)
	case packet.Publish:
		if !r.awaiting[p.ID] {
			r.received = append(r.received, p.Payload)
		}
		r.awaiting[p.ID] = true
		answer(packet.Pubrec, p.ID)
	case packet.Pubrel:
		delete(r.awaiting, p.ID)
		answer(packet.Pubcomp, p.ID)
	}
}

// Each message must reach a stream and a persistent subscriber exactly once, while nodes die, the
// network splits, leaders move and the clients change nodes.
func TestMQTTExactlyOnce(t *testing.T) {
	for seed := range *mqttSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { runExactlyOnce(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func runExactlyOnce(t *testing.T, rng *rand.Rand) {
	c := startMQTT(t)
	c.create("S", 3)
	first := c.dial(0, mqtttest.Connect{ClientID: "office", Resume: true})
	first.Subscribe("S/#", 2)
	first.Disconnect()

	press, office := &roamer{id: "press"}, &roamer{id: "office", awaiting: map[uint16]bool{}}
	var sent []string
	running := func() int {
		for {
			if node := rng.IntN(3); c.Nodes[node].Broker != nil {
				return node
			}
		}
	}
	// work lets the clients go on until the press has published up to a total, and reports whether
	// all messages have arrived by then.
	work := func(total int) (arrived bool) {
		for _, r := range []*roamer{press, office} {
			if r.client == nil || r.broken.Load() {
				rest(200 * time.Millisecond)
				r.connect(c, running())
			}
			r.step()
		}
		if payload := strconv.Itoa(len(sent)); len(sent) < total && press.publish(payload) {
			sent = append(sent, payload)
		}
		return len(sent) == total && len(press.sending) == 0 && len(office.received) >= total && len(office.awaiting) == 0
	}
	finish := func(total int) {
		for began := time.Now(); !work(total); {
			if time.Since(began) > 2*time.Minute {
				t.Fatalf("no progress: %d sent, %d of them unfinished, %d received", len(sent), len(press.sending), len(office.received))
			}
		}
	}
	for fault := range 6 {
		finish(len(sent) + 2)
		total := len(sent) + 8
		for range 3 + rng.IntN(12) { // stop anywhere within the exchanges
			work(total)
		}
		stream := []string{"S", api.MQTTQueue}[rng.IntN(2)]
		leader := c.Leader(stream)
		switch fault % 3 {
		case 0: // the old connections stay open
			press.connect(c, running())
			office.connect(c, running())
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_ = c.Nodes[leader].Node.Cluster.StepDown(ctx, broker.GlobalAccount, stream, nil) // it may find no current replica
			cancel()
		case 1:
			c.Kill(leader)
			finish(total)
			c.restart(leader)
		case 2:
			c.net.Partition([]string{c.Nodes[leader].Name}, []string{c.Nodes[(leader+1)%3].Name, c.Nodes[(leader+2)%3].Name})
			for end := time.Now().Add(time.Duration(1+rng.IntN(15)) * time.Second); time.Now().Before(end); rest(20 * time.Millisecond) {
				work(total)
			}
			c.net.Heal()
		}
		finish(total)
		c.Ready()
	}
	slices.Sort(sent)
	for name, got := range map[string][]string{"the stream": c.stored("S"), "the subscriber": office.received} {
		if slices.Sort(got); !slices.Equal(got, sent) {
			t.Errorf("%s has %q, want %q", name, got, sent)
		}
	}
}
