//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"petiole/test/faults/rig"
)

// runChain takes an edge back to the last release without xxHash: after a kill in a replay, and after a clean stop.
func runChain(ctx context.Context, with setup) error {
	return runRoll(with, func(r *roll) error {
		s := r.site
		s.Programs = r.now
		start := func(p rig.Programs) func() error {
			return func() error {
				s.Programs.Edge = p.Edge
				return s.StartEdge()
			}
		}
		stop := func() error { return s.Edge.Stop(rig.StopTimeout) }
		settle := func() error { return r.settle(ctx, "around a change of the hash") }
		isRefused := func() error { return refused("edge", "unacknowledged batches", start(r.old.Programs)) }
		for i, step := range []func() error{
			r.configure, s.StartHub, s.StartEdge, func() error { return s.CreateStream(ctx, exported, "plant.>") },
			func() error { return furnish(ctx, s.EdgeURL(), 1) }, settle,
			func() error { return r.killInReplay(ctx) }, isRefused,
			// A clean stop without a link settles nothing.
			func() error { return s.Hub.Stop(rig.StopTimeout) }, start(r.now), stop, isRefused,
			s.StartHub, start(r.now), settle,
			func() error { return r.replace(ctx, "edge", false, r.old.Programs) },
			func() error { return r.replace(ctx, "edge", true, r.now) },
			func() error { return r.replace(ctx, "hub", true, r.old.Programs) },
			func() error { return r.replace(ctx, "hub", true, r.now) },
		} {
			if err := step(); err != nil {
				return fmt.Errorf("step %d: %w", i+1, err)
			}
		}
		return nil
	})
}

// killInReplay kills the edge while the hub has batches that it has not acknowledged.
func (r *roll) killInReplay(ctx context.Context) error {
	s := r.site
	had, _, err := rig.StreamLastAt(ctx, s.HubURL(), arrived)
	if err := errors.Join(err, s.Hub.Freeze(), r.publish(ctx)); err != nil {
		return err
	}
	s.Edge.Kill()
	return errors.Join(s.Hub.Signal(syscall.SIGCONT), s.WaitHub(ctx, arrived, had+1))
}

// runSettledChain goes back after a clean stop, with a store that this checkout has begun. 0.1 must refuse it, because
// it verifies acknowledged batches too.
func runSettledChain(ctx context.Context, with setup) error {
	return runRoll(with, func(r *roll) error {
		s := r.site
		s.Programs = r.now
		if err := errors.Join(s.StartHub(), s.StartEdge(), s.CreateStream(ctx, exported, "plant.>")); err != nil {
			return err
		}
		if err := errors.Join(r.settle(ctx, "with xxHash"), s.Edge.Stop(rig.StopTimeout)); err != nil {
			return err
		}
		if s.Programs.Edge = r.old.Edge; r.old.version == v01 {
			return refused("edge", "acknowledged batches", s.StartEdge)
		}
		if err := s.StartEdge(); err != nil {
			return err
		}
		return r.settle(ctx, "after going back")
	})
}
