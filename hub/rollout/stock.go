package rollout

import (
	"context"
	"errors"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet/release"
	"petiole/internal/fleet/waves"
)

// errNoCopy is the normal state of a restored hub, because backups omit the programs.
var errNoCopy = errors.New("the hub has no intact copy of the release, as after a restore")

// stock says whether this node has the programs of an order. It is immutable.
//
// A node without them neither sends the order nor grants a turn. So a restored hub does not continue a
// rollout that was stopped after the backup.
type stock struct {
	order      string // the order's ID
	err        error  // why a program is missing
	superseded chan struct{}
}

func (s *stock) complete(r *waves.Rollout) bool { return s.order == r.ID && s.err == nil }

func (s *stock) lacks(r *waves.Rollout) bool { return s.order == r.ID && s.err != nil }

// checkStock makes keepPrograms look at the files again.
func (d *Driver) checkStock() {
	select {
	case d.restock <- struct{}{}:
	default:
	}
}

// keepPrograms copies the current order's programs from other nodes, if this one lacks them.
func (d *Driver) keepPrograms(ctx context.Context) {
	var again <-chan time.Time
	var backoff retry.Backoff
	for due := false; ; {
		r, changed := d.o.Registry.Rollout()
		if due || r.ID != d.stock.Load().order {
			next := &stock{r.ID, d.obtainAll(ctx, r), make(chan struct{})}
			if next.err != nil && !d.stock.Load().lacks(r) && ctx.Err() == nil {
				d.o.Log.Warn("this node lacks the release, and upgrades no edge; see `hub edges upgrade`", "version", r.Manifest.Version, "error", next.err)
			}
			close(d.stock.Swap(next).superseded)
			if next.err == nil {
				again, backoff = nil, 0
			} else {
				again = time.After(backoff.Next(retryPause, relinkTime))
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			due = false
		case <-again:
			due = true
		case <-d.restock:
			due = true
		}
	}
}

func (d *Driver) obtainAll(ctx context.Context, r *waves.Rollout) error {
	for _, p := range r.Manifest.Programs {
		if d.programs.seal(ctx, p) == nil {
			continue
		}
		err := errNoCopy
		for _, node := range d.peers() {
			if errors.Is(err, errNoCopy) {
				err = d.copyFrom(ctx, node, r.Signed, p)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copyFrom copies a program. It returns errNoCopy if the fault lies with the other node.
func (d *Driver) copyFrom(ctx context.Context, node string, signed release.Signed, p release.Program) error {
	for offset := int64(0); offset < p.Size; {
		piece, err := d.call(ctx, node, request{opRead, Piece{Release: signed, Hash: p.Hash, Offset: offset}})
		if err != nil || len(piece) == 0 {
			return errNoCopy
		}
		if err := d.programs.write(ctx, p, offset, piece); err != nil {
			return err
		}
		offset += int64(len(piece))
	}
	err := d.programs.seal(ctx, p)
	if errors.Is(err, release.ErrHash) {
		return errNoCopy
	}
	return err
}
