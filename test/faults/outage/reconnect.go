//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// Time limits for the variants that measure how fast the edge reconnects.
const reconnectP95 = 2500 * time.Millisecond

// relayDelays are the one-way network delays to measure with. The longer one is a fallback for a
// busy machine, whose own latency then matters less.
var relayDelays = []time.Duration{75 * time.Millisecond, 300 * time.Millisecond}

// trickle is a slow, continuous flow of publishes that can be paused.
type trickle struct {
	site   *rig.Site
	ledger *rig.Ledger
	gate   rig.Gate
}

func startTrickle(ctx context.Context, s *rig.Site) (*trickle, error) {
	if err := s.CreateStream(ctx, rowsStream, "rows.>"); err != nil {
		return nil, err
	}
	t := &trickle{site: s, ledger: rig.NewLedger()}
	tick := time.NewTicker(5 * time.Millisecond)
	crew := &rig.Crew{Loads: []*rig.Load{{
		URL: s.EdgeURL(), Prefix: "rows.", Publisher: 1, Window: 8, Ledger: t.ledger, Rows: &rig.Endless{Seed: 3},
		Pace: func(ctx context.Context) error {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return ctx.Err()
			}
			return t.gate.Pass(ctx)
		},
	}}}
	go func() {
		_ = crew.Through(ctx) // ignore the error: the publishers run until ctx ends
		tick.Stop()
	}()
	t.gate.Open(math.MaxInt)
	return t, nil
}

// settle pauses the publishes until the hub holds all messages, and returns their number.
func (t *trickle) settle(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	t.gate.Close()
	for {
		sent := t.ledger.Sent()
		if err := t.ledger.WaitAcknowledged(ctx, sent); err != nil {
			return 0, err
		}
		if t.ledger.Sent() == sent {
			break
		}
	}
	n, _, err := rig.StreamLastAt(ctx, t.site.EdgeURL(), rowsStream)
	if err != nil {
		return 0, err
	}
	return n, t.site.WaitHub(ctx, hubRowsStream, n)
}

// restart stops the hub, waits for the duration outage, calls the function starting, and starts the
// hub again. It returns the time at which the hub listened for edges again, and the time at which
// it stored its first new message.
func (t *trickle) restart(ctx context.Context, outage time.Duration, starting func()) (listening, stored time.Time, err error) {
	s := t.site
	held, err := t.settle(ctx)
	if err != nil {
		return listening, stored, err
	}
	s.Hub.Kill()
	t.gate.Open(math.MaxInt)
	select {
	case <-time.After(outage):
	case <-ctx.Done():
		return listening, stored, ctx.Err()
	}
	starting()
	if s.Hub, err = rig.Start("hub", filepath.Join(s.Dir, "hub.log"), s.Programs.Hub, "-c", filepath.Join(s.Dir, "hub.conf")); err != nil {
		return listening, stored, err
	}
	if listening, err = waitUDP(ctx, s.Hub, s.LinkAddr); err != nil {
		return listening, stored, err
	}
	if err := rig.WaitReady(s.Hub, s.HubAddr, rig.StartTimeout); err != nil {
		return listening, stored, err
	}
	nc, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return listening, stored, err
	}
	defer nc.Close()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := listening.Add(time.Minute); time.Now().Before(end); {
		n, _, err := rig.StreamLast(ctx, nc, hubRowsStream)
		if err != nil {
			return listening, stored, err
		}
		if n > held {
			return listening, time.Now(), nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return listening, stored, ctx.Err()
		}
	}
	return listening, stored, fmt.Errorf("nothing was replayed within a minute of the hub's listening again; it still holds %d messages", held)
}

// verify compares edge and hub at the end.
func (t *trickle) verify(ctx context.Context) error {
	if _, err := t.settle(ctx); err != nil {
		return err
	}
	var edge, hub rig.Copy
	if err := errors.Join(
		edge.Update(ctx, t.site.EdgeURL(), rowsStream, true),
		hub.Update(ctx, t.site.HubURL(), hubRowsStream, true)); err != nil {
		return err
	}
	for _, v := range []rig.Verdict{
		t.ledger.CheckCopy("stream "+hubRowsStream+" at the hub", hub.Held),
		rig.Compare("stream "+hubRowsStream+" at the hub against the edge's", edge.Held, hub.Held),
	} {
		fmt.Println(" ", v)
		if !v.OK() {
			return errors.New("the hub does not hold what the edge acknowledged")
		}
	}
	return nil
}

