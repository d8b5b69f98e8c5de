//go:build linux

// Command cluster runs three hub processes as one cluster, and breaks them.
//
//	kill       SIGKILL for a random node, mostly the leader
//	powercut   the three nodes' file systems are cut off together
//	damage     a stopped node's file gets a flipped bit, is truncated or is lost
//	partition  one-way, partial and full partitions, paused nodes, frozen disks
//	catchup    a node misses more than the logs hold; power cuts strike the others, and its catch-up
//	mixed      the same with one node of the predecessor: first the leader, then the absent node
//
// These six run under the same load: publishers with message ids, a durable consumer and a
// register. Afterwards every acknowledged message is there once, the consumer has had them all,
// the register's history is linearizable, and the replicas are equal. The others measure:
//
//	failover   from the leader's SIGKILL to the next acknowledgement
//	idle       the CPU time of many idle streams, and their elections after a kill
//	backlog    an edge's backlog, drained while the leader is killed three times
//	gateways   two clusters whose link is cut and healed; needs root, ip, ss and nsenter
//
// The case copies adds an edge, and checks imports, mirrors and sources under kills, power cuts and
// changes of leader.
//
// powercut, catchup, mixed, copies and partition need root, mkfs.ext4 and loop devices; partition also ip and nsenter.
package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"petiole/test/faults/rig"
)

type options struct {
	cases                  []string
	faults, streams, rows  int
	tally, natsServer, dir string
	oldHub                 string
	check                  bool
	pace, duration         time.Duration
	programs               rig.Programs
	rand                   *rand.Rand
}

func main() { rig.Main("cluster", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("cluster")
	c.Choice(&o.cases, "cases", []string{"kill", "powercut", "damage", "partition", "catchup", "mixed", "failover", "idle", "backlog", "gateways", "copies"}, "which cases to run")
	c.IntVar(&o.faults, "faults", 50, "faults in each case")
	c.IntVar(&o.streams, "streams", 1000, "streams in the case idle")
	c.IntVar(&o.rows, "rows", 1_000_000, "messages in the case backlog")
	c.DurationVar(&o.pace, "pace", 5*time.Millisecond, "pause of each publisher; a longer one lets several runs share a machine")
	c.DurationVar(&o.duration, "duration", 0, "in the case copies, repeat the faults for at least this long")
	c.StringVar(&o.tally, "tally", "", "`file` that adds up the counts of several runs")
	c.StringVar(&o.natsServer, "nats-server", "", "nats-server binary to measure in the case failover, too")
	c.StringVar(&o.oldHub, "old-hub", "", "the hub `program` of the predecessor, for the case mixed (default: built from the history)")
	c.BoolVar(&o.check, "check", false, "fail if a time misses its goal; needs an idle machine")
	seed := c.Uint64("seed", uint64(time.Now().Unix()), "chooses the faults")
	if err := c.Parse(args); err != nil {
		return err
	}
	if min(o.faults, o.streams, o.rows) < 1 {
		return fmt.Errorf("-faults, -streams and -rows must be at least 1")
	}
	has := func(name string) bool { return slices.Contains(o.cases, name) }
	c.NeedsHub, c.Mounts, c.Networks = true, has("powercut") || has("catchup") || has("mixed") || has("copies"), has("partition") || has("gateways")
	c.Timeout = o.duration + time.Duration(len(o.cases)*(20+o.faults))*time.Minute
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		fmt.Println("cluster: seed", *seed)
		o.dir, o.programs, o.rand = dir, p, rand.New(rand.NewPCG(*seed, 0))
		return rig.Cases("cluster", o.cases, func(name string) error {
			switch name {
			case "catchup":
				return o.catchUp(ctx, name)
			case "mixed":
				return o.catchUpMixed(ctx)
			case "failover":
				return o.failover(ctx)
			case "gateways":
				return o.gateways(ctx)
			case "copies":
				return o.copies(ctx)
			case "idle":
				return o.withCluster(name, p.Hub, func(c *rig.Cluster) error { return o.idle(ctx, c) })
			case "backlog":
				return o.withCluster(name, p.Hub, func(c *rig.Cluster) error { return o.backlog(ctx, c) })
			}
			return o.campaign(ctx, name)
		})
	})
}

// withCluster calls fn with a cluster that has not started. Its directory stays if fn fails.
func (o *options) withCluster(name, program string, fn func(*rig.Cluster) error) error {
	dir := filepath.Join(o.dir, name)
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	c, err := rig.NewCluster(dir, program)
	if err != nil {
		return err
	}
	err = fn(c)
	c.Close()
	if err == nil {
		return os.RemoveAll(dir)
	}
	for _, n := range c.Nodes {
		if n.Process != nil {
			fmt.Printf("the log of node %s ends with:\n%s\n", n.Name, n.Log(2000))
		}
	}
	return err
}
