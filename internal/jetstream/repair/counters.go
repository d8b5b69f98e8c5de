package repair

import "sync/atomic"

// Stats counts what damage has been met since the start.
type Stats struct {
	Repairs     uint64 // of streams' files
	LostMsgs    uint64 // messages that were lost in them
	Consumers   uint64 // consumers created anew, since their state was lost
	Quarantines uint64 // streams that could not be repaired
	LostRecords uint64 // records of the log
	Parked      uint64 // directories and files put aside
	Positions   uint64 // of exports, restored from their copies
}

// Counters are what Stats is made of.
type Counters struct {
	Repairs, LostMsgs, Consumers, Quarantines, LostRecords, QuarantinedFiles, Positions atomic.Uint64
}

// Stats returns what has been counted.
func (c *Counters) Stats() Stats {
	return Stats{
		c.Repairs.Load(), c.LostMsgs.Load(), c.Consumers.Load(), c.Quarantines.Load(), c.LostRecords.Load(), c.QuarantinedFiles.Load(), c.Positions.Load(),
	}
}
