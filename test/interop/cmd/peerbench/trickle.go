package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

// The cases here measure what each message of a trickle costs an edge. They need root.

const (
	prefixTrickle = "trickle-"
	salePause     = 2 * time.Second
	trickleWarmUp = 10 * time.Second

	metricLine    = "line"
	metricDisk    = "edge's disk"
	metricEdgeCPU = "edge's CPU"
)

// cell is one server's set-up and load. Cases that have the same cell share its measurement.
type cell struct {
	peer  string
	pause time.Duration // between two messages
	sale  bool          // the messages are sales with an ID, not MQTT readings
	qos   uint8

	always                      bool // nats-server syncs before it acknowledges
	linger, tcp, lazytime, aged bool // only for Petiole
}

func trickleBenches() (all []benchCase) {
	add := func(name string, cells ...cell) {
		all = append(all, benchCase{name: prefixTrickle + name, trickle: cells})
	}
	for _, load := range []cell{{pause: time.Second / 10}, {pause: time.Second / 10, qos: 1}, {pause: time.Second / 100}, {pause: salePause, qos: 1, sale: true}} {
		own, leaf, syncing, bridge := load, load, load, load
		own.peer, leaf.peer, syncing.peer, syncing.always, bridge.peer = peerPetiole, peerNATS, peerNATS, true, peerMosquitto
		name := fmt.Sprintf("%d-qos%d", time.Second/load.pause, load.qos)
		if load.sale {
			tcp := own
			name, tcp.tcp = "sale", true
			add("sale-tcp", tcp, leaf, bridge)
		}
		for _, suffix := range []string{"", "-linger"} {
			own.linger = suffix != ""
			lazy, aged := own, own
			lazy.lazytime, aged.aged = true, true
			add(name+suffix, own, leaf, bridge)
			add(name+suffix+"-always", own, syncing)
			if load.pause >= time.Second/10 {
				add(name+suffix+"-lazytime", lazy)
			}
			if name == "10-qos0" {
				add(name+suffix+"-aged", aged)
			}
		}
	}
	return all
}

// measureTrickles runs the cells of the chosen cases side by side. They all measure at the same
// time, so that no set-up disturbs a measurement.
func (r *report) measureTrickles(ctx context.Context, o *options, binaries map[string]string, work string) {
	ctx, cancel := context.WithTimeout(ctx, 2*o.trickle+15*time.Minute)
	defer cancel()
	chosen := slices.DeleteFunc(trickleBenches(), func(c benchCase) bool { return !o.run.MatchString(c.name) })
	sites := map[cell]*trickleSite{}
	for _, c := range chosen {
		for _, one := range c.trickle {
			if sites[one] == nil && (slices.Contains(o.peers, one.peer) || one.peer == peerMosquitto && slices.Contains(o.peers, peerNATS)) {
				fmt.Fprintf(os.Stderr, "%s %s: starting\n", c.name, one.peer)
				s := &trickleSite{cell: one, o: o}
				sites[one], s.err = s, s.open(ctx, binaries[one.peer], work)
			}
		}
	}
	for _, step := range []func(*trickleSite, context.Context) error{(*trickleSite).age, (*trickleSite).measure} {
		var wg sync.WaitGroup
		for _, s := range sites {
			if s.err == nil {
				wg.Go(func() { s.err = step(s, ctx) })
			}
		}
		wg.Wait()
	}
	for _, s := range sites {
		s.err = errors.Join(s.err, s.close())
	}
	for _, c := range chosen {
		for _, one := range c.trickle {
			if s := sites[one]; s != nil && s.err != nil {
				r.Failures = append(r.Failures, fmt.Sprintf("%s on %s: %v", c.name, s.peer, s.err))
			} else if s != nil {
				r.Samples = append(r.Samples, sample{c.name, s.peer, s.metrics})
			}
		}
	}
}

// measure counts what the trickle costs, and checks that the hub has got all of it.
func (s *trickleSite) measure(ctx context.Context) error {
	// The pause keeps the cells out of step.
	if err := errors.Join(rig.Pause(ctx, rand.N(salePause)), s.drip(ctx, int(trickleWarmUp/s.pause))); err != nil {
		return err
	}
	n := int(s.o.trickle / s.pause)
	before, err1 := s.costs()
	began := time.Now()
	err2 := s.drip(ctx, n)
	took := time.Since(began)
	after, err3 := s.costs()
	for i := range after {
		after[i].Value = (after[i].Value - before[i].Value) / float64(n)
		if after[i].Name == metricDisk {
			after[i].Value += s.checkpointShare
		}
	}
	s.metrics = slices.Concat(after, s.metrics, []metric{{"pace", "msg/s", "", float64(n) / took.Seconds()}})
	return errors.Join(err1, err2, err3, s.awaitHub(ctx))
}

// drip publishes n messages. It never catches up with a burst, whose messages would share their costs.
func (s *trickleSite) drip(ctx context.Context, n int) error {
	for due := time.Now(); n > 0; n-- {
		err := s.publish(ctx, 1)
		wait := max(time.Until(due.Add(s.pause)), s.pause/2)
		due = time.Now().Add(wait)
		if err := errors.Join(err, rig.Pause(ctx, wait)); err != nil {
			return err
		}
	}
	return nil
}

// costs returns the totals so far. It syncs first, so that the writes of a server that never syncs count too.
func (s *trickleSite) costs() ([]metric, error) {
	up, down, err1 := s.line.Bytes()
	cpu, err2 := s.edge.cpu()
	err3 := rig.Tool("sync", "--file-system", s.disk.MountPoint)
	written, err4 := s.disk.Written()
	return []metric{
		{metricLine, "B/msg", "less", float64(up + down)},
		{metricDisk, "B/msg", "less", float64(written)},
		{metricEdgeCPU, "us/msg", "less", float64(cpu.Microseconds())},
	}, errors.Join(err1, err2, err3, err4)
}
