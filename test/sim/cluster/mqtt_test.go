package cluster

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
	"petiole/storage"
)

// Devices publish and subscribe at QoS 1 and 2 while faults strike. Streams and subscribers also
// arrive during the faults. Each must get all messages that were first sent after it was confirmed, and
// none twice at QoS 2.
func TestMQTT(t *testing.T) {
	kinds := []string{"powercut", "blackout", "kill", "restart", "partition", "partition", "pause", "slow", "operator"}
	if *flagFaults != "" {
		kinds = faultsOf(t, 0)
	}
	few := uint64(2)
	if testing.Short() {
		few = 1
	}
	eachSeed(t, few, func(seed uint64) counts {
		return simulate(t, plan{seed: seed, nodes: 3, mqtt: true, mqttReplicas: []int{0, 0, 1, 3}[seed%4]}, func(w *world) {
			ctx, cancel := context.WithCancel(context.Background())
			f := &factory{w: w, ctx: ctx, created: map[string]int64{}}
			defer f.running.Wait()
			defer cancel()
			f.run(kinds)
		})
	})
}

// factory is the model of the MQTT clients: what they have sent, and who must get it.
type factory struct {
	w       *world
	ctx     context.Context
	running sync.WaitGroup

	mu       sync.Mutex
	devices  []*device
	readings []*reading
	created  map[string]int64 // the tick at which a stream's creation was confirmed
}

// factoryStreams lists the streams. Each captures the topics below its name.
var factoryStreams = []string{"LOG", "LATE"}

// reading is a published message. Its payload is unique.
type reading struct {
	mqtttest.Message
	sent     int64 // the tick before the first attempt
	released bool  // the publisher has its PUBREC
	finished bool  // the publisher has its PUBACK or PUBCOMP
}

func (f *factory) note(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *factory) newReading(d *device, id uint16) *reading {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := mqtttest.Message{Topic: factoryStreams[d.IntN(2)] + "/" + d.id, Payload: fmt.Sprint(len(f.readings)), QoS: d.qos, ID: id}
	r := &reading{Message: m, sent: f.w.tick()}
	f.readings = append(f.readings, r)
	return r
}

// add starts a device after a delay.
func (f *factory) add(id string, qos byte, delay time.Duration) {
	d := &device{
		Rand: rand.New(rand.NewPCG(f.w.Uint64(), 0)), f: f, id: id, version: []packet.Version{packet.V311, packet.V5}[f.w.IntN(2)],
		qos: qos, subscriber: strings.HasPrefix(id, "office"), awaiting: map[uint16]bool{}, received: map[string]int{},
	}
	f.note(func() { f.devices = append(f.devices, d) })
	f.running.Go(func() {
		time.Sleep(delay)
		d.run(f.ctx)
	})
}

// create tries to create a stream.
func (f *factory) create(c *client, name string, replicas int) error {
	err := c.call("STREAM.CREATE."+name, object{"name": name, "subjects": []string{name + ".>"}, "num_replicas": replicas}, nil)
	if err == nil {
		f.note(func() { f.created[name] = f.w.tick() })
	}
	return err
}

func (f *factory) run(kinds []string) {
	w := f.w
	w.await("creation", func(c *client) error { return f.create(c, "LOG", 3) })
	w.busy.Store(true)
	f.add("press1", 1, 0)
	f.add("press2", 2, 0)
	for qos := byte(1); qos <= 2; qos++ { // in some runs no session subscribes until the faults have begun
		f.add(fmt.Sprint("office", qos), qos, time.Duration(w.IntN(2))*w.upTo(20*time.Second))
	}
	c, delay := w.newClient(), w.upTo(20*time.Second)
	f.running.Go(func() {
		defer c.close()
		replicas := 1 + 2*c.IntN(2)
		for time.Sleep(delay); f.ctx.Err() == nil && f.create(c, "LATE", replicas) != nil; {
			c.rest(time.Second)
		}
		for ; w.busy.Load(); c.rest(4 * time.Second) {
			c.call("STREAM.LEADER.STEPDOWN."+[]string{"LOG", api.MQTTQueue}[c.IntN(2)], nil, nil)
		}
	})
	time.Sleep(time.Second + w.upTo(2*time.Second))
	w.trouble(kinds)
	w.trouble(kinds)
	w.heal()
	time.Sleep(w.upTo(3 * time.Second))
	w.busy.Store(false)

	w.await("the devices", func(*client) error { return f.settled() })
	replicas := cmp.Or(w.mqttReplicas, 3)
	w.await("equal replicas", func(*client) error { return w.compare(api.MQTTQueue, replicas) })
	w.await("an empty queue", func(c *client) error { // so no duplicate is still to come
		var info api.StreamInfo
		if err := c.call("STREAM.INFO."+api.MQTTQueue, nil, &info); err != nil || info.State.Msgs > 0 || info.Config.Replicas != replicas {
			return fmt.Errorf("it has %d messages and %d replicas: %v", info.State.Msgs, info.Config.Replicas, err)
		}
		return nil
	})
	for _, name := range factoryStreams {
		w.await("the messages of "+name, func(*client) error { return f.auditStream(name) })
	}
	f.auditSubscribers()
}

// settled returns nil if all messages are acknowledged, and have reached the subscribers.
func (f *factory) settled() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.created) < len(factoryStreams) {
		return fmt.Errorf("the streams are %v", f.created)
	}
	for _, d := range f.devices {
		if d.subscriber && d.subscribed == 0 {
			return fmt.Errorf("%s has no subscription", d.id)
		}
		for _, r := range f.readings {
			switch {
			case !r.finished:
				return fmt.Errorf("message %s on %s is not acknowledged", r.Payload, r.Topic)
			case d.subscriber && r.sent > d.subscribed && d.received[r.Payload] == 0:
				return fmt.Errorf("%s lacks message %s on %s", d.id, r.Payload, r.Topic)
			}
		}
	}
	return nil
}

func (f *factory) auditSubscribers() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.readings {
		for _, d := range f.devices {
			if n := d.received[r.Payload]; n > 1 && min(d.qos, r.QoS) == 2 {
				f.w.violate("%s got message %s %d times", d.id, r.Payload, n)
			}
		}
	}
	f.w.audited.Acked = len(f.readings)
}

// auditStream compares a stream with the readings. It returns an error while it cannot read the stream.
func (f *factory) auditStream(name string) error {
	s, ok := f.w.byRole(name)[0].proc.engine.StreamOf(broker.GlobalAccount, name)
	if !ok || !s.Leading() {
		return fmt.Errorf("%s has no leader", name)
	}
	stored := map[string]int{}
	if err := s.Range(1, func(m storage.Message) bool {
		stored[string(m.Data)]++
		return true
	}); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.readings {
		if n := stored[r.Payload]; n == 0 && r.sent > f.created[name] && strings.HasPrefix(r.Topic, name) || n > 1 && r.QoS == 2 {
			f.w.violate("%s has message %s with QoS %d %d times", name, r.Payload, r.QoS, n)
		}
	}
	f.w.audited.Found += len(stored)
	return nil
}
