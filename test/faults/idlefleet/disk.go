//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

// disk compares the edge's disk writes for the same messages with and without a hub. The hub's
// acknowledgements must not cause writes to the meta database.
func (o options) disk(ctx context.Context, s *rig.Site) error {
	_, nc, stop, err := linked(ctx, s, "")
	defer stop()
	if err != nil {
		return err
	}
	facts := func() time.Time {
		fi, err := os.Stat(filepath.Join(s.EdgeStore, "meta.db"))
		if err != nil {
			return time.Time{}
		}
		return fi.ModTime()
	}
	var half time.Time
	measure := func() (float64, error) {
		before, err := s.Edge.IO("write_bytes")
		if err != nil {
			return 0, err
		}
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for i := range o.count {
			if i == o.count/2 {
				half = facts()
			}
			if err := publish(ctx, nc, i+1); err != nil {
				return 0, err
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		}
		after, err := s.Edge.IO("write_bytes")
		return float64(after-before) / float64(o.count) / 1024, err
	}
	with, err := measure()
	if err != nil {
		return err
	}
	if last := facts(); half.IsZero() || last != half {
		return fmt.Errorf("the meta database was written to while messages came once a second, last at %v", last)
	}
	s.Hub.Kill()
	alone, err := measure()
	if err != nil {
		return err
	}
	fmt.Printf("  written for a message without a hub: %.1f KiB\n", alone)
	return limit("written for a message, one a second, with a hub", with, diskLimit, "KiB")
}

// diskLimit is the most that the edge may write to disk per message, in KiB. A message dirties one
// page of the log, but the kernel may count that page's whole folio of up to 64 KiB.
const diskLimit = 72
