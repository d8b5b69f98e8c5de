//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// withSales calls fn with a hub that has stored the large stream.
func (b *bench) withSales(ctx context.Context, fn func(*server, jetstream.StreamState) error) error {
	return b.withServer(ctx, b.Hub, b.dir, func(s *server) error {
		if _, err := b.store(ctx, s, b.megabytes); err != nil {
			return err
		}
		info, err := s.sales.Info(ctx)
		if err != nil {
			return err
		}
		return fn(s, info.State)
	})
}

// store adds to the sales, and judges what that costs.
func (b *bench) store(ctx context.Context, s *server, megabytes int) (cost, error) {
	c, err := costOf(s.Process, func() error { return fill(ctx, s.js, megabytes) }, func() error { return awaitIdle(ctx, s.Process) })
	if err == nil {
		b.limit(fmt.Sprintf("storing %d MB wrote", megabytes), c.written, 5*float64(megabytes)+128, "MB")
		b.limit("  and took", c.cpu, 0.04*float64(megabytes), "s of processor time")
	}
	return c, err
}

// stream takes one stream through its life: consumers count it, a purge leaves its file in place, and
// another removes most of it.
func (b *bench) stream(ctx context.Context) error {
	return b.withSales(ctx, func(s *server, st jetstream.StreamState) error {
		if err := b.counts(ctx, s, st); err != nil {
			return err
		}
		if err := b.storeAfterPurge(ctx, s, st); err != nil {
			return err
		}
		return b.removal(ctx, s, func() error { return s.sales.Purge(ctx, jetstream.WithPurgeKeep(st.Msgs/10)) })
	})
}

// counts makes a consumer with a wildcard count half of the cold stream, in several ways.
func (b *bench) counts(ctx context.Context, s *server, st jetstream.StreamState) error {
	if _, err := s.js.CreateStream(ctx, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}}); err != nil {
		return err
	}
	for try := 1; ; try++ {
		if err := b.countTwice(ctx, s, st, try < maxTries); !errors.Is(err, errDiskStalled) {
			return err
		}
		if err := s.sales.DeleteConsumer(ctx, "half"); err != nil {
			return err
		}
	}
}

// maxWait bounds a publish beside a count.
const maxWait = 50 * time.Millisecond

// A virtual disk may stall after the fill, and no publish is faster than a sync. Such a run is repeated. The last
// try is always judged, so a server that causes the stall still fails.
const maxTries = 3

var errDiskStalled = errors.New("the disk has stalled")

// countTwice creates the consumer, and updates it.
func (b *bench) countTwice(ctx context.Context, s *server, st jetstream.StreamState, mayRepeat bool) error {
	for _, filter := range []string{"s.*.pos.refund", "s.*.pos.sale"} {
		if err := s.restartCold(ctx); err != nil {
			return err
		}
		var c cost
		var w waits
		plain, err := longestSync(b.dir, func() (err error) {
			w, err = s.beside(ctx, []string{"other", "s.shop1.pos.sale"}, 100, func() (err error) {
				c, err = costOf(s.Process, func() error { return s.countHalf(ctx, filter, st) })
				return err
			})
			return err
		})
		if err != nil {
			return err
		}
		fmt.Printf("  counting %s: %v\n    a publish waited %v\n    a sync of another file took at most %v\n", filter, c, w, plain.Round(time.Millisecond))
		if mayRepeat && min(w.longest, plain) > maxWait {
			fmt.Println("  the disk has stalled, so the counts are repeated")
			return errDiskStalled
		}
		b.limit("  read during one publish", w.most.read, max(c.read/2, 1), "MB")
		b.limit("  the longest wait", 1000*w.longest.Seconds(), 1000*maxWait.Seconds(), "ms")
	}
	return nil
}

// longestSync writes and syncs a small file in dir again and again, until work returns.
func longestSync(dir string, work func() error) (longest time.Duration, _ error) {
	f, err := os.Create(filepath.Join(dir, "probe"))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	done := make(chan error, 1)
	go func() { done <- work() }()
	for {
		began := time.Now()
		_, err := f.WriteAt([]byte{1}, 0)
		if err = errors.Join(err, f.Sync()); err != nil {
			return 0, errors.Join(err, <-done)
		}
		longest = max(longest, time.Since(began))
		select {
		case err := <-done:
			return longest, err
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// countHalf creates or updates the consumer that starts in the middle, and takes a batch of messages.
func (s *server) countHalf(ctx context.Context, filter string, st jetstream.StreamState) error {
	c, err := s.sales.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: "half", FilterSubject: filter, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: st.LastSeq / 2,
	})
	if err != nil {
		return err
	}
	if c.CachedInfo().NumPending == 0 {
		return errors.New("the response came before the count")
	}
	batch, err := c.Fetch(1000)
	if err != nil {
		return err
	}
	for m := range batch.Messages() {
		if err := m.Ack(); err != nil {
			return err
		}
	}
	return batch.Error()
}

// storeAfterPurge compares the cost of storing before and after a purge that is too small for a compaction.
func (b *bench) storeAfterPurge(ctx context.Context, s *server, st jetstream.StreamState) error {
	before, err := b.store(ctx, s, 100)
	if err != nil {
		return err
	}
	fmt.Println("  a purge removes a sixth")
	if err := s.sales.Purge(ctx, jetstream.WithPurgeSequence(st.LastSeq/6)); err != nil {
		return err
	}
	after, err := b.store(ctx, s, 100)
	b.limit("  of the bytes before the purge", 100*after.written/before.written, 125, "%")
	return err
}