// reconnect restarts the hub repeatedly. It measures the time from when the hub listens for edges
// until it stores the first message.
func (o options) reconnect(ctx context.Context, s *rig.Site) error {
	s.Exports = s.Exports[:1]
	if err := s.Prepare(); err != nil {
		return err
	}
	if err := errors.Join(s.StartHub(), s.StartEdge()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t, err := startTrickle(ctx, s)
	if err != nil {
		return err
	}
	var took []time.Duration
	for i := range o.restarts {
		// Vary the outage's length, to hit every phase of the edge's retries.
		listening, stored, err := t.restart(ctx, 200*time.Millisecond+time.Duration(rand.IntN(3000))*time.Millisecond, func() {})
		if err != nil {
			return fmt.Errorf("restart %d: %w", i+1, err)
		}
		took = append(took, stored.Sub(listening))
	}
	if err := t.verify(ctx); err != nil {
		return err
	}
	_, p95 := report(fmt.Sprintf("%d hub restarts, hub listening to first replayed message", o.restarts), took)
	if p95 > reconnectP95 {
		if limit := rig.Allow(reconnectP95, s.Programs.Edge); p95 > limit {
			return fmt.Errorf("p95 is %v, the limit %v", p95, limit.Round(time.Millisecond))
		}
	}
	return nil
}

// roundTrips runs the variant rtt: over a network with delay, it measures the time from the
// restarted hub's first packet to its first stored message.
func (o options) roundTrips(ctx context.Context, s *rig.Site) error {
	s.Exports = s.Exports[:1]
	relay, err := relayed(s)
	if err != nil {
		return err
	}
	defer relay.Close()
	var answered atomic.Int64 // when the relay first forwarded a packet from the hub, in Unix nanoseconds
	relay.OnDown(func(int) { answered.CompareAndSwap(0, time.Now().UnixNano()) })
	if err := errors.Join(s.StartHub(), s.StartEdge()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t, err := startTrickle(ctx, s)
	if err != nil {
		return err
	}
	for i, delay := range relayDelays {
		relay.SetDelay(delay)
		if err = o.roundTripsAt(ctx, t, delay, &answered); !errors.Is(err, errFar) {
			break
		}
		if i < len(relayDelays)-1 {
			fmt.Printf("  again, with a longer way: %v\n", err)
		}
	}
	return errors.Join(err, t.verify(ctx))
}

// errFar says that the edge needed too many network round trips before it resumed sending its
// backlog.
var errFar = errors.New("too many round trips")

// roundTripsAt measures with the given one-way delay. answered is the time when the relay first
// forwarded a packet from the hub.
func (o options) roundTripsAt(ctx context.Context, t *trickle, delay time.Duration, answered *atomic.Int64) error {
	var took []time.Duration
	for i := range o.rttRuns {
		// Keep the hub down for longer than the edge's idle timeout, so that the hub's first packet
		// belongs to a new connection.
		listening, stored, err := t.restart(ctx, 12*time.Second+time.Duration(rand.IntN(1000))*time.Millisecond, func() { answered.Store(0) })
		if err != nil {
			return fmt.Errorf("restart %d: %w", i+1, err)
		}
		// The relay reports a packet when it forwards it, so subtract the delay to get the time
		// when the hub sent it.
		first := time.Unix(0, answered.Load()).Add(-delay)
		took = append(took, stored.Sub(first))
		fmt.Printf("  the hub listens; its first answer after %v; the first message stored %v after that\n",
			first.Sub(listening).Round(time.Millisecond), stored.Sub(first).Round(time.Millisecond))
	}
	rttLimit := 2*delay*5/2 + 20*time.Millisecond
	p50, p95 := report(fmt.Sprintf("%d hub restarts at a round trip of %v, hub's first answer to first message stored", o.rttRuns, 2*delay), took)
	// Check only the median. An extra round trip in the protocol would show in every restart,
	// whereas a single restart may be late because the machine is busy.
	if p50 > rttLimit {
		return fmt.Errorf("%w: p50 is %v, the limit %v (2.5 round trips and 20 ms)", errFar, p50, rttLimit)
	}
	if o.rttRuns >= 20 && p95 > rttLimit {
		return fmt.Errorf("%w: p95 is %v, the limit %v (2.5 round trips and 20 ms)", errFar, p95, rttLimit)
	}
	return nil
}

// report prints the distribution and returns its median and 95th percentile.
func report(what string, took []time.Duration) (p50, p95 time.Duration) {
	s := slices.Sorted(slices.Values(took))
	at := func(q float64) time.Duration {
		return s[min(len(s)-1, int(math.Ceil(q*float64(len(s))))-1)].Round(100 * time.Microsecond)
	}
	fmt.Printf("  %s: p50 %v, p95 %v, longest %v\n", what, at(0.5), at(0.95), at(1))
	return at(0.5), at(0.95)
}

// waitUDP waits until the kernel's socket table shows a UDP socket that is bound to addr.
func waitUDP(ctx context.Context, p *rig.Process, addr string) (time.Time, error) {
	ap, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	suffix := fmt.Sprintf(":%04X", ap.Port())
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(rig.StartTimeout); time.Now().Before(end); {
		for _, table := range []string{"/proc/net/udp", "/proc/net/udp6"} {
			bound, err := boundIn(table, suffix)
			if err != nil {
				return time.Time{}, err
			}
			if bound {
				return time.Now(), nil
			}
		}
		select {
		case <-tick.C:
		case <-p.Done():
			return time.Time{}, fmt.Errorf("the hub ended with status %d: %s", p.ExitCode(), p.Log(1500))
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
	return time.Time{}, fmt.Errorf("the hub does not listen on UDP %s after %v", addr, rig.StartTimeout)
}

// boundIn reports whether a socket table in /proc, such as /proc/net/udp, has a local address with
// the given port suffix.
func boundIn(table, suffix string) (bool, error) {
	f, err := os.Open(table)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		if fields := strings.Fields(s.Text()); len(fields) > 2 && strings.HasSuffix(fields[1], suffix) {
			return true, nil
		}
	}
	return false, nil
}
