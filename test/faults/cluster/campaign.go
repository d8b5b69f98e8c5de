//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

// faultsPerRound is the number of faults injected into one cluster before a new cluster is started.
// If the program is interrupted, only the results of the current cluster are lost.
const faultsPerRound = 25

// nemesis is a kind of fault. Its function strike causes the fault and then ends it.
type nemesis struct {
	disks, network bool // whether the fault needs a separate disk, or a separate network namespace, for each node
	strike         func(*round, context.Context) error
}

var nemeses = map[string]nemesis{
	"kill":      {strike: (*round).kill},
	"powercut":  {strike: (*round).powercut, disks: true},
	"damage":    {strike: (*round).damage},
	"partition": {strike: (*round).partition, disks: true, network: true},
}

// round is one cluster under load, into which a series of faults is injected.
type round struct {
	*rig.Cluster
	rand    *rand.Rand
	pace    time.Duration
	disks   map[*rig.Node]*rig.Disk
	network network
	load    *load
	story   []string // descriptions of the faults so far
}

// counts holds the totals of what was checked, summed over all rounds.
type counts struct {
	Faults, Acknowledged, Found, Operations int
	Time                                    time.Duration
}

// campaign injects the requested number of faults of one kind, starting a new cluster for each
// round.
func (o *options) campaign(ctx context.Context, name string) error {
	tally, err := readTally(o.tally)
	if err != nil {
		return err
	}
	for left := o.faults; left > 0; left -= faultsPerRound {
		sum := tally[name]
		if err := o.withCluster(name, o.programs.Hub, func(c *rig.Cluster) error {
			r := &round{Cluster: c, rand: o.rand, pace: o.pace, disks: map[*rig.Node]*rig.Disk{}}
			err := r.run(ctx, nemeses[name], min(left, faultsPerRound), &sum)
			if err != nil {
				err = fmt.Errorf("%w\nfaults: %q", err, r.story)
			}
			return errors.Join(err, r.close())
		}); err != nil {
			return err
		}
		tally[name] = sum
		fmt.Printf("cluster: %s: %d faults in %v: acknowledged %d, found %d; %d operations linearizable; replicas equal\n",
			name, sum.Faults, sum.Time.Round(time.Second), sum.Acknowledged, sum.Found, sum.Operations)
		if err := writeTally(o.tally, tally); err != nil {
			return err
		}
	}
	return nil
}

func readTally(path string) (map[string]counts, error) {
	tally := map[string]counts{}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return tally, nil
	}
	if err != nil {
		return nil, err
	}
	return tally, json.Unmarshal(b, &tally)
}

func writeTally(path string, tally map[string]counts) error {
	b, err := json.Marshal(tally)
	if path == "" || err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o644)
}

func (r *round) run(ctx context.Context, n nemesis, faults int, sum *counts) (err error) {
	if err := r.setUp(n); err != nil {
		return err
	}
	if r.load, err = startLoad(ctx, r.Cluster, r.pace); err != nil {
		return err
	}
	defer r.load.stop()
	begun := time.Now()
	for range faults {
		if err := r.progress(ctx); err != nil {
			return err
		}
		if err := n.strike(r, ctx); err != nil {
			return err
		}
	}
	if err := r.progress(ctx); err != nil {
		return err
	}
	sum.Faults += faults
	sum.Time += time.Since(begun)
	// Allow repeated deliveries after network faults: a deposed leader that still runs may deliver
	// a message again.
	if err := r.load.check(ctx, n.network, sum); err != nil {
		return err
	}
	return r.Verify(ctx)
}

func (r *round) setUp(n nemesis) error {
	if n.network {
		if err := r.network.build(r.Cluster); err != nil {
			return err
		}
	}
	for _, node := range r.Nodes {
		if !n.disks {
			break
		}
		if err := r.addDisk(node); err != nil {
			return err
		}
	}
	return r.Start(r.Nodes...)
}

// addDisk moves the store of a node that has not started to a file system of its own.
func (r *round) addDisk(node *rig.Node) error {
	if err := os.Mkdir(node.Store, 0o755); err != nil {
		return err
	}
	d, err := rig.NewDisk(node.Store, 2<<30) // a node keeps old entries only while 1 GiB is free
	if err != nil {
		return err
	}
	r.disks[node], node.Store = d, filepath.Join(d.MountPoint, "store")
	return nil
}

func (r *round) close() (err error) {
	r.Close()
	for _, d := range r.disks {
		err = errors.Join(err, d.Close())
	}
	return errors.Join(err, r.network.close())
}

// progress waits until more publishes are acknowledged, and checks that all nodes still run.
func (r *round) progress(ctx context.Context) error {
	err := r.acknowledged(ctx)
	for _, n := range r.Nodes {
		if !n.Alive() {
			return fmt.Errorf("node %s ended with status %d", n.Name, n.ExitCode())
		}
	}
	return err
}

// acknowledged waits until more publishes are acknowledged than could have been in flight. That
// proves that the cluster accepts new publishes.
func (r *round) acknowledged(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	n, _ := r.load.ledger.Acknowledged()
	return r.load.ledger.WaitAcknowledged(ctx, n+50+r.rand.IntN(200))
}

func (r *round) note(format string, args ...any) {
	r.story = append(r.story, time.Now().UTC().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// victim picks the node for the next fault, usually a leader.
func (r *round) victim(ctx context.Context) (*rig.Node, error) {
	switch r.rand.IntN(4) {
	case 0:
		return r.Nodes[r.rand.IntN(len(r.Nodes))], nil
	case 1:
		return r.Leader(ctx, registerStream, 0)
	}
	return r.Leader(ctx, ledgerStream, 0)
}
