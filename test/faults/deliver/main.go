//go:build linux

// Command deliver checks `deliver` with mosquitto_pub and mosquitto_sub, in a set-up like that of docs/reference/deliver.md.
//
// The case "once" sends messages at QoS 2 in both directions, cuts the link, and kills edge and hub while they
// deliver. Each must arrive once and in order. In the case "backlog" a slow subscriber must get a whole backlog,
// and the hub must need little more memory for it than for half of it. With -soak, three nodes, a site and twenty edges
// also run a rule, orders, a bridge, sinks with `remember` and `hub reconcile`, through cuts. A fleet file gives them linger, opening hours and logins.
// Their memory, goroutines, descriptors, disk and completeness logs must level off.
//
//	go run ./test/faults/deliver
//	PETIOLE_FULL=1 go run ./test/faults/deliver   # 20,000 messages, and a backlog of 200,000
package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"petiole/internal/testkit/effort"
	"petiole/test/faults/rig"
)

func main() {
	rig.Main("bridge", func(ctx context.Context, args []string) error {
		var cases []string
		c := rig.NewCommand("bridge")
		c.NeedsHub, c.Timeout = true, 20*time.Minute
		c.Choice(&cases, "cases", []string{"once", "backlog"}, "which cases to run")
		messages := c.Int("messages", effort.Pick(1000, 20_000), "messages in each direction")
		waiting := c.Int("backlog", effort.Pick(10_000, 400_000), "messages in the backlog")
		long := c.Duration("soak", 0, "only run a whole company for this long; an hour or more lets it level off")
		if err := c.Parse(args); err != nil {
			return err
		}
		c.Timeout += *long
		return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
			if *long > 0 {
				return soak(ctx, dir, p, *long)
			}
			return rig.Cases("bridge", cases, func(name string) error {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				s := new(pair)
				defer s.close()
				if err := s.open(ctx, filepath.Join(dir, name), p, max(*waiting/10, 100)); err != nil {
					return err
				}
				if name == "once" {
					return s.once(ctx, *messages)
				}
				return s.backlog(ctx, *waiting)
			})
		})
	})
}

func (s *pair) once(ctx context.Context, messages int) error {
	up := &flow{from: s.edge, to: s.hub, topic: "data/a", filter: "+/data/#", qos: "2"}
	down := &flow{from: s.hub, to: s.edge, topic: "plant/cmd/a", filter: "cmd/#", qos: "2"}
	if err := errors.Join(up.subscribe(ctx), down.subscribe(ctx)); err != nil {
		return err
	}
	rounds := []struct {
		during  *flow
		victims []*server
	}{{up, nil}, {up, []*server{s.hub}}, {down, []*server{s.edge}}, {up, []*server{s.hub, s.edge}}}
	for _, r := range rounds {
		s.line.SetBlackhole(true)
		before, n := r.during.sent, messages/len(rounds)
		if err := errors.Join(up.publish(ctx, n), down.publish(ctx, n)); err != nil {
			return err
		}
		s.line.SetBlackhole(false)
		if err := r.during.await(ctx, before+1, func() {}); err != nil {
			return err
		}
		for _, v := range r.victims {
			v.Kill()
		}
		for _, v := range r.victims {
			if err := v.start(); err != nil {
				return err
			}
		}
	}
	for _, f := range []*flow{up, down} {
		if err := f.publish(ctx, 1); err != nil { // a repeat would precede it
			return err
		}
		if err := f.await(ctx, f.sent, func() {}); err != nil {
			return err
		}
		fmt.Printf("deliver: %d messages on %s have arrived once and in order\n", f.sent, f.filter)
	}
	return nil
}

func (s *pair) backlog(ctx context.Context, messages int) error {
	f := &flow{from: s.edge, to: s.hub, topic: "data/a", filter: "+/data/#", qos: "1", size: 500, slow: true}
	if err := f.subscribe(ctx); err != nil {
		return err
	}
	var peaks [2]int64
	for i, n := range []int{messages / 2, messages} {
		s.line.SetBlackhole(true)
		if err := f.publish(ctx, n); err != nil {
			return err
		}
		s.line.SetBlackhole(false)
		if err := f.await(ctx, f.sent, func() {
			if u, err := s.hub.Usage(); err == nil {
				peaks[i] = max(peaks[i], u.Anon)
			}
		}); err != nil {
			return err
		}
		fmt.Printf("deliver: a backlog of %d has arrived whole, and the hub has needed %d MiB\n", n, peaks[i]>>20)
	}
	if peaks[1] > peaks[0]*5/4+32<<20 {
		return errors.New("the hub's memory grows with the backlog")
	}
	return nil
}
