package cluster

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
)

// till publishes without pause, message IDs or repeats, so each failure and each double shows.
type till struct {
	sent    []string
	longest time.Duration
}

func (t *till) run(r *regions, c *client, stream string) {
	defer c.close()
	for r.busy.Load() {
		sale, began := fmt.Sprint(r.tick()), time.Now()
		m, err := c.request(message{subject: stream + ".till", data: []byte(sale)})
		if err = cmp.Or(err, m.decode(nil)); err != nil {
			r.violate("a publish to %s at %s has failed: %v", stream, c.at, err)
			return
		}
		fmt.Fprintf(c.conn, "PUB %s.plain %d\r\n%s+\r\n", stream, len(sale)+1, sale)
		t.sent, t.longest = append(t.sent, sale, sale+"+"), max(t.longest, time.Since(began))
		c.rest(5 * time.Millisecond)
	}
}

func TestMoveFailsNoPublish(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		acrossRegions(t, plan{seed: 1}, []int{3, 3, 1}, func(r *regions) {
			r.net.SetDelay(5 * time.Millisecond)
			config := streamConfig("TILLS", object{"num_replicas": replicas})
			r.addStream(config)
			tills := make([]till, len(r.machines))
			var selling sync.WaitGroup
			stop := func() {
				r.busy.Store(false)
				selling.Wait()
			}
			defer stop()
			r.busy.Store(true)
			for i, m := range r.machines {
				c := r.clientIn(m)
				selling.Go(func() { tills[i].run(r, c, "TILLS") })
			}
			for _, to := range []string{south, north} {
				r.must("move", r.edit(config, to))
				r.awaitHome("TILLS", to)
			}
			time.Sleep(2500 * time.Millisecond) // south gives up the subjects meanwhile
			stop()
			var sent, stored []string
			for i, till := range tills {
				if sent = append(sent, till.sent...); till.longest > 500*time.Millisecond {
					r.violate("a publisher at %s has waited %v", r.machines[i].name, till.longest)
				}
			}
			r.until("the last plain publishes", func() bool { return len(r.read("TILLS")) >= len(sent) })
			for _, data := range r.read("TILLS") {
				stored = append(stored, string(data))
			}
			slices.Sort(sent)
			if slices.Sort(stored); !slices.Equal(sent, stored) || len(r.recorded()) > 0 {
				r.violate("%d messages were sent, and %d are stored; events: %v", len(sent), len(stored), r.recorded())
			}
		})
	}
}

func TestMoveThereAndBack(t *testing.T) {
	acrossRegions(t, plan{seed: 1}, []int{3, 3}, func(r *regions) {
		queue, memory := r.addLedger("QUEUE", object{"retention": "workqueue"}), r.addLedger("RAM", object{"storage": "memory", "num_replicas": 2})
		configs := []object{r.sales.config, queue.config, memory.config, streamConfig(bucket, nil), streamConfig("EMPTY", nil), streamConfig("ALONE", object{"num_replicas": 1})}
		mirror := func(name string) object {
			return streamConfig(name, object{"mirror": object{"name": "SALES"}, "subjects": nil, "duplicate_window": 0, "num_replicas": 1})
		}
		configs = append(configs, mirror("ALONG"))
		for _, config := range configs[3:] {
			r.addStream(config)
		}
		r.addStream(placed(mirror("STAYS"), south))
		r.jobs = append(r.jobs, job{20 * time.Millisecond, r.keys.operate}, job{20 * time.Millisecond, r.keys.operate})
		stop := r.startTraffic()
		defer stop()
		for _, to := range []string{south, north} {
			for _, config := range configs {
				config["placement"] = object{"tags": []string{"region:" + to}}
				r.must("move", r.call(south, fmt.Sprint("STREAM.UPDATE.", config["name"]), config, nil))
			}
			for _, config := range configs {
				r.awaitHome(config["name"].(string), to)
			}
			var info api.StreamInfo
			r.must("info", r.call(north, "STREAM.INFO.SALES", nil, &info))
			if info.Cluster.Name != to || info.Cluster.Desired != nil || info.Config.Placement.Tags[0] != "region:"+to {
				r.violate("after the move to %s: %+v, %+v", to, info.Cluster, info.Config.Placement)
			}
		}
		stop()
		r.audit(north)
		for _, name := range []string{"ALONG", "STAYS"} {
			r.until("the mirror "+name, func() bool { return reflect.DeepEqual(r.read(name), r.read("SALES")) })
		}
		r.keys.audit(r.read(bucket), &r.audited)
		if n := r.logged("join log") + r.logged("is damaged") + r.logged("level=ERROR") + r.logged("needs attention"); n > 0 {
			r.violate("the groups were not simply founded on the copies: %d lines of the log", n)
		}
	})
}

