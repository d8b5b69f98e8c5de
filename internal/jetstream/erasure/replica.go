package erasure

import (
	"context"
	"errors"
	"fmt"

	"petiole/storage"
)

// Replica is a replicated stream. Its LSNs are indexes of its own Raft log.
type Replica interface {
	Stream
	// Save checkpoints everything applied before the call, or fails.
	Save() error
	// EraseLog overwrites the Raft log's entries through upTo, which a checkpoint must already
	// cover.
	EraseLog(ctx context.Context, upTo storage.LSN) error
}

// eraseReplicas overwrites the deleted messages of replicated streams. The local log must be
// overwritten first, because it may have messages from before a stream was replicated.
func (e *Eraser) eraseReplicas(ctx context.Context) error {
	if e.o.Replicas == nil {
		return nil
	}
	var errs []error
	for r := range e.o.Replicas {
		if err := e.eraseReplica(ctx, r); err != nil {
			errs = append(errs, fmt.Errorf("stream %q: %w", r.String(), err))
		}
	}
	return errors.Join(errs...)
}

func (e *Eraser) eraseReplica(ctx context.Context, r Replica) error {
	if _, more := r.Logged(0); !more {
		return nil
	}
	seqs, applied := r.ToErase()
	if err := r.Save(); err != nil {
		return err
	}
	if len(seqs) > 0 {
		if err := e.overwrite(ctx, r, seqs); err != nil {
			return err
		}
	}
	if err := r.EraseLog(ctx, applied); err != nil {
		return err
	}
	if _, more := r.Logged(applied); more {
		e.Wake()
	}
	return r.Save()
}
