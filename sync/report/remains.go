package report

import (
	"context"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

// remainsEvery is the pause between two looks at what remains of the exports' messages.
const remainsEvery = 15 * time.Second

// watchRemains keeps o.remains current. It looks again sooner while the link is young.
func (o *Observer) watchRemains(ctx context.Context) {
	for pause := time.Second; ; pause = min(2*pause, remainsEvery) {
		o.remains.Store(new(o.opts.Remains(o.opts.Sender.Status(time.Now()))))
		if !retry.Sleep(ctx, pause) {
			return
		}
	}
}

// remainsOf returns [fleet.ExportReport.Remains]. A rule's readings count in the row of its results.
func (o *Observer) remainsOf(x *fleet.Export) *fleet.Remains {
	if o.opts.Remains == nil || x.Raw() {
		return nil
	}
	var r fleet.Remains
	if all := o.remains.Load(); all != nil && (*all)[x.To] != nil {
		r = *(*all)[x.To]
	} else if x.Retired {
		return nil
	}
	r.Stay = bounded(r.Stay)
	return &r
}

// remainsChange returns how urgently a change of an export's remains must be reported. Progress can wait for a ping.
func remainsChange(a, b *fleet.Remains) int {
	switch {
	case a.Equal(b):
		return unchanged
	case a != nil && b != nil && b.GoneBefore.IsZero():
		return urgent
	}
	return minor
}

// acceptRemains makes an edge's answer safe to show and to store.
func acceptRemains(r *fleet.Remains) {
	if r == nil {
		return
	}
	r.GoneBefore, r.Keep = r.GoneBefore.UTC(), max(r.Keep, 0)
	r.Stay = display.Shorten(display.Readable(r.Stay), maxErrorText)
	if !plausible(r.GoneBefore) {
		r.GoneBefore = time.Time{}
	}
}
