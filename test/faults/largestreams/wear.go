//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/test/faults/rig"
)

// pace is how a sensor sends its readings.
type pace struct {
	readings int
	pause    time.Duration
	limit    float64 // KB that the edge may write for each
}

// wear measures what a block device with ext4 is given to write for one acknowledged reading. A lone
// reading costs more, because it shares no commit of the file system's journal.
func (b *bench) wear(ctx context.Context) error {
	for _, p := range []pace{{20_000, 0, 6}, {30, 2 * time.Second, 24}} {
		kb, err := b.wearOf(ctx, b.Edge, p)
		if err != nil {
			return err
		}
		b.limit(fmt.Sprintf("a reading with a pause of %v", p.pause), kb, p.limit, "KB")
		if b.natsServer == "" {
			continue
		}
		if kb, err = b.wearOf(ctx, b.natsServer, p); err != nil {
			return err
		}
		fmt.Printf("    nats-server with sync_interval always: %.1f KB\n", kb)
	}
	return nil
}

func (b *bench) wearOf(ctx context.Context, program string, p pace) (kb float64, err error) {
	disk, err := rig.NewDisk(b.dir, 1<<30)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	err = b.withServer(ctx, program, disk.MountPoint, func(s *server) error {
		before, err1 := s.sendReadings(ctx, disk, pace{readings: 1000}) // the store makes its files
		after, err2 := s.sendReadings(ctx, disk, p)
		kb = float64(after-before) / float64(p.readings) / 1000
		return errors.Join(err1, err2)
	})
	return kb, err
}

// sendReadings publishes readings of 100 bytes, and returns all that the disk has written by then.
func (s *server) sendReadings(ctx context.Context, disk *rig.Disk, p pace) (int64, error) {
	for i := range p.readings {
		_, err := s.js.Publish(ctx, "s.shop0.pos.temperature", fmt.Appendf(nil, "%100d", i))
		if err := errors.Join(err, rig.Pause(ctx, p.pause)); err != nil {
			return 0, err
		}
	}
	if err := errors.Join(awaitIdle(ctx, s.Process), rig.Tool("sync", "--file-system", disk.MountPoint)); err != nil {
		return 0, err
	}
	return disk.Written()
}
