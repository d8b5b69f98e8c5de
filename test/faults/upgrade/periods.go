//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// periodShops are the shops of the case "periods", with the release at which each begins.
var periodShops = map[string]version{
	"v2": v02, "v3": v03, "v4": v04, "v5": v05,
	"lossy":   v05, // has lost a sale before the hub's upgrade
	"swapped": v05, // has had another computer before that
	"halfway": v05, // the same, but its collection has not ended
	"leaving": v05, // gets another computer after it
	"retired": v03, // the same
	"rule":    v05,
}

// chain holds the state of that case.
type chain struct {
	setup
	hub   *rig.Region
	shops map[string]*rig.Site
	began time.Time
	want  map[string]string // each shop's states since then
}

func runPeriods(ctx context.Context, s setup) error {
	hub, err := rig.NewCluster(s.dir, s.old.Hub)
	if err := errors.Join(err, os.MkdirAll(s.dir, 0o755)); err != nil {
		return err
	}
	hub.Nodes = hub.Nodes[:1]
	c := &chain{s, &rig.Region{Cluster: hub}, map[string]*rig.Site{}, time.Now(), map[string]string{}}
	defer c.hub.Close()
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"a hub without books", c.open},
		{"the hub's upgrade, and two swaps", c.upgradeHub},
		{"the edges' upgrades", c.upgradeEdges},
		{"back and forth", c.goBack},
	} {
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %w\nthe logs are in %s", step.name, err, s.dir)
		}
		fmt.Println("upgrade: periods after", step.name)
	}
	return nil
}

func (c *chain) open(ctx context.Context) (err error) {
	if err := c.hub.StartHubs(""); err != nil {
		return err
	}
	for name, v := range periodShops {
		flags := []string{"--export", "pos.>=SALES"}
		if name == "rule" {
			flags = []string{"--export", "pos.>=TOTALS", "--reduce", "every=1s fields=total"}
		}
		if c.shops[name], err = c.hub.OpenShop(ctx, v.release().Edge, name, flags...); err != nil {
			return err
		}
	}
	if err := errors.Join(c.sellEverywhere(ctx), c.swap(ctx, "swapped", c.old.Edge), c.endCollection(ctx, "swapped"), c.swap(ctx, "halfway", c.old.Edge), c.loseSale(ctx, 1)); err != nil {
		return err
	}
	return c.awaitWell(ctx)
}

func (c *chain) upgradeHub(ctx context.Context) error {
	if err := errors.Join(c.stopHub(), c.startHub(ctx, c.now.Hub), c.sellEverywhere(ctx)); err != nil {
		return err
	}
	for _, name := range []string{"leaving", "retired"} {
		if err := errors.Join(c.swap(ctx, name, c.now.Edge), c.endCollection(ctx, name)); err != nil {
			return err
		}
	}
	for name := range c.shops {
		c.want[name] = "unknown assumed"
	}
	maps.Copy(c.want, map[string]string{"v2": "unknown", "v3": "unknown", "retired": "unknown complete", "leaving": "unknown assumed complete"})
	return errors.Join(c.expect(ctx, "--wait", "5m"), c.awaitWell(ctx), c.awaitLost(ctx, "leaving", "0"), c.awaitLost(ctx, "swapped", "unknown"))
}

func (c *chain) upgradeEdges(ctx context.Context) error {
	for _, name := range []string{"v3", "v4", "v5", "lossy", "swapped", "halfway", "rule"} {
		if err := c.restartEdge(name, c.now.Edge); err != nil {
			return err
		}
		c.want[name] = "unknown complete"
	}
	// The records of the oldest begin when the hub sees its upgrade.
	err := rig.Retry(ctx, func(ctx context.Context) error {
		_, err := c.hub.Command(ctx, rig.ReconcileArgs(time.Now().Add(-time.Millisecond), time.Now(), "v3")...)
		return err
	})
	return errors.Join(err, c.sellEverywhere(ctx), c.expect(ctx), c.awaitWell(ctx))
}

// goBack runs the old programs for a while. The hub must later find the sales that were lost or left behind meanwhile.
func (c *chain) goBack(ctx context.Context) error {
	restartEdges := func(program string) error {
		return errors.Join(c.restartEdge("v5", program), c.restartEdge("lossy", program), c.restartEdge("rule", program), c.sellEverywhere(ctx))
	}
	if err := errors.Join(restartEdges(c.old.Edge), c.stopHub(), c.startHub(ctx, c.old.Hub), c.sellEverywhere(ctx)); err != nil {
		return err
	}
	lost, off := time.Now(), c.shops["swapped"]
	if err := errors.Join(c.loseSale(ctx, 2), c.stopHub()); err != nil {
		return err
	}
	if err := errors.Join(restartEdges(c.now.Edge), off.Edge.Stop(rig.StopTimeout)); err != nil {
		return err
	}
	returned := time.Now()
	if err := errors.Join(c.startHub(ctx, c.now.Hub), c.awaitGap(ctx, lost, returned)); err != nil {
		return err
	}
	c.want["lossy"], c.want["swapped"] = "unknown complete gap complete", "unknown complete waiting"
	if err := errors.Join(c.expect(ctx), off.StartEdge()); err != nil {
		return err
	}
	c.want["swapped"] = "unknown complete"
	_, err := c.hub.Command(ctx, "edges", "ack", "lossy")
	return errors.Join(err, c.expect(ctx), c.awaitWell(ctx))
}

