package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// benchMirror creates a mirror of a filled stream on the same server, and measures how long the
// mirror takes to catch up. Of the two servers, only Petiole syncs the mirror to disk meanwhile.
func benchMirror(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const stored = 500_000
	js, publish, err := e.async(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	if _, err := publish(func(sent int) bool { return sent < stored }); err != nil {
		return nil, 0, 0, fmt.Errorf("fill the stream: %w", err)
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	mirror, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "MIRROR", Mirror: &jetstream.StreamSource{Name: "BENCH"}})
	if err != nil {
		return nil, 0, 0, err
	}
	for have := uint64(0); have < stored; time.Sleep(5 * time.Millisecond) {
		info, err := mirror.Info(ctx)
		if err != nil {
			return nil, 0, 0, fmt.Errorf("the mirror has %d of %d messages: %w", have, stored, err)
		}
		have = info.State.Msgs
	}
	wall, cpu, err := m.stop()
	return []metric{rate("rate", stored, wall)}, stored, cpu, err
}
