//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"petiole/storage"
	"petiole/sync/export"
	"petiole/test/faults/rig"
)

// growing is a fake stream whose backlog grows by a quarter every four seconds.
type growing struct {
	empty
	began time.Time
}

func (h *growing) Stream(string, string) (export.Source, bool) { return h, true }

func (h *growing) DurableState() storage.State {
	n := uint64(1000 * math.Pow(1.25, float64(time.Since(h.began)/(4*time.Second))))
	return storage.State{First: 1, Last: n, Msgs: n, Bytes: 100 * n}
}

func (h *growing) Range(from uint64, fn func(storage.Message) bool) error {
	fn(storage.Message{Seq: from, Time: h.began.UnixNano(), Subject: subject, Data: make([]byte, 100)})
	return nil
}

// behind measures the hub's CPU time while many edges report growing backlogs.
func (o options) behind(ctx context.Context, s *rig.Site) error {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	began := time.Now()
	c := &crowd{site: s, held: func(i int) export.Sources {
		return &growing{uid: [16]byte{byte(i), byte(i >> 8), 2}, began: began}
	}}
	defer c.close()
	if err := c.grow(ctx, o.edges); err != nil {
		return err
	}
	cores, err := c.hubCores(ctx, 20*time.Second)
	if err != nil {
		return err
	}
	const many, most = 2000, 1
	// An estimate from fewer edges is too high, because it multiplies the hub's fixed costs too. If it
	// exceeds the limit, the real number decides. Linking that many would disturb the other cases.
	if cores *= many / float64(o.edges); cores > most && o.edges < many {
		o.others.Wait()
		c.overlap = 16
		if err := c.grow(ctx, many); err != nil {
			return err
		}
		if cores, err = c.hubCores(ctx, 20*time.Second); err != nil {
			return err
		}
	}
	return limit(fmt.Sprintf("hub's processor time for %d edges that are behind", many), cores, most, "cores")
}
