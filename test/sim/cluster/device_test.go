package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// device is an MQTT client with a persistent session. It keeps its own state as the standard demands,
// and uses each packet identifier again as soon as it may. It changes nodes when its connection ends or
// stalls, and at random. The fields belong to its goroutine; [factory.mu] guards what a check reads.
type device struct {
	*rand.Rand
	f          *factory
	id         string
	version    packet.Version
	qos        byte
	subscriber bool

	conn     net.Conn
	known    bool            // a CONNACK has confirmed the session
	sending  []*reading      // oldest first
	awaiting map[uint16]bool // received QoS 2 messages without PUBREL

	subscribed int64 // the tick of the SUBACK, or 0
	received   map[string]int
}

// stallAfter is how long a device waits for an answer before it tries another node.
const stallAfter = 8 * time.Second

// run serves connections until ctx ends.
func (d *device) run(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(time.Duration(d.IntN(300)) * time.Millisecond) {
		w := d.f.w
		at := w.machines[d.IntN(len(w.machines))].name
		dial, cancel := context.WithTimeout(ctx, time.Second)
		conn, err := w.net.Host("devices").Dial(dial, at+mqttPort)
		if cancel(); err != nil {
			continue
		}
		d.conn = conn
		context.AfterFunc(ctx, func() { conn.Close() })
		w.logf("device %s leaves %s: %v", d.id, at, d.serve(ctx))
		if d.IntN(2) == 0 { // otherwise the next connection takes the session over
			conn.Close()
		}
	}
}

func (d *device) send(b []byte) {
	d.conn.SetWriteDeadline(time.Now().Add(stallAfter))
	d.conn.Write(b) // a failure also ends the reading
}

func (d *device) answer(t packet.Type, id uint16) { d.send(mqtttest.Ack(t, id, packet.Success)) }

// serve uses one connection, and returns why it stops.
func (d *device) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	packets, in := make(chan mqtttest.Packet), bufio.NewReader(d.conn)
	go func() {
		for ctx.Err() == nil {
			p, err := mqtttest.Read(in, d.version)
			if _, breach := errors.AsType[mqtttest.BreachError](err); breach {
				d.f.w.violate("device %s: %v", d.id, err)
			}
			if err != nil {
				cancel(err)
				return
			}
			select {
			case packets <- p:
			case <-ctx.Done():
			}
		}
	}()
	connect := mqtttest.Connect{ClientID: d.id, Resume: true}
	if d.version == packet.V5 {
		connect.Properties = mqtttest.Int(packet.SessionExpiry, 1<<20)
	}
	d.send(connect.Encode(d.version))
	pace := time.NewTicker(time.Duration(100+d.IntN(400)) * time.Millisecond)
	defer pace.Stop()
	for ready, heard := false, time.Now(); ; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case p := <-packets:
			if err := d.handle(p); err != nil {
				return err
			}
			if ready, heard = true, time.Now(); d.f.w.busy.Load() && d.IntN(60) == 0 {
				return errors.New("it moves")
			}
		case <-pace.C:
			if time.Since(heard) > stallAfter {
				return errors.New("the node is silent")
			}
			if ready && !d.subscriber && d.f.w.busy.Load() {
				d.publish()
			}
		}
	}
}

// publish sends a new message, if one of three identifiers is free.
func (d *device) publish() {
	for id := uint16(1); id <= 3; id++ {
		if !slices.ContainsFunc(d.sending, func(r *reading) bool { return r.ID == id }) {
			r := d.f.newReading(d, id)
			d.sending = append(d.sending, r)
			d.send(r.Encode(d.version))
			return
		}
	}
}

func (d *device) handle(p mqtttest.Packet) error {
	f := d.f
	i := slices.IndexFunc(d.sending, func(r *reading) bool { return r.ID == p.ID })
	switch t := p.Type; {
	case t == packet.Disconnect, t == packet.Connack && p.Reason != packet.Success:
		return fmt.Errorf("%v with %v", t, p.Reason)
	case t == packet.Connack:
		d.resume(p.SessionPresent)
	case t == packet.Suback && !p.Results[0].Failed():
		f.note(func() { d.subscribed = f.w.tick() })
	case t == packet.Suback:
		return fmt.Errorf("SUBACK with %v", p.Results)
	case t == packet.Publish:
		if p.QoS < 2 || !d.awaiting[p.ID] {
			f.note(func() { d.received[p.Payload]++ })
		}
		if p.QoS == 2 {
			d.awaiting[p.ID] = true
			d.answer(packet.Pubrec, p.ID)
		} else {
			d.answer(packet.Puback, p.ID)
		}
	case t == packet.Pubrel:
		delete(d.awaiting, p.ID)
		d.answer(packet.Pubcomp, p.ID)
	case i < 0, t != packet.Pubcomp && p.Reason.Failed():
		f.w.violate("device %s got %+v", d.id, p)
	case t == packet.Pubrec:
		d.sending[i].released = true
		d.answer(packet.Pubrel, p.ID)
	default:
		f.note(func() { d.sending[i].finished = true })
		d.sending = slices.Delete(d.sending, i, i+1)
	}
	return nil
}

// resume repeats what earlier connections have left unfinished.
func (d *device) resume(present bool) {
	if d.known && !present {
		d.f.w.violate("device %s has lost its session", d.id)
	}
	if d.known = true; d.subscriber && d.subscribed == 0 {
		d.send(mqtttest.Subscribe(d.version, 1, nil, mqtttest.Filter{Filter: "#", Options: packet.Options(d.qos)}))
	}
	for _, r := range d.sending {
		if r.Dup = true; r.released {
			d.answer(packet.Pubrel, r.ID)
		} else {
			d.send(r.Encode(d.version))
		}
	}
}
