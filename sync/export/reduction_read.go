package export

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/sync/reduce"
)

const (
	// readAtOnce is how many messages one call of Read examines at most.
	readAtOnce = 4096
	// maxUncommitted is how many bytes of readings may wait for one record.
	maxUncommitted = 8 << 20
	// worthReleasing is how many bytes of readings justify a record by the room that they take.
	worthReleasing = 32 << 10
	// retryRejected is the least time between two repetitions of all values for rejected changes. The
	// hub may reject them again, and the rule would then send every reading.
	retryRejected = 10 * time.Minute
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

// Examined returns the sequence up to which the current stream, which must exist, has been read.
func (r *Reduction) Examined() uint64 { return r.Positions[0].Through }

// Watch is [reduce.Reducer.Watch] for the readings of the configured rule.
func (r *Reduction) Watch(notify func(sources.Message)) {
	r.core.Watch(func(m sources.Message) {
		if r.wanted == nil {
			notify(m)
		}
	})
}

// SetSwap is [reduce.Reducer.SetSwap], and outlasts a restart without a link.
func (r *Reduction) SetSwap(s reduce.Swap) {
	if s != r.Swap && r.core.Rule().Read == rule.Sparkplug {
		r.Swap, r.changed = s, true
		r.core.SetSwap(s)
	}
}

// EndHolds ends the held values of some sources now. It reports false if the record became full first.
func (r *Reduction) EndHolds(selects sources.Selector) bool {
	return r.core.EndHolds(r.derived.Now().UnixNano(), selects, r.Full)
}

// Follow makes the reduction read src, which may be nil. Everything must be committed, and the ledger
// must follow src. only lists the subjects of the readings, or is nil.
func (r *Reduction) Follow(src Source, only []string) error {
	r.reader = reader{src: src, filter: subjectFilter{only: only}}
	if src == nil {
		return nil
	}
	if err := NoteEpochs(src, r.ledger.all.store.states, forRules); err != nil { // a rule must be able to empty a full disk
		r.ledger.all.log.Warn("a rule has not recorded its stream's epochs; restart the edge before you restore a backup of that stream", "to", r.ledger.record.To, "err", err)
	}
	p, known := r.position(uidOf(src))
	if !known {
		p = r.ledger.position(src)
	}
	skip := tally(src, r.ledger.record.To, 0, true).Hold.Through // other exports may have sent readings meanwhile
	if !known {
		sent, err := r.ledger.sentRaw(src, only, skip)
		if err != nil {
			return err
		}
		proven, possible := r.reducedBefore(src)
		skip = max(skip, sent, proven)
		r.ledger.doubtReadings(heldBetween(src, only, max(skip, p.Through), possible))
	}
	skips := skip > p.Through
	p.Through = min(max(p.Through, skip), src.DurableState().Last)
	if !known {
		r.enterBackup(p)
	}
	if !known || p.Only != nil && !slices.Equal(p.Only, only) {
		p.takeOver(r.ledger.doneBefore(src), known)
	}
	r.changed = r.changed || !known || !slices.Equal(p.Only, only)
	if !r.answered {
		open := max(r.core.Counts().Open, uint64(r.core.Windows())) // tags and holds have more windows than messages
		r.Unfinished = max(r.Unfinished, open+heldBetween(src, only, p.Through, src.Opened()))
	}
	p.Only = only
	r.putFirst(p)
	r.committed = p.Through
	r.ledger.resumeReduction(r.Positions, skips)
	return nil
}

// takeOver makes a rule skip what others have dealt with. If it has read the stream before, that holds only for
// the subjects that it gains: another rule may have read the same ones beside it.
func (p *position) takeOver(done []span, known bool) {
	for _, s := range done {
		if known {
			s.Except = p.Only
		}
		if s.Through > p.Through && !slices.ContainsFunc(p.Done, s.equal) {
			p.Done = append(p.Done, s)
		}
	}
}

// putFirst makes p the position of the current stream.
func (r *Reduction) putFirst(p position) {
	others := slices.DeleteFunc(r.Positions, func(o position) bool { return o.UID == p.UID })
	r.Positions = append([]position{p}, others[:min(len(others), maxStreams-1)]...)
}

// Read reduces some of the durable readings, and reports whether it has reached the stream's end.
// mayWait permits [ErrAwaitsHub].
func (r *Reduction) Read(mayWait bool) (done bool, err error) {
	if r.src == nil {
		return r.LeaveBackup() && r.applyEdit(), nil
	}
	last, p := r.src.DurableState().Last, &r.Positions[0]
	checked := r.noticeImage()
	if r.BackupEnds != nil { // the backup's readings belong to the backup's rule
		if end := min(r.BackupEnds[p.UID], last); p.Through < end {
			return false, r.readThrough(end)
		}
		if p.Through >= last { // the next stream may have more of them
			return true, nil
		}
	}
	if !r.LeaveBackup() || !r.applyEdit() || !r.forgetLost() {
		return false, nil
	}
	switch {
	case p.Through >= last:
	case checked:
		err = r.readThrough(last)
	default:
		err = r.readUnchecked(last, mayWait)
	}
	return p.Through >= last, err
}

// applyEdit switches to the configured rule. It reports false if the record became full first.
func (r *Reduction) applyEdit() bool {
	if r.wanted == nil {
		return true
	}
	at := r.editTime()
	prepare := func() bool { return r.core.HoldUntil(at, r.wanted) || r.core.PrepareEdit(r.wanted) }
	if r.repeat(prepare) {
		r.core.SetRule(r.wanted)
		r.Doubts, _, _ = r.ledger.results()
		r.wanted, r.changed = nil, true
	}
	return r.wanted == nil
}

// editTime returns until when the former rule's values have held, or 0 if that is unknown. A reading that
// waits for the new rule may have ended one.
func (r *Reduction) editTime() int64 {
	at := min(r.edited, r.derived.Now().UnixNano())
	if r.src == nil || r.core.Rule().Hold == 0 {
		return at
	}
	err := r.src.Range(r.Examined()+1, func(m storage.Message) bool {
		if r.filter.takes(m.Subject) {
			at = min(at, m.Time)
		}
		return m.Time < at
	})
	if err != nil { // the next read reports it
		return 0
	}
	return at
}

// forgetLost makes a rule of changes forget its last values if the hub may lack any of them. After a
// loss it waits for a hub, and then acts once for each backlog. Otherwise the repeated values would push
// more results out of a full edge. It reports false if the record became full first.
func (r *Reduction) forgetLost() bool {
	if !r.core.Rule().Changes {
		return true
	}
	d, through, sending := r.ledger.results()
	if time.Since(r.retried) < retryRejected {
		d.Rejected = r.Doubts.Rejected
	}
	if r.core.Rule().Every > 0 { // noticeImage must see a renewal, to close the windows too
		d.Renewals = r.Doubts.Renewals
	}
	if r.Audience == r.audience && (d == r.Doubts || !sending || through < r.forgotAt) {
		return true
	}
	if !r.repeat(r.core.ForgetLast) {
		return false
	}
	if d.Rejected != r.Doubts.Rejected {
		r.retried = time.Now()
	}
	r.Doubts, r.Audience, r.forgotAt, r.changed = d, r.audience, r.derived.State().Last, true
	return true
}

// LeaveBackup closes the windows of a restored edge once all readings of the backup are in them. The
// hub may have fuller summaries of these windows, so no new reading may join them. It reports false if
// the record became full first.
func (r *Reduction) LeaveBackup() bool {
	if r.BackupEnds != nil && r.closeEarly() && r.dropBirths() {
		r.noteRepeated()
		r.core.MarkRestored(r.derived.Now().UnixNano())
		r.BackupEnds, r.changed = nil, true
	}
	return r.BackupEnds == nil
}

// dropBirths forgets a backup's Sparkplug births, because the aliases may have changed since. It keeps them if the
// rule has read on, as after an image that it noticed late: the nodes would not repeat their new births.
// It reports false if the record became full first.
func (r *Reduction) dropBirths() bool {
	readOn := slices.ContainsFunc(r.Positions, func(p position) bool {
		end, restored := r.BackupEnds[p.UID]
		return restored && p.Through > end
	})
	return readOn || r.repeat(r.core.DropBirth)
}

// readThrough calls reduceThrough, and tells the ledger.
func (r *Reduction) readThrough(last uint64) error {
	r.ledger.Reading()
	read, err := r.reduceThrough(last)
	r.ledger.Read([]*Batch{read}, r.Positions[0].Through)
	return err
}

// reduceThrough reduces readings up to the sequence last. It stops early if the record becomes full.
func (r *Reduction) reduceThrough(last uint64) (*Batch, error) {
	p := &r.Positions[0]
	before, opened, now := *p, r.src.Opened(), r.derived.Now().UnixNano()
	uid, seen, stopped := r.identity(), uint64(0), false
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
			if control := stream.IsControl(m.Header, m.Data); r.skips(&m, control) {
				r.core.Skip()
			} else {
				r.core.Add(reduce.Reading{
					Stream: uid, Seq: m.Seq, Time: m.Time, Arrival: arrival,
					Subject: m.Subject, Header: m.Header, Data: m.Data, Control: control,
				})
			}
			p.Msgs++
			r.msgs, r.bytes = r.msgs+1, r.bytes+m.Size()
		}
		seen++
		p.Through, stopped = m.Seq, seen == readAtOnce
		return !stopped
	}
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
	p.Done = slices.DeleteFunc(p.Done, func(s span) bool { return s.Through <= p.Through })
	r.passed += p.Through - before.Through
	r.changed = r.changed || len(damaged) > 0 || r.filter.only == nil && seen < p.Through-before.Through
	if err != nil {
		err = fmt.Errorf("read stream from %d: %w", p.Through+1, err)
	}
	return &Batch{Msgs: p.Msgs - before.Msgs, Damaged: damaged}, err
}

