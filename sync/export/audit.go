package export

import (
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/audit"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream/api"
)

// described is a Source with a configuration.
type described interface {
	SharedConfig() *api.StreamConfig
	Created() time.Time
}

// Intake returns the subjects that a stream takes.
func Intake(src Source) subject.Set {
	if d, ok := src.(described); ok {
		return d.SharedConfig().Intake()
	}
	return subject.Set{}
}

// supersedes reports whether a stream's owner wants messages to give way to newer ones, or to expire.
func supersedes(cfg *api.StreamConfig) bool {
	return cfg.KeepsLastValues() || cfg.AllowRollup || cfg.AllowMsgTTL
}

// Inspect describes a stream that the export begins to read.
func (x *Ledger) Inspect(src Source) audit.Stream {
	s := audit.Stream{UID: uidOf(src)}
	d, ok := src.(described)
	if x.record.Unreduced && HasReadings(src) {
		s.Removed = x.leftOut(src)
	}
	if !ok || d.SharedConfig().IsCapture() { // a ledger has counted each message of a capture stream
		return s
	}
	s.Created = x.all.wallTime(d.Created())
	if n, last := removedAfter(src, x.sentOf(src)); n > 0 && !supersedes(d.SharedConfig()) {
		s.Removed = unstored.TimedCount{Msgs: n, First: s.Created, Last: x.all.wallTime(last)}
	}
	return s
}

// wallTime converts a timestamp to the machine's clock. Timestamps do not follow a clock that goes back.
func (ls *Ledgers) wallTime(stamp time.Time) time.Time {
	ahead := ls.Clock().Sub(time.Now().Round(0)).Round(time.Second)
	return stamp.Add(-ahead).UTC()
}

// sentOf returns how far any export has sent a stream to this export's target.
func (x *Ledger) sentOf(src Source) (sent uint64) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	target, _ := plan.CutRawRow(x.record.To)
	for _, r := range x.all.records {
		to, _ := plan.CutRawRow(r.To)
		if l := r.find(src); l != nil && l.Synced && to == target {
			sent = max(sent, l.Through)
		}
	}
	return sent
}

// removedAfter returns at most how many messages a stream has removed after a sequence. None was stored after last.
func removedAfter(src Source, seq uint64) (n uint64, last time.Time) {
	t := tally(src, "", seq, false)
	state := &t.State
	emptyAfter := state.Last - min(state.Last, seq+t.Pending)
	n = min(emptyAfter, t.Taken-min(t.Taken, state.Msgs)) // some sequences may never have had a message
	if onlyOldest := state.Msgs > 0 && state.Deleted == 0; onlyOldest {
		return n, time.Unix(0, state.FirstTime)
	}
	return n, time.Unix(0, state.LastTime)
}
