package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// largeBenches returns the cases that are js-async-always with large messages. The case
// large-message has a publisher that waits for each acknowledgement.
func largeBenches() []benchCase {
	return []benchCase{
		{name: "large-6KiB-always", syncAlways: true, extra: time.Minute, run: benchLargeAsync(6 << 10)},
		{name: "large-256KiB-always", syncAlways: true, extra: time.Minute, run: benchLargeAsync(256 << 10)},
	}
}

// benchLargeAsync is benchAsyncPublish with random payloads of that size.
func benchLargeAsync(size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		sent := e.usePayloads(size)
		ms, n, cpu, err := benchAsyncPublish(ctx, e)
		if err != nil {
			return nil, 0, 0, err
		}
		js, err := e.publisher()
		if err != nil {
			return nil, 0, 0, err
		}
		return ms, n, cpu, expectStored(ctx, js, n, sent)
	}
}

// expectStored returns an error unless the stream has n messages, and ends with the right payload.
func expectStored(ctx context.Context, js jetstream.JetStream, n int, sent payloads) error {
	stream, err := js.Stream(ctx, "BENCH")
	if err != nil {
		return err
	}
	if have := stream.CachedInfo().State.Msgs; have != uint64(n) {
		return fmt.Errorf("the stream has %d of %d messages", have, n)
	}
	last, err := stream.GetMsg(ctx, uint64(n))
	if err != nil {
		return err
	}
	return sent.check(n-1, last.Data)
}
