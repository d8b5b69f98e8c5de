package checkpointer

import (
	"cmp"
	"slices"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// This file decides, from figures alone. What it takes to carry that out is in
// checkpointer.go.

// Budget is how many octets may pile up.
type Budget struct {
	// Log is how long the log may get before publishers wait. From half of that on
	// checkpoints shorten it: the other half is for what comes in meanwhile.
	Log int64
	// Tables is how much the tables of all streams may take before they are checkpointed.
	Tables int64
}

// Burst is how many times Budget.Tables all tables may take before publishers wait. A
// small budget keeps memory small, and in use again before it is given back to the
// system, as long as checkpoints keep up. When they do not for a while, this is the room
// there is.
const Burst = 6

// tablePart and burstPart say which part of what is free on the file system the tables
// take at most before they are checkpointed, and in a burst. It is 1 and 2 MiB at least.
const (
	tablePart = 8
	burstPart = 4
)

// limits returns how much all tables may take before they are checkpointed, and before
// publishers wait, with so much room on the file system. What cannot be checkpointed any
// more holds back the log, and only a purge helps. So it is to be little on a disk that is
// small, or filling up.
func (b Budget) limits(free int64) (tables, burst int64) {
	return min(b.Tables, max(free/tablePart, space.MinBallast)),
		min(Burst*b.Tables, max(free/burstPart, 2*space.MinBallast))
}

// besideRecord returns the part of burst left for tables while records of that size arrive, so
// that the record which shuts the gate still fits. It keeps twice the limit that starts checkpoints.
func besideRecord(limit, burst, record int64) int64 {
	return max(burst-record, min(burst, 2*limit))
}

// CheckEvery is after how many octets of records it is looked at the budget again.
func (b Budget) CheckEvery() int64 { return min(1<<20, b.Log/64, b.Tables/16) }

// long reports whether a log of that size is to be shortened.
func (b Budget) long(log int64) bool { return log > b.Log/2 }

// overloaded reports whether long repairs have to make way: they hold back log and tables.
func (b Budget) overloaded(log, tables, limit int64) bool {
	return b.long(log) || tables > Burst*limit/2
}

// fairShare is how much a small table may grow while the table gate is shut. Its publishers do not
// wait until then: one busy stream does not hold up the others.
func fairShare(limit int64, streams int) int64 { return limit / 4 / int64(streams+1) }

// load is what a stream has piled up.
type load struct {
	stream Stream
	table  int64       // octets
	holds  storage.LSN // the first record that the log keeps for it; 0 if it needs none
}

// largest returns the streams with the largest tables, so many of them that the others'
// take no more than half of limit. It returns none if all are within it.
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

// oldest returns up to n streams that hold back the oldest records of the log.
func oldest(all []load, n int) []load {
	all = slices.DeleteFunc(all, func(l load) bool { return l.holds == 0 })
	slices.SortFunc(all, func(a, b load) int { return cmp.Compare(a.holds, b.holds) })
	return all[:min(n, len(all))]
}

// union returns the loads of a, and those of b whose streams are not among them.
func union(a, b []load) []load {
	n := len(a)
	for _, l := range b {
		if !slices.ContainsFunc(a[:n], func(x load) bool { return x.stream == l.stream }) {
			a = append(a, l)
		}
	}
	return a
}

// need is how much room the checkpoints of all loads take, with what has to stay free.
func need(all []load) int64 {
	n := int64(space.LowWater)
	for _, l := range all {
		n += l.table + l.table/4 + 64<<10
	}
	return n
}
