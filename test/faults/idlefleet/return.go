//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/tracker"
	"petiole/sync/link"
	"petiole/test/faults/rig"
)

// comeBack runs the case "return": the hub restarts, and all edges reconnect at once. Then it
// measures the hub's CPU time and other costs with those edges connected.
func (o options) comeBack(ctx context.Context, s *rig.Site) error {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	c := &crowd{site: s, overlap: 16}
	defer c.close()
	c.messages.Add(o.backlog)
	if err := c.grow(ctx, o.edges); err != nil {
		return err
	}
	if err := c.await(ctx, "in step", inStep); err != nil {
		return err
	}
	if err := s.Hub.Stop(rig.StopTimeout); err != nil {
		return err
	}
	c.messages.Add(o.backlog)
	err := c.restart(ctx, "a restart")
	if s.Hub == nil { // the hub did not start
		return err
	}
	err = errors.Join(err, c.hubLoad(ctx, o.sample), c.listing(ctx, o.short), c.stateSize(ctx))
	if o.short { // in a short run, do not also kill the hub: idle edges take up to 28 s to notice a crash, which leaves no margin on a busy machine
		return err
	}
	s.Hub.Kill()
	return errors.Join(err, c.restart(ctx, "kill -9"))
}

// outage measures how soon all edges reconnect if the hub starts only when all of them are already
// dialling.
func (o options) outage(ctx context.Context, s *rig.Site) error {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	c := &crowd{site: s}
	defer c.close()
	if err := c.grow(ctx, o.edges); err != nil {
		return err
	}
	s.Hub.Kill()
	if err := c.await(ctx, "disconnected", func(st link.EdgeStatus) bool { return !st.Connected }); err != nil {
		return err
	}
	return c.restart(ctx, "an outage")
}

// inStep reports whether an edge's export runs, and the hub has all of its messages.
func inStep(st link.EdgeStatus) bool { return st.Exports[0].Active && st.Exports[0].LagMsgs == 0 }

// restart starts the hub, and measures how long the edges take to reconnect.
func (c *crowd) restart(ctx context.Context, after string) error {
	began := time.Now()
	if err := c.site.StartHub(); err != nil {
		return err
	}
	back := func(st link.EdgeStatus) bool { return st.Connected && st.Since.After(began) && inStep(st) }
	if err := c.await(ctx, "back", back); err != nil {
		return err
	}
	took := time.Since(began)
	u, err := c.site.Hub.Usage()
	if err != nil {
		return err
	}
	return errors.Join(
		limit(fmt.Sprintf("%d edges linked again after %s", len(c.edges), after), took.Seconds(), 30, "s"),
		limit("hub's processor time until then", u.CPU.Seconds(), 30, "s"),
		// Handshakes leave garbage on the hub's heap, so allow twice the memory of an idle edge.
		limit("hub's resident memory then", float64(u.RSS)/1e6, float64(64+2*idleEdgeKB*len(c.edges)/1000), "MB"))
}

// await waits until the status of every edge satisfies the given predicate at the same time. The
// parameter state describes that condition in error messages.
func (c *crowd) await(ctx context.Context, state string, is func(link.EdgeStatus) bool) error {
	// Asking thousands of edges ten times a second would slow them down. So it goes on from the edge
	// that it waits for, and ends after a whole pass without a wait.
	for i, passed := 0, 0; passed < len(c.edges); {
		if is(c.edges[i].Status()) {
			i, passed = (i+1)%len(c.edges), passed+1
			continue
		}
		passed = 0
		if err := wait(ctx, time.After(100*time.Millisecond)); err != nil {
			return fmt.Errorf("edge %d is not %s: %w: %s", i, state, err, c.edges[i].Status().LastError)
		}
	}
	return nil
}

// hubLoad measures the hub's processor time while the edges are idle.
func (c *crowd) hubLoad(ctx context.Context, over time.Duration) error {
	cores, err := c.hubCores(ctx, over)
	if err != nil {
		return err
	}
	return limit("hub's processor time while they are idle", 100*cores, 100, "% of a core")
}

// listing measures how long the command `hub edges` takes. If busy is true, the time limit is
// extended according to the machine's load.
func (c *crowd) listing(ctx context.Context, busy bool) error {
	began := time.Now()
	out, err := exec.CommandContext(ctx, c.site.Programs.Hub, "edges", "-sd", c.site.HubStore).CombinedOutput()
	took := time.Since(began)
	if err != nil {
		return fmt.Errorf("hub edges: %w: %s", err, out)
	}
	if n := bytes.Count(out, []byte(stream+" to "+hubStream)); n != len(c.edges) {
		return fmt.Errorf("hub edges lists %d of %d edges", n, len(c.edges))
	}
	most := time.Second
	if busy {
		most = rig.Allow(most, c.site.Programs.Hub)
	}
	return limit("hub edges answers in", 1000*took.Seconds(), float64(most.Milliseconds()), "ms")
}

// stateSize measures the size of the key-value bucket in which the hub stores the state of its
// edges. It first waits until the bucket has a key for every edge.
func (c *crowd) stateSize(ctx context.Context) error {
	nc, err := nats.Connect(c.site.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	for {
		var st jetstream.StreamState
		if s, err := js.Stream(ctx, "KV_"+tracker.Bucket); err == nil {
			st = s.CachedInfo().State
		} else if !errors.Is(err, jetstream.ErrStreamNotFound) { // the bucket may not exist yet, because the hub creates it with its first write
			return fmt.Errorf("bucket %s: %w", tracker.Bucket, err)
		}
		if st.Msgs > uint64(len(c.edges)) { // the bucket has one key for the hub itself, so it has every edge once there are more keys than edges
			return limit("the fleet's state in its bucket", float64(st.Bytes)/1000, float64(len(c.edges)+1), "KB")
		}
		if err := wait(ctx, time.After(time.Second)); err != nil {
			return fmt.Errorf("the bucket has %d keys for %d edges: %w", st.Msgs, len(c.edges), err)
		}
	}
}
