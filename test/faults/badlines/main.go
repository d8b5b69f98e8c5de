//go:build linux

// Command badlines runs an edge and its hub in two network namespaces, joined by a slow or filtered line. It
// needs root, and tinyproxy for the cases with a proxy.
//
//	drain   a request each second while a backlog drains at 50 kbit/s and 300 ms, over QUIC, TCP
//	        and a proxy
//	switch  UDP and TCP fail and return in every order during a replay
//	proxy   a right login, a wrong one, and a port that the proxy refuses
//	return  the first replayed message after an outage, at 300 ms
//	rate    the bytes on the wire under `link { rate }`
//	monthly the bytes on the wire under `link { monthly }`, with ten crashes of the edge
//	mtu     the change to TCP when the path begins to drop large UDP packets
//	loss    a backlog beside random loss and throttled UDP, up and down, also without BBR
//	neighbour  what a backlog leaves to another transfer behind a short queue, CoDel and a policer
//	idle    the cost of an idle link on a clean line
//	nat     the cost of an idle link behind a NAT that forgets after 20 s
//	outage  the cost of a long outage
//
//	go run ./test/faults/badlines
//	go run ./test/faults/badlines -cases drain,rate
//	go run ./test/faults/badlines -short
//
// The short form reports times but does not judge them, because they depend on the machine's load.
// It leaves out the cases monthly, idle and outage, which take minutes.
package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	cases    []string
	short    bool
	dir      string
	programs rig.Programs
}

func main() { rig.Main("lines", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("lines")
	c.Timeout = 25 * time.Minute // the case outage takes 17
	c.Choice(&o.cases, "cases", []string{"drain", "switch", "proxy", "return", "rate", "monthly", "mtu", "loss", "neighbour", "idle", "nat", "outage"}, "which cases to run")
	c.BoolVar(&o.short, "short", false, "short form: fewer messages, requests and outages")
	if err := c.Parse(args); err != nil {
		return err
	}
	if o.short {
		o.cases = slices.DeleteFunc(o.cases, func(name string) bool { return name == "monthly" || name == "idle" || name == "outage" })
	}
	if len(o.cases) == 0 {
		return errors.New("the cases monthly, idle and outage have no short form: leave out -short")
	}
	c.NeedsHub = true
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		o.dir, o.programs = dir, p
		cases := map[string]func(context.Context) error{
			"drain": o.drain, "switch": o.switchCarriers, "proxy": o.proxy, "return": o.comeBack, "rate": o.rate, "monthly": o.monthly,
			"mtu": o.mtu, "loss": o.loss, "neighbour": o.neighbour, "idle": o.idle, "nat": o.nat, "outage": o.outage,
		}
		// The cases mostly wait for their lines, so they run side by side.
		return each(o.cases, func(name string) error {
			return rig.Cases("lines", []string{name}, func(string) error { return cases[name](ctx) })
		})
	})
}

// each calls fn for all values concurrently.
func each[T any](values []T, fn func(T) error) error {
	errs := make([]error, len(values))
	var wg sync.WaitGroup
	for i, v := range values {
		wg.Go(func() { errs[i] = fn(v) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// size returns the value for the long or the short form.
func (o *options) size(long, short int) int {
	if o.short {
		return short
	}
	return long
}

// judge prints a time. In the long form it fails if the time exceeds the limit.
func (o *options) judge(what string, took, limit time.Duration) error {
	fmt.Printf("badlines: %s: %v (limit %v)\n", what, took.Round(time.Millisecond), limit)
	if took > limit && !o.short {
		return fmt.Errorf("%s: %v, want at most %v", what, took, limit)
	}
	return nil
}

func median(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}
