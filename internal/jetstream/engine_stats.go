package jetstream

import (
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/storage/wal"
)

// DamageStats counts the damage found since the start.
type DamageStats = repair.Stats

// Stats describes the engine's use of resources. Sizes are in bytes.
type Stats struct {
	OpenStores int   // streams whose files are open
	WALBytes   int64 // size of the records in the log
	WALBudget  int64
	WAL        wal.Stats // the log's counters since the start
}

// Stats describes the engine's use of resources.
func (e *Engine) Stats() Stats {
	return Stats{OpenStores: e.files.Open(), WALBytes: e.journal.Size(), WALBudget: e.o.WALBudget, WAL: e.journal.Stats()}
}

// Damage returns the counts of damage found since the start.
func (e *Engine) Damage() DamageStats { return e.repairs.Stats() }

// SpaceStats describes the free space on the store's file system.
type SpaceStats = space.Stats

// Space describes the free space on the store's file system.
func (e *Engine) Space() SpaceStats { return e.space.Stats() }

// Written returns how many bytes the store has written since it was created.
func (e *Engine) Written() Written { return e.stores.writes.total() }
