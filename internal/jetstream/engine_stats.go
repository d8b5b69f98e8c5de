package jetstream

import (
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/storage/wal"
)

// DamageStats counts what damage has been met since the start.
type DamageStats = repair.Stats

// Stats describes the engine's use of resources. Sizes are in octets.
type Stats struct {
	OpenStores int   // streams whose files are open
	WALBytes   int64 // records in the log
	WALBudget  int64
	WAL        wal.Stats // what the log did since the start
}

// Stats describes the engine's use of resources.
func (e *Engine) Stats() Stats {
	return Stats{OpenStores: e.files.Open(), WALBytes: e.journal.Size(), WALBudget: e.o.WALBudget, WAL: e.journal.Stats()}
}

// Damage returns what damage has been met since the start.
func (e *Engine) Damage() DamageStats { return e.repairs.Stats() }

// SpaceStats describes the room on the store's file system.
type SpaceStats = space.Stats

// Space describes the room on the store's file system.
func (e *Engine) Space() SpaceStats { return e.space.Stats() }

// Written returns how much the store has written in its life.
func (e *Engine) Written() Written { return e.stores.writes.total() }
