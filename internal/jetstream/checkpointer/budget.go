package checkpointer

import (
	"cmp"
	"slices"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// This file calculates when and what to checkpoint. It uses no locks or files; checkpointer.go acts
// on the results.

// Budget limits the data that is not checkpointed yet, in bytes.
type Budget struct {
	// Log is the log size at which publishers must wait. Checkpoints start to shorten the log when
	// it reaches half of this size. The other half absorbs what is published meanwhile.
	Log int64
	// Tables is the total size of all streams' memtables at which checkpoints start.
	Tables int64
}

// Burst is the factor by which the memtables may exceed Budget.Tables before publishers must wait.
// A small budget keeps memory use low while checkpoints keep up, and memory is reused before it is
// returned to the system. Burst gives headroom for the times when checkpoints fall behind.
const Burst = 6

// bulkFactor is the factor by which the memtables must exceed Budget.Tables before a stream with
// [Table.SetBulk] is checkpointed.
const bulkFactor = 4

// On a nearly full disk, checkpoints start when the memtables take 1/tablePart of the free space,
// but not below 1 MiB. Publishers wait when the memtables take 1/burstPart of it, but not below 2
// MiB.
const (
	tablePart = 8
	burstPart = 4
)

// limits returns the total memtable sizes at which checkpoints start (tables) and at which
// publishers wait (burst), given the free disk space. Both shrink on a small or nearly full disk.
// If the memtables outgrew the disk, their records could not be trimmed from the log, and only a
// purge would help.
func (b Budget) limits(free int64) (tables, burst int64) {
	return min(b.Tables, max(free/tablePart, space.MinBallast)),
		min(Burst*b.Tables, max(free/burstPart, 2*space.MinBallast))
}

// besideRecord lowers burst, the total memtable size at which publishers wait, by the size of one
// record. The total then stays within burst even after the last record that is admitted. The result
// is not lowered below twice limit, the size at which checkpoints start.
func besideRecord(limit, burst, record int64) int64 {
	return max(burst-record, min(burst, 2*limit))
}

// CheckEvery returns how many bytes of records may be applied between two checks of the budget.
func (b Budget) CheckEvery() int64 { return min(1<<20, b.Log/64, b.Tables/16) }

// long reports whether a log of that size should be shortened.
func (b Budget) long(log int64) bool { return log > b.Log/2 }

// overloaded reports whether the log or the memtables are so large that slow file repairs must be
// cancelled. A stream cannot be checkpointed during its repair, so the log and its memtable would
// keep growing.
func (b Budget) overloaded(log, tables, limit int64) bool {
	return b.long(log) || tables > Burst*limit/2
}

// fairShare returns how much a stream's small memtable may still grow before its publishers must
// wait, while all memtables together are over their limit. This allowance keeps one busy stream
// from blocking the others.
func fairShare(limit int64, streams int) int64 { return limit / 4 / int64(streams+1) }

// load describes a stream's data that is not checkpointed yet.
type load struct {
	stream Stream
	table  int64       // memtable size in bytes
	holds  storage.LSN // the oldest log record that the stream needs; 0 if it needs none
}

// largest returns the streams with the largest memtables, just enough of them that the other
// memtables total at most half of limit. It returns no stream if all memtables together are within
// limit.
func largest(all []load, limit int64) []load {
	total := int64(0)
	for _, l := range all {
		total += l.table
	}
	if total <= limit {
		return nil
	}
	slices.SortFunc(all, func(a, b load) int { return cmp.Compare(b.table, a.table) })
	for i, l := range all {
		if total <= limit/2 {
			return all[:i]
		}
		total -= l.table
	}
	return all
}

// oldest returns up to n streams that need the oldest records of the log.
func oldest(all []load, n int) []load {
	all = slices.DeleteFunc(all, func(l load) bool { return l.holds == 0 })
	slices.SortFunc(all, func(a, b load) int { return cmp.Compare(a.holds, b.holds) })
	return all[:min(n, len(all))]
}

// union returns a, followed by the entries of b whose streams are not in a.
func union(a, b []load) []load {
	n := len(a)
	for _, l := range b {
		if !slices.ContainsFunc(a[:n], func(x load) bool { return x.stream == l.stream }) {
			a = append(a, l)
		}
	}
	return a
}

// need returns the disk space that checkpointing all listed streams takes, plus the space that must
// stay free.
func need(all []load) int64 {
	n := int64(space.LowWater)
	for _, l := range all {
		n += l.table + l.table/4 + 64<<10
	}
	return n
}
