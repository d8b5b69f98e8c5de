package link

import (
	"context"
	"time"

	"petiole/sync/export"
)

// follow loads the state when the stream comes, with or without a hub: what the
// stream loses from then on is a gap, and the status tells how far behind the
// hub is. It works until ctx ends.
func (x *exporter) follow(ctx context.Context) {
	grew := make(chan struct{}, 1)
	var of export.Source // which grew tells of
	unwatch := func() {}
	defer func() { unwatch() }()
	for {
		changed := x.e.streamsChanged()
		x.busy <- struct{}{}
		var src export.Source
		var err error
		if ctx.Err() == nil {
			src, err = x.load()
		}
		<-x.busy
		var again <-chan time.Time
		if err != nil {
			x.fail(err)
			again = time.After(x.e.conf.Timing.RetryMax) // what keeps a stream from being made may pass in silence
		}
		if src != of {
			unwatch()
			of, unwatch = src, func() {}
			if src != nil {
				unwatch = src.Watch(func() {
					select {
					case grew <- struct{}{}:
					default:
					}
				})
			}
		}
		for look := true; look; {
			if src != nil {
				x.drops(src)
			}
			look = watchStream(ctx, changed, again, grew)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// watchStream waits until the stream has grown, for so long that it is not looked at all the time,
// and then reports true; or until something else is to be done.
func watchStream(ctx context.Context, changed <-chan struct{}, again <-chan time.Time, grew <-chan struct{}) bool {
	select {
	case <-ctx.Done():
		return false
	case <-changed:
		return false
	case <-again:
		return false
	case <-grew:
	}
	timer := time.NewTimer(dropEvery)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-changed:
		return false
	case <-timer.C:
		return true
	}
}
