package service

import (
	"context"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
)

// A deleted origin is often created empty, and restored afterwards. So a source remembers how far it had
// copied the former one, for as long as its driver runs.

const maxFormerOrigins = 4

type formerOrigin struct {
	pos    command.CopyPosition
	epochs []command.Epoch
}

// rememberOrigin keeps the position that the driver is about to leave. An import, which is a mirror, does
// that for its sources.
func (d *driver) rememberOrigin() {
	if d.pos.Through == 0 || d.source.External == nil && d.env.IsMirror(d.r.ID.Account, d.source.Name) {
		return
	}
	d.r.Lock()
	defer d.r.Unlock()
	d.former = append(d.former[max(len(d.former)+1-maxFormerOrigins, 0):], formerOrigin{d.pos, d.r.Machine.Copies().Epochs(d.key)})
}

// checkReturn goes back to a former position if b comes from that origin, and then ends the feed. The next
// feed finds out how much of that history the origin has.
func (d *driver) checkReturn(b *origin.Batch) error {
	i := slices.IndexFunc(d.former, func(f formerOrigin) bool { return f.pos.Origin == b.To.Origin })
	if i < 0 {
		return nil
	}
	if d.pos.Through == 0 { // otherwise the feed has found the common history itself
		if err := d.store(d.ctx, &command.Copy{To: d.former[i].pos, Epochs: d.former[i].epochs}); err != nil {
			return err
		}
	}
	d.former = slices.Delete(d.former, i, i+1)
	return context.Canceled
}