// Each node's copy is the source's state at the halt, and survives a power cut from the give on.
func TestMoveCopiesEqualTheSource(t *testing.T) {
	acrossRegions(t, plan{seed: 1}, []int{3, 3}, func(r *regions) {
		stop := r.startTraffic()
		defer stop()
		given := r.after("give", func() {
			r.cutBoth()
			for _, m := range r.in(south) {
				m.proc.end(true)
			}
		})
		r.must("move", r.edit(r.sales.config, south))
		given()
		stop()
		for _, m := range r.machines {
			m.powerCut()
		}
		wiped := r.in(north)[2]
		wiped.wipe()
		for _, m := range r.machines {
			m.heal()
		}
		r.until("a snapshot of the halted stream", func() bool {
			c := wiped.proc.node.Cluster.CopyOf(keyOf("SALES"))
			return c != nil && c.Move.Halted()
		})
		r.watch(2*time.Second, 0)
		sums := map[[32]byte]bool{}
		for _, m := range r.machines {
			_, sum, err := m.proc.engine.AllReplicated()[0].Digest()
			r.must("digest", err)
			sums[sum] = true
		}
		if len(sums) != 1 {
			r.violate("the replicas and copies have %d digests", len(sums))
		}
		r.in(south)[0].wipe() // it joins as a new replica
		r.heal()
		r.audit(south)
	})
}

// wipe turns a machine off, and gives it an empty disk.
func (m *machine) wipe() {
	m.powerCut()
	m.putBack(nil)
}

func (m *machine) putBack(image map[string][]byte) {
	var err error
	m.harmed = true
	m.disk, err = m.disk.Restore(image, m.w.Uint64())
	m.w.must("replace the disk of "+m.name, err)
}

// After each step, each node or a whole cluster loses power, or the gateway is cut in one direction.
func TestMoveOutlastsFaults(t *testing.T) {
	const faults = 10
	for i, step := range []string{"depart", "arrive", "accepted", "halt", "give", "take", "leave"} {
		t.Run(step, func(t *testing.T) {
			acrossRegions(t, plan{seed: 7 * uint64(i)}, []int{3, 3}, func(r *regions) {
				from, to := north, south
				for _, fault := range effort.Pick([]int{[]int{0, 3, 8, 0, 9, 3, 6}[i]}, r.Perm(faults)) {
					r.moveWithFault(from, to, step, fault)
					from, to = to, from
				}
			})
		})
	}
}

func (r *regions) moveWithFault(from, to, step string, fault int) {
	r.logf("A MOVE TO %s WITH FAULT %d", to, fault)
	stop := r.startTraffic()
	defer stop()
	source := slices.DeleteFunc(r.byRole("SALES"), func(m *machine) bool { return m.cluster != from })
	var victims []*machine
	if fault < 8 {
		victims = append(slices.Collect(slices.Chunk(slices.Concat(source, r.in(to)), 1)), source, r.in(to))[fault]
	}
	struck := r.after(step, func() {
		for _, m := range victims {
			m.proc.end(true)
		}
		if fault == 8 {
			r.cut(from, to)
		} else if fault == 9 {
			r.cut(to, from)
		}
	})
	r.logf("client: move: %v", r.edit(r.sales.config, to)) // the fault may take the response
	struck()
	for _, m := range victims {
		m.powerCut()
	}
	r.watch(3*time.Second, 1)
	given := step == "give" || step == "take" || step == "leave"
	if len(victims) == 1 && !given || fault >= 7 && !given {
		r.until("a cluster that serves", func() bool { return len(r.serving("SALES")) == 1 })
	}
	r.heal()
	r.watch(time.Second, 1)
	stop()
	r.until("the outcome", func() bool { return source[0].proc.node.Cluster.State().Move(keyOf("SALES")).In(meta.Over) })
	if mv := source[0].proc.node.Cluster.State().Move(keyOf("SALES")); mv.Failure != nil && len(mv.Targets) == 0 { // a node of the target was off
		r.awaitHome("SALES", from)
		r.must("move again", r.edit(r.sales.config, to))
	}
	r.audit(to)
}

// slowLine keeps the copies from ever being within a second.
func (r *regions) slowLine(d time.Duration) {
	for _, a := range r.in(north) {
		for _, b := range r.in(south) {
			r.net.Slow(a.name, b.name, d)
		}
	}
}

func TestMoveHoldsNoMQTTPublisher(t *testing.T) {
	acrossRegions(t, plan{mqtt: true}, []int{1, 1}, func(r *regions) {
		before := len(r.read("SALES"))
		publish := func() {
			for _, m := range r.machines {
				conn, err := r.net.Host("devices").Dial(context.Background(), m.name+mqttPort)
				r.must("dial", err)
				defer conn.Close()
				if reason := mqtttest.Dial(r.t, conn, packet.V5, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "SALES/a", QoS: 1}); reason != packet.Success {
					r.violate("a client of %s gets %v", m.cluster, reason)
				}
			}
		}
		r.after("accepted", func() { r.slowLine(1100 * time.Millisecond) })
		r.must("move", r.edit(r.sales.config, south))
		r.until("the copy", func() bool {
			c := r.in(south)[0].proc.node.Cluster.CopyOf(keyOf("SALES"))
			return c != nil && !c.Empty
		})
		publish()
		for _, m := range r.machines {
			if got := m.status().Moves; len(got) != 1 || got[0].From != north || got[0].To != south || got[0].Stage != admin.MoveCopying || got[0].Bytes == 0 {
				r.violate("%s shows %+v", m.cluster, got)
			}
		}
		halted := r.after("halt", func() { r.slowLine(300 * time.Millisecond) })
		r.slowLine(0)
		halted()
		publish()
		r.slowLine(0)
		r.awaitHome("SALES", south)
		if publish(); len(r.read("SALES")) != before+6 {
			r.violate("%d of 6 messages are stored", len(r.read("SALES"))-before)
		}
	})
}
