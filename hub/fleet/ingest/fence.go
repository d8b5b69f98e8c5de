package ingest

import (
	"context"

	"petiole/internal/jetstream"
	"petiole/sync/frame"
)

// fence waits until no earlier batch can change the export's stored position any more. Batches of
// the edge's previous connection may still wait for a slow disk, or come through another node. If
// those were stored after the position was reported, the edge would send their messages again.
func (t *target) fence(others []*target) error {
	for _, older := range others {
		if older == t || older.req.exportKey != t.req.exportKey {
			continue
		}
		older.end(frame.ErrExportTakenOver)
		select {
		case <-older.stopped:
		case <-t.ctx.Done():
			return context.Cause(t.ctx)
		}
	}
	return Confirm(t.ctx, t.stream)
}

// Confirm waits until a stream has applied all earlier proposals, and a majority has confirmed
// that this node leads it.
func Confirm(ctx context.Context, st *jetstream.Stream) error {
	read := make(chan error, 1)
	go func() { // this goroutine cannot leak: it returns when the log has committed or failed, or this node stops leading
		if err := st.Commit(); err != nil {
			read <- err
			return
		}
		st.Read(func(err error) { read <- err })
	}()
	select {
	case err := <-read:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
