package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// store proposes a batch and waits until all of it is applied. If the stream, its account or the
// disk is full, store waits for room, so that the batch need not be fetched from the origin stream
// again.
func (d *driver) store(ctx context.Context, b *command.Copy) error {
	b.To.Step, b.To.Skipped = d.pos.Step, d.pos.Skipped
	if b.To == d.pos && len(b.Msgs) == 0 && b.First == 0 && len(b.Drop) == 0 && len(b.Epochs) == 0 && b.Misses == (command.Misses{}) {
		return nil
	}
	for rest := *b; ; {
		part, refused := d.fitting(&rest)
		if _, full := errors.AsType[*noRoomError](refused); full && d.mayMakeRoom() {
			return refused
		}
		if refused != nil {
			d.report(refused)
			if !retry.Sleep(ctx, space.Retry) {
				return ctx.Err()
			}
			continue
		}
		cfg := d.r.Config()
		err := d.proposeCopy(ctx, part)
		if errors.Is(err, stream.ErrRejected) {
			next := slices.IndexFunc(rest.Msgs, func(m command.CopyMsg) bool { return m.Seq > d.pos.Through })
			seq := rest.Msgs[next].Seq
			return d.awaitEdit(ctx, cfg, seq, fmt.Sprintf("%v, and the origin would remove it if it were skipped: update this stream, or delete message %d at the origin", err, seq))
		}
		if err != nil && !errors.Is(err, stream.ErrFull) || err == nil && part == &rest && !d.unfinished {
			return err
		}
		for len(rest.Drop) > 0 && d.r.Store.NumIn(storage.Filter{}, rest.Drop[:1]) == 0 && part == &rest {
			rest.Drop = rest.Drop[1:]
		}
		left := len(rest.Msgs)
		for len(rest.Msgs) > 0 && rest.Msgs[0].Seq <= d.pos.Through {
			rest.Msgs = rest.Msgs[1:]
		}
		d.mu.Lock()
		d.lag -= min(d.lag, uint64(left-len(rest.Msgs)))
		d.mu.Unlock()
		rest.Epochs = nil
		if err != nil {
			if err := d.awaitRoom(ctx, &rest.Msgs[0], err); err != nil {
				return err
			}
		}
	}
}

// fitting returns b if the server and the account have space for all its messages. Otherwise it
// returns a command with as many of the first messages as it finds space for.
func (d *driver) fitting(b *command.Copy) (*command.Copy, error) {
	d.intake.awaitRepublished()
	for n := min(len(b.Msgs), command.MaxCopyMsgs); ; n /= 2 {
		switch refused := d.checkRoom(b.Msgs[:n]); {
		case refused != nil && n <= 1:
			return nil, refused
		case refused != nil:
		case n == len(b.Msgs):
			return b, d.admit()
		default: // omit First and Drop here: these removals describe the origin after the whole batch, so only the last part has them
			part := &command.Copy{To: b.To, Msgs: b.Msgs[:n], Epochs: b.Epochs, Misses: b.Misses}
			part.To.Through, part.To.Newest = b.Msgs[n-1].Seq, b.NewestOf(n, &d.pos)
			return part, d.admit()
		}
	}
}

// consumes reports whether the origin removes what the driver confirms.
func (d *driver) consumes() bool { return !d.repeatable.Load() && d.r.Config().Import == nil }

// Consumes reports whether one of the origins removes what the stream has copied.
func (c *Copier) Consumes() bool {
	c.r.Lock()
	defer c.r.Unlock()
	for _, d := range c.drivers {
		if d.answered.Load() && d.consumes() {
			return true
		}
	}
	return false
}

// admit is [Intake.admit] with an ordinary error.
func (d *driver) admit() error {
	if refused := d.intake.admit(); refused != nil {
		return refused
	}
	return nil
}

func copySize(m *command.CopyMsg) int { return len(m.Subject) + len(m.Header) + len(m.Data) }

// fullGrace is how long a stream may be full before its mirror or source reports an error. A work
// queue with discard new is often full for a moment.
const fullGrace = time.Second

