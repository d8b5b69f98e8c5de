//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/test/faults/rig"
)

// cost is the work of a process.
type cost struct {
	read    float64 // MB from the disk
	written float64 // MB passed to write calls
	cpu     float64 // seconds
}

func (c cost) String() string {
	return fmt.Sprintf("read %.1f MB, wrote %.1f MB, %.2f s of processor time", c.read, c.written, c.cpu)
}

// costSoFar returns the work of p since its start.
func costSoFar(p *rig.Process) (cost, error) {
	read, err1 := p.IO("read_bytes")
	written, err2 := p.IO("wchar")
	u, err3 := p.Usage()
	return cost{float64(read) / megabyte, float64(written) / megabyte, u.CPU.Seconds()}, errors.Join(err1, err2, err3)
}

// costOf returns the work of p during some steps. It stops at the first that fails.
func costOf(p *rig.Process, steps ...func() error) (cost, error) {
	before, err := costSoFar(p)
	for i := 0; i < len(steps) && err == nil; i++ {
		err = steps[i]()
	}
	if err != nil {
		return cost{}, err
	}
	after, err := costSoFar(p)
	return cost{after.read - before.read, after.written - before.written, after.cpu - before.cpu}, err
}

// awaitIdle waits until p has done next to nothing for a second.
func awaitIdle(ctx context.Context, p *rig.Process) error {
	for {
		c, err := costOf(p, func() error { return rig.Pause(ctx, time.Second) })
		if err != nil || c.cpu < 0.03 && c.read+c.written < 0.2 {
			return err
		}
	}
}
