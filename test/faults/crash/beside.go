//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// state is the expected state of one of the extra streams that the type beside keeps changing.
type state struct {
	exists bool
	msgs   uint64
	last   uint64
}

// beside holds the extra streams that are changed beside the main load. They are created, filled,
// purged and deleted, one request at a time.
type beside struct {
	streams map[string]state // each stream's state after the last request that was answered
	// busy names the stream that a request in flight is changing, if any. then is that stream's
	// state if the request takes effect.
	busy string
	then state
	done int // number of requests that were answered
}

const besides = 6

func newBeside() *beside { return &beside{streams: map[string]state{}} }

// shake keeps sending requests that change the extra streams, until the returned function is called
// or the server is gone.
func (b *beside) shake(ctx context.Context, url string) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var failed error
	wg.Go(func() {
		nc, err := nats.Connect(url, nats.NoReconnect(), nats.Timeout(30*time.Second))
		if err != nil {
			return // the edge was already killed
		}
		defer nc.Close()
		js, err := jetstream.New(nc)
		if err != nil {
			failed = err
			return
		}
		for ctx.Err() == nil && nc.IsConnected() {
			if err := b.request(ctx, js); err != nil {
				if _, ok := errors.AsType[*jetstream.APIError](err); ok {
					failed = fmt.Errorf("a request to stream %s: %w", b.busy, err)
				}
				return
			}
		}
	})
	return func() error {
		cancel()
		wg.Wait()
		return failed
	}
}

// request performs the next operation on one of the streams.
func (b *beside) request(ctx context.Context, js jetstream.JetStream) (err error) {
	name := fmt.Sprintf("BESIDE%d", rand.IntN(besides))
	now := b.streams[name]
	b.busy, b.then = name, now
	switch k := rand.IntN(10); {
	case !now.exists:
		b.then = state{exists: true}
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}, Storage: jetstream.FileStorage})
	case k < 7:
		b.then.msgs, b.then.last = now.msgs+1, now.last+1
		_, err = js.Publish(ctx, name, make([]byte, 100+rand.IntN(4000)))
	case k < 8:
		b.then.msgs = 0
		var s jetstream.Stream
		if s, err = js.Stream(ctx, name); err == nil {
			err = s.Purge(ctx)
		}
	default:
		b.then = state{}
		err = js.DeleteStream(ctx, name)
	}
	if err != nil {
		return err // the request may or may not have taken effect
	}
	b.streams[name] = b.then
	b.busy = ""
	b.done++
	return nil
}

// check compares the extra streams with the states that they may have after a kill. If a request
// was unanswered, check records whether it took effect.
func (b *beside) check(ctx context.Context, url string) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	for i := range besides {
		name := fmt.Sprintf("BESIDE%d", i)
		var got state
		s, err := js.Stream(ctx, name)
		switch {
		case err == nil:
			st := s.CachedInfo().State
			got = state{true, st.Msgs, st.LastSeq}
		case !errors.Is(err, jetstream.ErrStreamNotFound):
			return fmt.Errorf("stream %s: %w", name, err)
		}
		want := b.streams[name]
		if got != want && (name != b.busy || got != b.then) {
			return fmt.Errorf("stream %s is %+v; the last answered request left %+v, under way was one (of %q) that leaves %+v", name, got, want, b.busy, b.then)
		}
		b.streams[name] = got
	}
	b.busy = ""
	return nil
}

func deleteStream(ctx context.Context, url, name string) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	if err := js.DeleteStream(ctx, name); err != nil {
		return fmt.Errorf("delete stream %s: %w", name, err)
	}
	return nil
}
