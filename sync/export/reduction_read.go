package export

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petiole/internal/fleet/reduce"
	"petiole/storage"
	"petiole/sync/frame"
)

const (
	// readAtOnce is how many messages one call of Read examines at most.
	readAtOnce = 4096
	// maxUncommitted is how many bytes of readings may wait for one record.
	maxUncommitted = 8 << 20
)

// reader is the part of a [Reduction] that reads a stream. Its position is the first one of the
// progress.
type reader struct {
	src         Source // nil while the readings have no stream
	filter      subjectFilter
	committed   uint64 // the position in the latest record
	msgs, bytes uint64 // the readings since that record
	passed      uint64 // the sequences since that record
}

// Uncommitted returns the number and the size of the readings since the last commit.
func (r *Reduction) Uncommitted() (msgs, bytes uint64) { return r.msgs, r.bytes }

// Through returns the sequence up to which the current stream's readings are durably reduced.
func (r *Reduction) Through() uint64 { return r.committed }

// Follow makes the reduction read src, which may be nil. Everything must be committed, and the ledger
// must follow src. only lists the subjects of the readings, or is nil.
func (r *Reduction) Follow(src Source, only []string) {
	r.reader = reader{src: src, filter: subjectFilter{only: only}}
	if src == nil {
		return
	}
	p, known := r.position(uidOf(src))
	if !known {
		p = r.ledger.position(src)
	}
	skip := tally(src, r.ledger.record.To, 0, true).Hold.Through // other exports may have sent readings meanwhile
	if !known {
		skip = max(skip, r.beforeBackup(src))
	}
	skips := skip > p.Through
	p.Through = min(max(p.Through, skip), src.DurableState().Last)
	others := slices.DeleteFunc(r.Positions, func(o position) bool { return o.UID == p.UID })
	r.Positions = append([]position{p}, others[:min(len(others), maxStreams-1)]...)
	r.committed = p.Through
	r.ledger.resumeReduction(r.Positions, skips)
}

// beforeBackup returns how far the readings of a restored stream were reduced in the stream that was
// backed up.
func (r *Reduction) beforeBackup(src Source) (through uint64) {
	restored, ok := src.(Descendant)
	if !ok {
		return 0
	}
	shared := uint64(math.MaxUint64)
	for _, former := range slices.Backward(restored.Lineage().Restores) {
		shared = min(shared, former.Last)
		p, _ := r.position(frame.UID(former.UID).String())
		through = max(through, min(p.Through, shared))
	}
	return through
}

// Read reduces some of the durable readings, and reports whether it has reached the stream's end.
func (r *Reduction) Read() (done bool, err error) {
	if r.wanted != nil {
		if !r.closeEarly() {
			return false, nil
		}
		r.core.SetRule(r.wanted)
		r.wanted, r.changed = nil, true
	}
	if r.src == nil {
		return true, nil
	}
	last, p := r.src.DurableState().Last, &r.Positions[0]
	if end := r.BackupEnds[p.UID]; r.BackupEnds != nil && end < last {
		if p.Through < end {
			return false, r.readThrough(end)
		}
		if !r.LeaveBackup() {
			return false, nil
		}
	}
	if p.Through < last {
		err = r.readThrough(last)
	}
	return p.Through >= last, err
}

// LeaveBackup closes the windows of a restored edge once all readings of the backup are in them. The
// hub may have fuller summaries of these windows, so no new reading may join them. It reports false if
// the record became full first.
func (r *Reduction) LeaveBackup() bool {
	if r.BackupEnds != nil && r.closeEarly() {
		r.core.MarkRestored(r.derived.Now().UnixNano())
		r.BackupEnds, r.changed = nil, true
	}
	return r.BackupEnds == nil
}

// readThrough reduces readings up to the sequence last. It stops early if the record becomes full.
func (r *Reduction) readThrough(last uint64) error {
	p := &r.Positions[0]
	before, opened, now := *p, r.src.Opened(), r.derived.Now().UnixNano()
	seen, stopped := uint64(0), false
	each := func(m storage.Message) bool {
		if m.Seq > last {
			return false
		}
		if r.filter.takes(m.Subject) {
			arrival := r.core.Arrival(m.Time, now, m.Seq > opened)
			if !r.CloseDue(arrival) {
				stopped = true
				return false
			}
			r.core.Add(reduce.Reading{Stream: r.src.UID(), Seq: m.Seq, Time: m.Time, Arrival: arrival, Subject: m.Subject, Header: m.Header, Data: m.Data})
			p.Msgs++
			r.msgs, r.bytes = r.msgs+1, r.bytes+m.Size()
		}
		seen++
		p.Through, stopped = m.Seq, seen == readAtOnce
		return !stopped
	}
	r.ledger.Reading()
	var damaged []uint64
	var err error
	for suspect := uint64(0); ; {
		err = r.src.Range(p.Through+1, each)
		seq, ok := storage.Damaged(err)
		if !ok || seq <= p.Through {
			break
		}
		if seq > last {
			err = nil
			break
		}
		if seq == suspect { // give a reading up only after the second failed read
			p.Through, damaged = seq, append(damaged, seq)
		}
		suspect = seq
	}
	if err == nil && !stopped {
		p.Through = last
	}
	r.passed += p.Through - before.Through
	r.changed = r.changed || len(damaged) > 0 || r.filter.only == nil && seen < p.Through-before.Through
	r.ledger.Read([]*Batch{{Msgs: p.Msgs - before.Msgs, Damaged: damaged}}, p.Through)
	if err != nil {
		return fmt.Errorf("read stream from %d: %w", p.Through+1, err)
	}
	return nil
}

// Horizon returns a recent time before which every reading is durable. The caller passes it to
// CloseDue once Read has reached the stream's end again.
func (r *Reduction) Horizon() (int64, error) {
	horizon := r.derived.Now().Add(-reduce.TickLag).UnixNano()
	return horizon, r.derived.Commit() // all streams share the log
}

// UntilDue returns the time until the next window is due, or false if none is open.
func (r *Reduction) UntilDue() (time.Duration, bool) {
	due, open := r.core.NextDue()
	return time.Unix(0, due).Add(reduce.TickLag).Sub(r.derived.Now()), open
}

// CloseDue closes the windows that are due at a time. It reports false if the record became full first.
func (r *Reduction) CloseDue(at int64) bool {
	for !r.Full() {
		if !r.core.CloseDue(at) {
			return true
		}
	}
	return false
}

// closeEarly closes all windows as partial. It reports false if the record became full first.
func (r *Reduction) closeEarly() bool {
	for !r.Full() {
		if !r.core.CloseEarly() {
			return true
		}
	}
	return false
}
