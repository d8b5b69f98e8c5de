package transfer

import (
	"cmp"
	"context"
	"slices"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// AwaitExported reports whether the hub acknowledges, before ctx ends, all durable messages that a stream has now.
func (s *Sender) AwaitExported(ctx context.Context, stream accounts.StreamID) bool {
	i := slices.IndexFunc(s.exports, func(x *exporter) bool {
		return x.conf.Stream == stream.Name && cmp.Or(x.conf.Account, broker.GlobalAccount) == stream.Account
	})
	if i < 0 {
		return false
	}
	x := s.exports[i]
	src, ok := s.opts.Sources.Stream(x.conf.Account, x.conf.Stream)
	if !ok {
		return false
	}
	last := src.DurableState().Last
	for {
		through, progressed := x.progress()
		if through >= last {
			return true
		}
		select {
		case <-progressed:
		case <-ctx.Done():
			return false
		}
	}
}

// progress returns the position that a hub has named since the start, or 0, and a channel that is closed at the next.
func (x *exporter) progress() (through uint64, progressed <-chan struct{}) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.progressed == nil {
		x.progressed = make(chan struct{})
	}
	if x.recalled {
		return 0, x.progressed
	}
	return x.through, x.progressed
}

// noteProgress wakes those who wait for the hub's position. The caller holds mu.
func (x *exporter) noteProgress() {
	if x.progressed != nil {
		close(x.progressed)
		x.progressed = nil
	}
}