// awaitGap waits until a range is a gap of one sale for the shop "lossy". For the shop that is off, it must wait.
func (c *chain) awaitGap(ctx context.Context, from, to time.Time) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		got, err := c.hub.Reconcile(ctx, from, to)
		counted := slices.ContainsFunc(got.Periods, func(p rig.Period) bool { return p.Missing == "1" })
		if err == nil && (!counted || got.Periods.States("lossy") != "gap" || got.Periods.States("swapped") != "waiting") {
			err = fmt.Errorf("the time of the old hub is %+v", got)
		}
		return err
	})
}

// expect waits until the time up to now has the states in c.want. The flags are for the first command.
func (c *chain) expect(ctx context.Context, flags ...string) error {
	now := time.Now()
	got, err := c.hub.Reconcile(ctx, c.began, now, flags...)
	return rig.Retry(ctx, func(ctx context.Context) error {
		for name, want := range c.want {
			if states := got.Periods.States(name); states != want {
				wrong := errors.Join(err, fmt.Errorf("%s is %q, not %q: %+v", name, states, want, got))
				got, err = c.hub.Reconcile(ctx, c.began, now)
				return wrong
			}
		}
		return nil
	})
}

func (c *chain) awaitWell(ctx context.Context) error {
	return rig.AwaitMatch(ctx, "hub is well", c.hub.Command, "status", "--check")
}

func (c *chain) awaitLost(ctx context.Context, name, count string) error {
	return rig.AwaitMatch(ctx, `\n +lost +`+count+`\b`, c.hub.Command, "edges", "show", name)
}

func (c *chain) stopHub() error { return c.hub.Nodes[0].Stop(rig.StopTimeout) }

func (c *chain) startHub(ctx context.Context, program string) error {
	c.hub.Program = program
	if err := c.hub.Start(c.hub.Nodes...); err != nil {
		return err
	}
	return awaitOutput(ctx, "", c.hub.Command, "edges")
}

func (c *chain) restartEdge(name, program string) error {
	s := c.shops[name]
	s.Programs.Edge = program
	return errors.Join(s.Edge.Stop(rig.StopTimeout), s.StartEdge())
}

func (c *chain) swap(ctx context.Context, name, program string) (err error) {
	c.shops[name], err = c.hub.Swap(ctx, program, name, c.shops[name], func(s *rig.Site) error { return sell(ctx, s, false) })
	return err
}

func (c *chain) endCollection(ctx context.Context, name string) error {
	_, err := c.hub.Command(ctx, "edges", "collect", name, "--end")
	return err
}

// loseSale lets the shop "lossy" lose its nth sale under the old hub, and ends the alarm.
func (c *chain) loseSale(ctx context.Context, n int) error {
	s := c.shops["lossy"]
	if err := errors.Join(s.AwaitDelivered(ctx), c.stopHub(), sell(ctx, s, true), c.startHub(ctx, c.old.Hub)); err != nil {
		return err
	}
	if err := c.awaitLost(ctx, "lossy", fmt.Sprint(n)); err != nil {
		return err
	}
	_, err := c.hub.Command(ctx, "edges", "ack", "lossy")
	return err
}

func (c *chain) sellEverywhere(ctx context.Context) (err error) {
	for _, s := range c.shops {
		err = errors.Join(err, sell(ctx, s, false))
	}
	return err
}

// sell makes a sale, and deletes it again if it is to be lost.
func sell(ctx context.Context, s *rig.Site, lose bool) error {
	nc, err := nats.Connect(s.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	ack, err := js.Publish(ctx, "pos.sale", []byte(`{"total": 2}`), jetstream.WithRetryAttempts(100))
	if err != nil || !lose {
		return err
	}
	capture, err := js.Stream(ctx, ack.Stream)
	if err != nil {
		return err
	}
	return capture.Purge(ctx)
}

// checkReconcile asks a new node of a cluster. It must ask for the upgrade of the others, or else answer.
func checkReconcile(ctx context.Context, c *rig.Cluster, n *rig.Node, old version, mixed bool) error {
	if old >= v06 { // the old nodes have kept the books
		return rig.Retry(ctx, func(ctx context.Context) error {
			_, err := rig.Output(ctx, c.Program, "reconcile", "-c", c.Config(n))
			return err
		})
	}
	want := "before the records began"
	if mixed {
		want = "upgrade "
	}
	return rig.Retry(ctx, func(ctx context.Context) error {
		out, err := rig.Output(ctx, c.Program, "reconcile", "-c", c.Config(n))
		if rig.ExitCode(err) != 1 || !strings.Contains(out, want) || strings.Contains(out, arrived) == mixed {
			return errors.Join(err, fmt.Errorf("reconcile must fail with %q, but says: %s", want, out))
		}
		return nil
	})
}
