package service

import (
	"context"
	"errors"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/origin"
)

// A work queue or an interest stream keeps its messages for a copy's durable consumer. This file
// deletes that consumer when the copy ends. An interest stream then drops the backlog, so after an
// edit the new consumer must exist first.

const (
	// releaseWait is the timeout of one attempt to delete a consumer. The pause between attempts
	// doubles from there to maxReleasePause.
	releaseWait     = 10 * time.Second
	maxReleasePause = 10 * time.Minute
)

// errDeleted is the cause with which drivers and releases are cancelled when their stream is deleted.
var errDeleted = errors.New("the stream has been deleted")

// errWantedAgain cancels a release, because the stream has its mirror or source again.
var errWantedAgain = errors.New("the origin is copied again")

// release frees what an origin keeps for a driver whose mirror or source has ended.
type release struct {
	*driver
	edit  uint64 // the value of Copier.edits that ended the driver
	abort context.CancelCauseFunc
	ended chan struct{}
}

// retire cancels d for good, and starts its release. The caller holds the lock.
func (c *Copier) retire(d *driver) {
	d.cancel(nil)
	ctx, abort := context.WithCancelCause(c.env.Life.Context())
	r := &release{driver: d, edit: c.edits, abort: abort, ended: make(chan struct{})}
	if !c.env.Life.Go(func() {
		<-d.done
		if !r.free(ctx) && r.durable() {
			c.env.Log.Warn("an origin may still keep messages for a removed mirror or source; if it is a work queue or an interest stream, delete the consumer with `nats consumer rm`",
				"stream", c.r.ID.String(), "origin", d.source.Name, "consumer", d.request().ConsumerName())
		}
		abort(nil)
		c.r.Lock()
		defer c.r.Unlock()
		c.releases = slices.DeleteFunc(c.releases, func(other *release) bool { return other == r })
		close(r.ended)
	}) {
		abort(nil)
		return
	}
	c.releases = append(c.releases, r)
}

// reclaim cancels the releases of the consumer that d is about to use. It returns channels that are
// closed when they have ended. The caller holds the lock.
func (c *Copier) reclaim(d *driver) (ended []<-chan struct{}) {
	for _, r := range c.releases {
		if r.key == d.key && r.mirror == d.mirror {
			r.abort(errWantedAgain)
			ended = append(ended, r.ended)
		}
	}
	return ended
}

// free tries to delete the consumer until ctx ends. It reports whether no needless consumer is left.
// It gives up when the term ends, because another leader may use the consumer again.
func (r *release) free(ctx context.Context) bool {
	if r.heldByOther() {
		return true
	}
	for r.awaitsSuccessor() && ctx.Err() == nil {
		retry.Sleep(ctx, maxPause)
	}
	var pause retry.Backoff
	for ctx.Err() == nil {
		if r.try(ctx) || !r.durable() && ctx.Err() == nil {
			return true
		}
		retry.Sleep(ctx, pause.Next(releaseWait, maxReleasePause))
	}
	cause := context.Cause(ctx)
	return errors.Is(cause, errWantedAgain) || errors.Is(cause, errDeleted) && r.try(r.env.Life.Context())
}

// heldByOther reports whether the origin has refused the driver, because another edge uses its consumer.
func (r *release) heldByOther() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Is(r.err, api.ErrConsumerNameExist)
}

// try makes one attempt, and reports whether it has succeeded.
func (r *release) try(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
	r.env.Feeds.Release(ctx, r.request())
	return ctx.Err() == nil
}

// durable reports whether the origin may have a durable consumer for the driver, which has ended.
func (r *release) durable() bool {
	return r.pos.Started() && r.pos.Epoch == 0 && !r.repeatable.Load() && r.source.Consumer == nil
}

// awaitsSuccessor reports whether the edit, or a later one, has added an origin of the same name that
// has not answered yet.
func (r *release) awaitsSuccessor() bool {
	r.r.Lock()
	defer r.r.Unlock()
	for _, d := range r.drivers {
		if d.source.Name == r.source.Name && d.since >= r.edit && d.ctx.Err() == nil && !d.answered.Load() {
			return true
		}
	}
	return false
}

// noteAnswer records what a batch shows about the origin.
func (d *driver) noteAnswer(b *origin.Batch) {
	d.repeatable.Store(b.Repeatable)
	d.answered.Store(true)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.heartbeat, d.size = b.Heartbeat, b.Size
}
