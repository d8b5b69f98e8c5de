package erasure

import (
	"context"
	"fmt"

	"petiole/storage"
)

// Orphans keeps the erasures that removed streams have left unfinished. Their files are gone, so
// only the logs remain to be overwritten.
type Orphans interface {
	// Erasure returns the LSN of the last record of the local log that may contain messages to
	// erase from removed streams. replicated reports whether the log of the replicated streams may
	// contain some too. done is nil if there is nothing to erase.
	Erasure() (through storage.LSN, replicated bool, done func())
}

// ReplicaLog is the log of all replicated streams on a node.
type ReplicaLog interface {
	// EraseRemoved overwrites the entries of the replicas that have been removed.
	EraseRemoved(ctx context.Context) error
}

// WakeForOrphans calls Wake if a removed stream has left an erasure unfinished.
func (e *Eraser) WakeForOrphans() {
	if e.o.Orphans == nil {
		return
	}
	if _, _, done := e.o.Orphans.Erasure(); done != nil {
		e.Wake()
	}
}

// eraseOrphans finishes the erasures of removed streams. upTo is the LSN through which the local
// log has already been overwritten.
func (e *Eraser) eraseOrphans(ctx context.Context, upTo storage.LSN) error {
	if e.o.Orphans == nil {
		return nil
	}
	through, replicated, done := e.o.Orphans.Erasure()
	switch {
	case done == nil:
		return nil
	case through > upTo:
		e.Wake()
		return nil
	case replicated:
		log := e.o.ReplicaLog()
		if log == nil {
			return nil // the node has not joined its cluster yet; Engine.Join wakes the eraser again
		}
		if err := log.EraseRemoved(ctx); err != nil {
			return fmt.Errorf("a removed stream: %w", err)
		}
	}
	done()
	return e.o.SaveList()
}
