package repair

import "sync/atomic"

// Stats counts the damage found since the start.
type Stats struct {
	Repairs     uint64 // repairs of streams' files
	LostMsgs    uint64 // messages lost to damage
	Consumers   uint64 // consumers recreated because their state was lost
	Quarantines uint64 // streams that could not be repaired
	LostRecords uint64 // log records lost
	Parked      uint64 // directories and files moved to the quarantine directory
	Positions   uint64 // export positions restored from their backups in the meta database
}

// Counters holds the live values of Stats.
type Counters struct {
	Repairs, LostMsgs, Consumers, Quarantines, LostRecords, QuarantinedFiles, Positions atomic.Uint64
}

// Stats returns the current counts.
func (c *Counters) Stats() Stats {
	return Stats{
		c.Repairs.Load(), c.LostMsgs.Load(), c.Consumers.Load(), c.Quarantines.Load(), c.LostRecords.Load(), c.QuarantinedFiles.Load(), c.Positions.Load(),
	}
}
