package storage

import (
	"flag"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

var flagSessions = flag.Int("sessions", 0, "number of MQTT sessions whose cost TestMQTTScale compares with that of a tenth; it retains ten topics for each")

func TestMQTTScale(t *testing.T) {
	if *flagSessions == 0 {
		t.Skip("measures processor time; run it with -sessions 10000")
	}
	for _, c := range []struct {
		name string
		n    int
		cost func(*testing.T, int) (time.Duration, int64)
	}{{"sessions", *flagSessions, sessionsCost}, {"retained", 10 * *flagSessions, retainedCost}} {
		t.Run(c.name, func(t *testing.T) {
			cpu, memory := c.cost(t, c.n/10)
			moreCPU, moreMemory := c.cost(t, c.n)
			t.Logf("%d: %v and %d KiB; %d: %v and %d KiB", c.n/10, cpu, memory>>10, c.n, moreCPU, moreMemory>>10)
			if moreCPU > 12*cpu || moreMemory > 12*memory {
				t.Error("ten times as many cost more than twelve times as much")
			}
		})
	}
}

// used returns the processor time of the process so far, and its live heap.
func used(t *testing.T) (time.Duration, int64) {
	var mem runtime.MemStats
	var usage syscall.Rusage
	runtime.GC()
	runtime.GC() // pools keep their buffers for one collection
	runtime.ReadMemStats(&mem)
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), int64(mem.HeapAlloc)
}

// retainedCost retains topics and cuts the power. A client then reads all with one filter, and a
// hundredth of them with one filter each.
func retainedCost(t *testing.T, topics int) (cpu time.Duration, memory int64) {
	withMQTT(t, 1, func(n *mqttNode) {
		site := func(i int) string { return "site/" + strconv.Itoa(i) }
		cpuBefore, memoryBefore := used(t)
		c := n.dial(mqtttest.Connect{}, false)
		for i := range topics {
			c.Publish(mqtttest.Message{Topic: site(i) + "/state", Payload: "running", QoS: 1, Retain: true})
		}
		synctest.Wait()
		_, memory = used(t)
		n.check(n.e.Checkpoint())
		n.restart()
		c = n.dial(mqtttest.Connect{}, false)
		c.Subscribe("site/#", 1)
		for i := range topics {
			n.equal("topic", c.Receive().Topic, site(i)+"/state")
		}
		for i := 0; i < topics; i += 100 {
			c.Subscribe(site(i)+"/#", 0)
			n.equal("topic", c.Receive().Topic, site(i)+"/state")
		}
		cpu, _ = used(t)
		cpu, memory = cpu-cpuBefore, memory-memoryBefore
	})
	return cpu, memory
}

// sessionsCost connects sessions that each have a topic of their own and a common one. They get
// messages while connected, and after a power cut. The cost includes the clients.
func sessionsCost(t *testing.T, sessions int) (cpu time.Duration, memory int64) {
	withMQTT(t, 1, func(n *mqttNode) {
		clients := make([]*mqtttest.Client, sessions)
		connect := func() {
			for i := range clients {
				clients[i] = mqtttest.New(n.T, n.pipe(), packet.V5)
				clients[i].Send(lasting(strconv.Itoa(i), 3600).Encode(packet.V5))
			}
			for _, c := range clients {
				n.equal("CONNACK", c.Expect(packet.Connack).Reason, packet.Success)
			}
		}
		publish := func() {
			n.publish("all", "all")
			c := n.dial(mqtttest.Connect{}, false)
			for i := range clients {
				c.Publish(mqtttest.Message{Topic: "one/" + strconv.Itoa(i), Payload: "one", QoS: 1})
			}
		}
		receive := func() {
			for _, c := range clients {
				n.equal("payloads", c.Receive().Payload+c.Receive().Payload, "allone")
			}
		}
		cpuBefore, memoryBefore := used(t)
		connect()
		for i, c := range clients {
			c.SubscribeAll(nil, mqtttest.Filter{Filter: "all", Options: 1}, mqtttest.Filter{Filter: "one/" + strconv.Itoa(i), Options: 1})
		}
		publish()
		receive()
		synctest.Wait()
		_, memory = used(t)
		n.check(n.e.Checkpoint())
		time.Sleep(6 * time.Second) // the last acknowledgements are written
		n.restart()
		publish()
		connect()
		receive()
		cpu, _ = used(t)
		cpu, memory = cpu-cpuBefore, memory-memoryBefore
	})
	return cpu, memory
}
