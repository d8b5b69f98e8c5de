//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	// A minute with a reading a second goes by in cardMinute: the readings, and when
	// cardInterval is over since the first of them the sync.
	cardMessages = 60
	cardPause    = 20 * time.Millisecond
	cardInterval = 3 * time.Second
	cardMinute   = cardInterval + time.Second/2
	// cardBefore is how many minutes are left out: in them the log's pages are made ready.
	cardBefore = 3
	// cardLimit is in octets: 35 MB a day.
	cardLimit = 405
)

// card is the case of the same name: what an SD card has to take if sync_interval is long.
// Beside the messages that is what the file system writes of its own.
func (o options) card(ctx context.Context, s *rig.Site) (err error) {
	disk, err := rig.NewDisk(s.Dir, 1<<30)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	defer s.Close() // before that
	// The journal's five seconds go by as fast.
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
	device, err := disk.Device()
	if err != nil {
		return err
	}
	var minutes []int64 // what the device was given in each
	for i := range cardBefore + max(o.count/4, 5) {
		before, err := taken(device)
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
		after, err := taken(device)
		if err != nil {
			return err
		}
		if i >= cardBefore {
			minutes = append(minutes, after-before)
		}
	}
	// On a busy machine a sync may come in the midst of the readings, which costs more and
	// never less: the quieter minutes count.
	slices.Sort(minutes)
	fmt.Printf("  octets on the device in a minute: %d\n", minutes)
	return limit("on the device for a message, synced once in sixty", float64(minutes[len(minutes)/4])/cardMessages, cardLimit, "octets")
}

func wait(ctx context.Context, c <-chan time.Time) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// taken is how many octets a device, "major:minor", has been given to write.
func taken(device string) (int64, error) {
	b, err := os.ReadFile("/sys/dev/block/" + device + "/stat")
	if err != nil {
		return 0, err
	}
	var f [7]int64 // Documentation/block/stat.rst of Linux
	if _, err := fmt.Sscan(string(b), &f[0], &f[1], &f[2], &f[3], &f[4], &f[5], &f[6]); err != nil {
		return 0, fmt.Errorf("%q of device %s: %w", b, device, err)
	}
	return f[6] * 512, nil
}
