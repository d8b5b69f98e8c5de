//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// removal judges a request that removes nine tenths of the sales, until their file has shrunk.
// A client publishes to the stream meanwhile.
func (b *bench) removal(ctx context.Context, s *server, request func() error) error {
	_, before := s.LargestFile()
	after := before
	var c cost
	w, err := s.beside(ctx, []string{"s.shop0.pos.refund"}, 3500, func() (err error) {
		c, err = costOf(s.Process, request, func() (err error) {
			for ; after >= before && err == nil; _, after = s.LargestFile() {
				err = rig.Pause(ctx, 100*time.Millisecond)
			}
			return err
		})
		return err
	})
	if err != nil {
		return err
	}
	fmt.Printf("  a removal shrinks the file from %d to %d MB\n    a publish waited %v\n", before/megabyte, after/megabyte, w)
	// Each publish is written to the log, in whole pages, and to the old file.
	b.limit("  written beside the new file", c.written-float64(after)/megabyte, 50+0.05*float64(b.megabytes)+4*w.sent, "MB")
	b.limit("  processor time", c.cpu, 2+0.02*float64(b.megabytes), "s")
	return nil
}

func (b *bench) purgeSubjects(ctx context.Context) error {
	return b.withSales(ctx, func(s *server, _ jetstream.StreamState) error {
		return b.removal(ctx, s, func() error { return s.sales.Purge(ctx, jetstream.WithPurgeSubject("s.*.pos.sale")) })
	})
}

func (b *bench) lateBytes(ctx context.Context) error {
	return b.withSales(ctx, func(s *server, st jetstream.StreamState) error {
		return b.removal(ctx, s, func() error {
			return s.edit(ctx, func(c *jetstream.StreamConfig) { c.MaxBytes = int64(st.Bytes / 10) })
		})
	})
}

// lateAge sets max_age, and lifts it again before all messages have reached that age.
func (b *bench) lateAge(ctx context.Context) error {
	return b.withSales(ctx, func(s *server, st jetstream.StreamState) error {
		kept, err := s.sales.GetMsg(ctx, st.LastSeq/10*9)
		if err != nil {
			return err
		}
		return b.removal(ctx, s, func() error {
			err := s.edit(ctx, func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Since(kept.Time), time.Second })
			for err == nil && s.sales.CachedInfo().State.FirstSeq < kept.Sequence {
				if err = rig.Pause(ctx, 10*time.Millisecond); err == nil {
					_, err = s.sales.Info(ctx)
				}
			}
			if err != nil {
				return err
			}
			return s.edit(ctx, func(c *jetstream.StreamConfig) { c.MaxAge = 0 })
		})
	})
}
