package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// The MQTT cases also run against mosquitto, and their ratios are to the better of the two other
// servers. The clients speak MQTT 3.1.1 directly, for the reason given in raw.go.

const peerMosquitto = "mosquitto"

const (
	mqttTopic = "bench/mqtt"
	// mqttAhead limits the messages that the slowest subscriber has yet to get. mosquitto never slows
	// a publisher down, and would otherwise run out of memory.
	mqttAhead = 20_000
	// mqttInFlight is the number of unacknowledged messages of a publisher, as in Paho's default.
	mqttInFlight = 20
)

func mqttBenches() []benchCase {
	return []benchCase{
		{name: "mqtt-1x1", mqtt: true, run: benchMQTT(shape{pubs: 1, subs: 1, size: 128}, 0)},
		{name: "mqtt-1x10", mqtt: true, run: benchMQTT(shape{pubs: 1, subs: 10, size: 128}, 0)},
		{name: "mqtt-100x1-qos1", mqtt: true, run: benchMQTT(shape{pubs: 100, subs: 1, size: 128}, 1)},
	}
}

// withMQTT chooses the port for MQTT, and returns the server's configuration with it.
// more is added to its `mqtt` block.
func (e *env) withMQTT(conf, more string) (string, error) {
	port, err := rig.FreePort()
	if e.mqttAddr = rig.Addr(port); e.peer != peerMosquitto {
		return fmt.Sprintf("%s\nmqtt { listen: %q\n%s\n}\n", conf, e.mqttAddr, more), err
	}
	return fmt.Sprintf("listener %d 127.0.0.1\nallow_anonymous true\nmax_inflight_messages 1024\nmax_queued_messages 0\n", port), err
}

type mqttConn struct {
	net.Conn
	in *bufio.Reader
}

// dialMQTT opens a connection that is closed when the repetition ends. It waits for the listener.
func (e *env) dialMQTT(ctx context.Context, connect mqtttest.Connect) (*mqttConn, error) {
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", e.mqttAddr)
		if err == nil {
			e.raws = append(e.raws, &rawConn{Conn: conn})
			c := &mqttConn{conn, bufio.NewReaderSize(conn, rawChunk)}
			return c, c.request(connect.Encode(packet.V311))
		}
		if ctx.Err() != nil || !e.proc.Alive() {
			return nil, err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// request sends a CONNECT or a SUBSCRIBE, and checks the answer.
func (c *mqttConn) request(b []byte) error {
	if _, err := c.Write(b); err != nil {
		return err
	}
	p, err := mqtttest.Read(c.in, packet.V311)
	if err == nil && (p.Reason != packet.Success || len(p.Results) > 0 && p.Results[0].Failed()) {
		err = fmt.Errorf("the server refuses: %+v", p)
	}
	return err
}

// mqttLoad is the state that the clients of one repetition share.
type mqttLoad struct {
	qos   uint8
	one   []byte // a PUBLISH
	idAt  int    // the place of the packet identifier in it
	end   time.Time
	sent  atomic.Int64
	got   []atomic.Int64 // by subscriber
	ended context.Context
}

// pace waits until the slowest subscriber has fewer than most messages to get. It reports false if
// the load was aborted.
func (l *mqttLoad) pace(most int64) bool {
	for i := range l.got {
		for l.sent.Load()-l.got[i].Load() >= most {
			if l.ended.Err() != nil {
				return false
			}
			time.Sleep(time.Millisecond)
		}
	}
	return true
}

func (l *mqttLoad) publish(c *mqttConn) error {
	each := rawChunk / len(l.one)
	if l.qos > 0 {
		each = mqttInFlight
	}
	chunk, acks := bytes.Repeat(l.one, each), make([]byte, 4*each*int(l.qos))
	for i := range len(acks) / 4 {
		chunk[i*len(l.one)+l.idAt+1] = byte(i + 1)
	}
	ahead := int64(min(mqttAhead, bytesInFlight/len(l.one)))
	for time.Now().Before(l.end) && l.pace(ahead) {
		l.sent.Add(int64(each))
		if _, err := c.Write(chunk); err != nil {
			return err
		}
		if _, err := io.ReadFull(c.in, acks); err != nil {
			return fmt.Errorf("wait for PUBACK: %w", err)
		}
	}
	return nil
}

// receive counts and acknowledges messages until the connection fails.
func (l *mqttLoad) receive(c *mqttConn, got *atomic.Int64) error {
	var acks []byte
	for {
		if _, err := c.in.Peek(len(l.one)); err != nil {
			return err
		}
		n := c.in.Buffered() / len(l.one)
		input, _ := c.in.Peek(n * len(l.one))
		for acks = acks[:0]; len(input) > 0; input = input[len(l.one):] {
			if !bytes.Equal(input[:l.idAt], l.one[:l.idAt]) {
				return fmt.Errorf("%w: %.60q", errNotAMessage, input)
			}
			if l.qos > 0 {
				acks = append(acks, byte(packet.Puback)<<4, 2, input[l.idAt], input[l.idAt+1])
			}
		}
		_, _ = c.in.Discard(n * len(l.one)) // cannot fail: the bytes are buffered
		if got.Add(int64(n)); len(acks) > 0 {
			if _, err := c.Write(acks); err != nil {
				return err
			}
		}
	}
}

// benchMQTT is benchRaw for MQTT. At QoS 1 the subscribers have persistent sessions.
func benchMQTT(sh shape, qos uint8) func(context.Context, *env) ([]metric, int, time.Duration, error) {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		conns := make([]*mqttConn, sh.subs+sh.pubs)
		for i := range conns {
			at := e
			if i < sh.subs {
				at = cmp.Or(e.far, e)
			}
			var err error
			conns[i], err = at.dialMQTT(ctx, mqtttest.Connect{ClientID: "c" + strconv.Itoa(i), Resume: qos > 0 && i < sh.subs})
			if err == nil && i < sh.subs {
				err = conns[i].request(mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: mqttTopic, Options: packet.Options(qos)}))
			}
			if err != nil {
				return nil, 0, 0, err
			}
		}
		m, err := e.meter()
		if err != nil {
			return nil, 0, 0, err
		}
		ctx, abort := context.WithCancelCause(ctx)
		defer abort(nil)
		one := mqtttest.Message{Topic: mqttTopic, QoS: qos, Payload: strings.Repeat("x", sh.size)}.Encode(packet.V311)
		l := &mqttLoad{
			qos: qos, one: one, idAt: len(one) - sh.size - 2*int(qos),
			end: m.start.Add(e.duration), got: make([]atomic.Int64, sh.subs), ended: ctx,
		}
		for i, c := range conns[:sh.subs] {
			go func() { abort(l.receive(c, &l.got[i])) }() // ends when the repetition closes the connection
		}
		var publishing sync.WaitGroup
		for _, c := range conns[sh.subs:] {
			publishing.Go(func() {
				if err := l.publish(c); err != nil {
					abort(err)
				}
			})
		}
		publishing.Wait()
		l.pace(1)
		wall, cpu, err := m.stop()
		count := int(l.sent.Load()) * sh.subs
		return []metric{rate("rate", count, wall)}, count, cpu, errors.Join(err, context.Cause(ctx))
	}
}
