//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	// The rig simulates a sensor that publishes one message per second, and an edge that syncs once
	// a minute. To save time, it compresses each such minute into the duration cardMinute. The sync
	// comes cardInterval after the minute's first message.
	cardMessages = 60
	cardPause    = 20 * time.Millisecond
	cardInterval = 3 * time.Second
	cardMinute   = cardInterval + time.Second/2
	// cardBefore is the number of simulated minutes that are not measured, because the log is still
	// preparing its pages.
	cardBefore = 3
	// cardLimit is the most that may be written to the device per message, in bytes. At one message
	// per second that is 35 MB a day.
	cardLimit = 405
)

// card measures how many bytes an edge with a long sync_interval writes to a device such as an SD
// card. That includes the file system's own writes.
func (o options) card(ctx context.Context, s *rig.Site) (err error) {
	disk, err := rig.NewDisk(s.Dir, 1<<30)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	defer s.Close() // stop the programs before the disk is unmounted
	// Because time is compressed, also shorten the commit interval of the file system's journal,
	// which defaults to five seconds.
	if err := disk.Remount("commit=1"); err != nil {
		return err
	}
	s.Exports, s.SyncInterval, s.EdgeStore = nil, cardInterval, filepath.Join(disk.MountPoint, "store")
	if err := errors.Join(s.Prepare(), s.StartEdge(), s.CreateStream(ctx, stream, "p.>")); err != nil {
		return err
	}
	nc, err := nats.Connect(s.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	var minutes []int64 // bytes written to the device in each minute
	for i := range cardBefore + max(o.count/4, 5) {
		before, err := disk.Written()
		if err != nil {
			return err
		}
		next := time.After(cardMinute)
		for j := range cardMessages {
			if err := publishTo(ctx, nc, "p.7", i*cardMessages+j); err != nil {
				return err
			}
			if err := wait(ctx, time.After(cardPause)); err != nil {
				return err
			}
		}
		if err := wait(ctx, next); err != nil {
			return err
		}
		after, err := disk.Written()
		if err != nil {
			return err
		}
		if i >= cardBefore {
			minutes = append(minutes, after-before)
		}
	}
	// Judge the lower quartile of the simulated minutes. On a busy machine a sync may happen while
	// the messages are still being published, which can only add writes.
	slices.Sort(minutes)
	fmt.Printf("  bytes on the device in a minute: %d\n", minutes)
	return limit("on the device for a message, synced once in sixty", float64(minutes[len(minutes)/4])/cardMessages, cardLimit, "bytes")
}

func wait(ctx context.Context, c <-chan time.Time) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