// awaitRoom waits until the stream's limits admit a message. full is the error to report meanwhile.
func (d *driver) awaitRoom(ctx context.Context, m *command.CopyMsg, full error) error {
	changed := lifecycle.NewSignal()
	defer d.r.Durable.WatchApplied(changed.Wake)()
	for since := time.Now(); ; {
		d.r.Lock()
		fits := d.closed || d.r.Machine.FitsCopy(m, d.consumes())
		d.r.Unlock()
		if fits {
			return ctx.Err()
		}
		waited := time.Since(since)
		if waited >= fullGrace {
			d.report(api.ErrStreamStoreFailed.With("err", full))
		}
		// Check for room on a timer too, not only when the stream signals a change. A memory stream
		// sends no signal when a consumer's deletion removes messages.
		if !retry.SleepOrWake(ctx, min(max(waited, fullGrace), time.Minute), changed) {
			return ctx.Err()
		}
	}
}

// A driver whose stream rejects a message that it must not skip fetches it again after a pause, because
// the origin may have lost it meanwhile. The pause doubles between these bounds.
const (
	minRejectedPause = 5 * time.Second
	maxRejectedPause = time.Hour
)

// awaitEdit reports that the configuration cfg rejects the origin's message seq. It waits until cfg is
// replaced or the pause is over, and returns the error with which to end the feed.
func (d *driver) awaitEdit(ctx context.Context, cfg *api.StreamConfig, seq uint64, text string) error {
	why := api.ErrStreamStoreFailed.With("err", text)
	d.report(why)
	if d.rejected != seq {
		d.rejected, d.rejectedAt = seq, time.Now()
	}
	changed := lifecycle.NewSignal()
	defer d.r.Durable.WatchApplied(changed.Wake)()
	end := time.Now().Add(min(max(time.Since(d.rejectedAt), minRejectedPause), maxRejectedPause))
	for d.r.Config() == cfg && time.Now().Before(end) {
		if !retry.SleepOrWake(ctx, min(time.Until(end), minRejectedPause), changed) { // a memory stream may not signal
			return ctx.Err()
		}
	}
	return why
}

// proposeCopy proposes c as one record that continues at the driver's position in the origin
// stream. It waits until the record is applied, and then advances that position.
func (d *driver) proposeCopy(ctx context.Context, c *command.Copy) error {
	now := d.env.Clock.Now()
	d.intake.ages.logClocks(now, false)
	c.Consumes = d.consumes()
	c.Key, c.From, c.Time, c.Steady = d.key, d.pos, now.UnixNano(), d.intake.ages.steady(now)
	buf := ingestPool.Get().(*[]byte)
	defer ingestPool.Put(buf)
	*buf = c.AppendTo((*buf)[:0])
	var res proposal.Result
	var err error
	if len(c.Msgs) == 0 && (c.First > 0 || len(c.Drop) > 0) { // the record frees space, so it may use the log's reserve
		res, err = d.propose(*buf)
	} else {
		res, err = d.await(ctx, *buf)
	}
	if err := proposal.Err(res, err); err != nil {
		return err
	}
	if res.Copied != nil {
		d.pos, d.unsynced, d.unfinished = *res.Copied, true, res.Unfinished
	}
	d.intake.logLeftOut("origin", d.source.Name, res.LeftOut)
	return res.Err
}

// await proposes a record and waits until it is applied or ctx ends. Unlike term.propose, it never
// uses the log's reserved space. It does not retain the record.
func (t *term) await(ctx context.Context, record []byte) (proposal.Result, error) {
	if err := ctx.Err(); err != nil {
		return proposal.Result{}, err
	}
	if t.r.Memory {
		return t.propose(slices.Clone(record))
	}
	applied := make(chan proposal.Result, 1)
	err := t.order.Propose(t.r.Group, &proposal.Call{Done: func(r proposal.Result) { applied <- r }}, record)
	if space.IsFull(err) {
		err = api.ErrInsufficientResources
	}
	if err != nil {
		return proposal.Result{}, err
	}
	t.env.Order.Kick()
	select {
	case r := <-applied:
		return r, r.Unknown
	case <-t.env.Life.Broken():
		return proposal.Result{}, cmp.Or(t.env.Life.Err(), storage.ErrFailed)
	case <-ctx.Done():
		return proposal.Result{}, ctx.Err()
	}
}
