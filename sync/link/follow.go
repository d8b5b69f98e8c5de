package link

import (
	"context"
	"time"
)

// follow loads the state when the stream comes, with or without a hub: what the
// stream loses from then on is a gap, and the status tells how far behind the
// hub is. It works until ctx ends.
func (x *exporter) follow(ctx context.Context) {
	for ctx.Err() == nil {
		changed := x.e.streamsChanged()
		x.busy <- struct{}{}
		var err error
		if ctx.Err() == nil {
			_, err = x.load()
		}
		<-x.busy
		var again <-chan time.Time
		if err != nil {
			x.fail(err)
			again = time.After(x.e.conf.Timing.RetryMax) // what keeps a stream from being made may pass in silence
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-again:
		}
	}
}
