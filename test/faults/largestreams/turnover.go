//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

// turnover replaces all messages of a stream with max_bytes thirty times, which scatters them over the
// file. A cold read must stay about as large as its messages. The stream has a fifth of the usual size.
func (b *bench) turnover(ctx context.Context) error {
	size := b.megabytes / 5
	return b.withServer(ctx, b.Hub, b.dir, func(s *server) error {
		if err := s.edit(ctx, func(c *jetstream.StreamConfig) { c.MaxBytes = int64(size) * megabyte }); err != nil {
			return err
		}
		done := -1
		for _, turnovers := range []int{0, 3, 10, 30} {
			if err := errors.Join(fill(ctx, s.js, (turnovers-done)*size), s.restartCold(ctx)); err != nil {
				return err
			}
			done = turnovers
			c, err := costOf(s.Process, func() error { return s.readTenth(ctx) })
			if err != nil {
				return err
			}
			if c.read == 0 {
				return errors.New("nothing was read from a disk; give -dir a directory on one")
			}
			_, file := s.LargestFile()
			b.limit(fmt.Sprintf("after %d turnovers, %d MB from a file of %d MB read", done, size/10, file/megabyte), c.read, 0.15*float64(size)+3, "MB")
		}
		return nil
	})
}

// readTenth consumes a tenth of the sales, from their middle.
func (s *server) readTenth(ctx context.Context) error {
	st := s.sales.CachedInfo().State
	c, err := s.sales.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: st.FirstSeq + st.Msgs/2,
	})
	if err != nil {
		return err
	}
	msgs, err := c.Messages()
	if err != nil {
		return err
	}
	defer msgs.Stop()
	for left := st.Msgs / 10; left > 0 && err == nil; left-- {
		_, err = msgs.Next(jetstream.NextContext(ctx))
	}
	return err
}
