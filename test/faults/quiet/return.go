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

	"petiole/hub/edges"
	"petiole/test/faults/rig"
)

// comeBack is the case "return": the hub restarts, and all edges link again at once. Then it
// measures what the fleet costs the hub.
func (o options) comeBack(ctx context.Context, s *rig.Site) error {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	c := &crowd{site: s, overlap: 16}
	defer c.close()
	if err := c.grow(ctx, o.edges); err != nil {
		return err
	}
	if err := s.Hub.Stop(rig.StopTimeout); err != nil {
		return err
	}
	if err := c.restart(ctx, "a restart"); err != nil {
		return err
	}
	costs := errors.Join(c.hubLoad(ctx, o.sample), c.listing(ctx), c.stateSize(ctx))
	s.Hub.Kill()
	return errors.Join(costs, c.restart(ctx, "kill -9 and an outage"))
}

// restart starts the hub when all edges have noticed that it is gone, and times their return.
func (c *crowd) restart(ctx context.Context, after string) error {
	if err := c.await(ctx, 0); err != nil {
		return err
	}
	began := time.Now()
	if err := c.site.StartHub(); err != nil {
		return err
	}
	if err := c.await(ctx, len(c.edges)); err != nil {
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
		// Handshakes leave garbage, so an edge may take twice as much as an idle one.
		limit("hub's resident memory then", float64(u.RSS)/1e6, float64(64+2*idleEdgeKB*len(c.edges)/1000), "MB"))
}

// await returns when exactly so many edges are exporting.
func (c *crowd) await(ctx context.Context, want int) error {
	for {
		linked := 0
		for _, e := range c.edges {
			if st := e.Status(); st.Connected && st.Exports[0].Active {
				linked++
			}
		}
		if linked == want {
			return nil
		}
		if err := wait(ctx, time.After(100*time.Millisecond)); err != nil {
			return fmt.Errorf("%d edges are linked, want %d: %w", linked, want, err)
		}
	}
}

// hubLoad measures the hub's processor time while the edges are idle.
func (c *crowd) hubLoad(ctx context.Context, over time.Duration) error {
	cores, err := c.hubCores(ctx, over)
	if err != nil {
		return err
	}
	return limit("hub's processor time while they are idle", 100*cores, 100, "% of a core")
}

// listing times `hub edges`.
func (c *crowd) listing(ctx context.Context) error {
	began := time.Now()
	out, err := exec.CommandContext(ctx, c.site.Programs.Hub, "edges", "-sd", c.site.HubStore).CombinedOutput()
	took := time.Since(began)
	if err != nil {
		return fmt.Errorf("hub edges: %w: %s", err, out)
	}
	if n := bytes.Count(out, []byte(stream+" to "+hubStream)); n != len(c.edges) {
		return fmt.Errorf("hub edges lists %d of %d edges", n, len(c.edges))
	}
	return limit("hub edges answers in", 1000*took.Seconds(), 1000, "ms")
}

// stateSize measures the fleet's bucket once it has every edge.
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
		s, err := js.Stream(ctx, "KV_"+edges.Bucket)
		if err != nil {
			return fmt.Errorf("bucket %s: %w", edges.Bucket, err)
		}
		st := s.CachedInfo().State
		if st.Msgs > uint64(len(c.edges)) { // one key is the hub's own
			return limit("the fleet's state in its bucket", float64(st.Bytes)/1000, float64(len(c.edges)+1), "KB")
		}
		if err := wait(ctx, time.After(time.Second)); err != nil {
			return fmt.Errorf("the bucket has %d keys for %d edges: %w", st.Msgs, len(c.edges), err)
		}
	}
}
