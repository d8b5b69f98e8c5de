package transfer

import (
	"context"
	"time"

	"petiole/sync/export"
	"petiole/sync/frame"
)

// refetchPatience is how long an export waits for its stream to fetch a message that the hub has.
// The wait starts again while the stream makes progress and lags behind its origin.
const refetchPatience = 30 * time.Second

// resume decides where the export continues. A restored copy of a remote stream first gets time to
// fetch the messages again that the hub has from it; see [export.Refetcher].
func (r *run) resume(st export.State, src export.Source, a *frame.Accept) (export.Decision, error) {
	x := r.x
	if !a.Known {
		export.SkipRestored(&st, src, x.sender.opts.States, x.conf.To, a.Position.Others)
	}
	d, err := export.Resume(st, src, a.Position, a.Known)
	if err != nil || d.Action != export.Renew {
		return d, err
	}
	copied, ok := export.RefetcherOf(x.sender.opts.Sources, x.conf.Account, src)
	if !ok {
		return d, nil
	}
	x.sender.log.Info("an export waits until its stream has copied again what the hub has", "stream", x.conf.String(), "to", x.conf.To, "hub_has", a.Position.Through)
	if err := awaitRefetch(r.ctx, src, copied, a.Position.Through); err != nil {
		return d, err
	}
	if adopted, err := export.AdoptRefetched(&st, src, a.Position, d.Next-1); !adopted || err != nil {
		return d, err
	}
	return export.Resume(st, src, a.Position, a.Known)
}

// awaitRefetch waits until the stream has reached the sequence through, or is not going to. It fails
// only if ctx ends.
func awaitRefetch(ctx context.Context, src export.Source, copied export.Refetcher, through uint64) error {
	grew := make(chan struct{}, 1)
	defer src.Watch(func() {
		select {
		case grew <- struct{}{}:
		default:
		}
	})()
	patience := time.NewTicker(refetchPatience)
	defer patience.Stop()
	for had := src.DurableState().Last; src.DurableState().Last < through; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-grew:
		case <-patience.C:
			last := src.DurableState().Last
			if last == had || !copied.Lags() {
				return nil
			}
			had = last
		}
	}
	return nil
}
