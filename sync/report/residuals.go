package report

import (
	"context"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

// residualsEvery is the pause between two looks at what remains of the exports' messages.
const residualsEvery = 15 * time.Second

// watchResiduals keeps o.residualCopies current. It looks again sooner while the link is young.
func (o *Observer) watchResiduals(ctx context.Context) {
	for pause := time.Second; ; pause = min(2*pause, residualsEvery) {
		o.residualCopies.Store(new(o.opts.ResidualCopies(o.opts.Sender.Status(time.Now()))))
		if !retry.Sleep(ctx, pause) {
			return
		}
	}
}

// residualsOf returns [fleet.ExportReport.ResidualCopies]. A rule's readings count in the row of its results.
func (o *Observer) residualsOf(x *fleet.Export) *fleet.ResidualCopies {
	if o.opts.ResidualCopies == nil || x.Raw() {
		return nil
	}
	var r fleet.ResidualCopies
	if all := o.residualCopies.Load(); all != nil && (*all)[x.To] != nil {
		r = *(*all)[x.To]
	} else if x.Retired {
		return nil
	}
	r.Stay = bounded(r.Stay)
	return &r
}

// residualsChange returns how urgently a change of an export's residual copies must be reported. Progress can wait for a ping.
func residualsChange(a, b *fleet.ResidualCopies) int {
	switch {
	case a.Equal(b):
		return unchanged
	case a != nil && b != nil && b.GoneBefore.IsZero():
		return urgent
	}
	return minor
}

// acceptResiduals makes an edge's answer safe to show and to store.
func acceptResiduals(r *fleet.ResidualCopies) {
	if r == nil {
		return
	}
	r.GoneBefore, r.Keep = r.GoneBefore.UTC(), max(r.Keep, 0)
	r.Stay = display.Shorten(display.Readable(r.Stay), maxErrorText)
	if !plausible(r.GoneBefore) {
		r.GoneBefore = time.Time{}
	}
}