// skips reports whether m must not count as a reading. A rule of changes passes the server's own
// messages on, as any export does.
func (r *Reduction) skips(m *storage.Message, control bool) bool {
	done := slices.ContainsFunc(r.Positions[0].Done, func(s span) bool { return s.has(m) })
	return done || !r.core.Rule().Changes && control
}

// Horizon returns a recent time before which every reading is durable. The caller passes it to
// CloseDue once Read has reached the stream's end again.
func (r *Reduction) Horizon() (int64, error) {
	horizon := r.derived.Now().Add(-reduce.TickLag).UnixNano()
	return horizon, r.derived.Commit() // all streams share the log
}

// UntilDue returns the time until the next window or disputed death is due, or false if none waits.
func (r *Reduction) UntilDue() (time.Duration, bool) {
	due, open := r.core.NextDue()
	return time.Unix(0, due).Add(reduce.TickLag).Sub(r.derived.Now()), open
}

// CloseDue closes the windows that are due at a time. It reports false if the record became full first.
func (r *Reduction) CloseDue(at int64) bool {
	return r.repeat(func() bool { return r.core.CloseDue(at) })
}

// closeEarly closes all windows as partial, and forgets last values and bases. It reports false if the
// record became full first.
func (r *Reduction) closeEarly() bool { return r.repeat(r.core.CloseEarly) }

// repeat calls step until that has nothing left to do. It reports false if the record became full first.
func (r *Reduction) repeat(step func() bool) bool {
	for !r.Full() {
		if !step() {
			return true
		}
	}
	return false
}
