package export

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/storage"
	"petiole/sync/frame"
)

// Ledger gives one exporter access to its export's message counts: how many were stored at the hub,
// still wait, or were lost.
type Ledger struct {
	all     *Ledgers
	record  *record
	first   bool          // several exporters may share one record; only the first reports its losses, so that they count once
	current *streamLedger // counts of the stream that the exporter reads; guarded by all.mu
}

// Follow sets the stream that the exporter reads. through is the hub's position according to the
// export's state.
func (x *Ledger) Follow(src Source, stream string, through uint64) {
	ls, r, now := x.all, x.record, time.Now()
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.Changed()
	before := x.current
	x.current = r.find(src)
	if x.current == nil || x.current.Ended {
		x.current = ls.begin(r, src, stream, through, now)
	} else {
		ls.attach(r, x.current, src, now)
	}
	x.current.Memory = InMemory(src)
	r.urgent = r.urgent || x.current.Memory && x.current != before     // after a power cut, only the ledger knows of that stream
	if l := x.current; !l.Ended && !l.sending && through > l.Through { // count the messages that the hub has acknowledged as stored now, before the stream removes them and they look lost
		if t := tally(src, r.To, through, false); !t.Stopped && slices.Equal(t.Hold.Subjects, l.Only) {
			ls.catchUp(r, l, through, &t)
		}
	}
	r.measureRestore()
}

// with calls fn with the counts of the stream that the exporter reads, unless counting for that
// stream has ended.
func (x *Ledger) with(fn func(*streamLedger)) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	if l := x.current; l != nil && !l.Ended {
		fn(l)
	}
}

// Resume records the hub's response to an offer, and the resulting decision. account is the edge's
// account at the hub.
func (x *Ledger) Resume(account string, hub *frame.Position, known bool, d *Decision) {
	r, now := x.record, time.Now()
	x.all.Changed() // make Update look at the streams again, because one that the export used earlier may have just been deleted
	x.all.Update(now)
	behind, ahead := x.crossedReduced(d)
	x.with(func(l *streamLedger) {
		if l.src == nil {
			return
		}
		t := tally(l.src, r.To, d.Next-1, false)
		if t.Stopped {
			return
		}
		if d.Action == Renew && !r.justRestored(l) {
			l.Renewals++
		}
		x.noteForgotten(l, hub, d)
		resent := max(x.resentToCopy(l, hub, d), foreignBacklog(l, d))
		empty := !known && len(hub.Others) == 0
		r.enter(account, empty)
		cause := r.causeAtHub(hub, known)
		l.Acked += behind // they wait until the cursor passes them
		l.skip(ahead)
		l.resume(hub, known, cause, d, &t, now)
		if d.Relisted {
			r.doubt(l, hub.Incarnation, d.Doubtful, now)
		}
		if d.Action == Renew { // the edge went back to an older state; how many unsent messages it lost cannot be known
			r.Rest.Lost[fleet.EdgeRestored].Unknown, r.Epoch, r.urgent = true, newEpoch(), true
			r.countDiverged(l, hub, d, now)
		}
		if hub.Others != nil {
			r.reconcile(l, hub, known, cause == fleet.HubDamaged, d.Action == Renew, now)
			for _, former := range x.all.records {
				if former.precedes(r) {
					former.enter(account, empty)
					former.reconcile(nil, hub, known, cause == fleet.HubDamaged, d.Action == Renew, now)
				}
			}
		}
		r.storedBefore(resent, now)
		if r.Rest.Lost[fleet.EdgeRestored].Unknown && isCopy(l.src) {
			r.doubtUnknown(hub.Others, now)
		}
		r.report(x.all.log)
	})
}

// Reading records that the exporter's cursor is starting to read messages from the stream. The
// caller must call [Ledger.Read] when the cursor has finished.
func (x *Ledger) Reading() { x.with(func(l *streamLedger) { l.reading = l.sending && !l.shelved }) }

// Read records the batches that the cursor has built, and the last sequence that it examined.
func (x *Ledger) Read(batches []*Batch, through uint64) {
	x.with(func(l *streamLedger) {
		l.reading = false
		if !l.sending || l.shelved {
			return
		}
		l.read = through
		for _, b := range batches {
			l.inFlight += b.Msgs + b.Repeats + b.Withheld
			l.skipped += uint64(len(b.Damaged))
		}
	})
}

// Acknowledged records that the hub has acknowledged msgs more messages, up to the sequence
// through, and that repeats others were left out. stored is the hub's total message count, or nil
// if the acknowledgement had the short form, which omits it.
func (x *Ledger) Acknowledged(through, msgs, repeats uint64, stored *uint64) {
	x.with(func(l *streamLedger) {
		if !l.sending {
			return
		}
		after := l.Through
		l.Through, l.inFlight = through, l.inFlight-min(l.inFlight, msgs+repeats)
		l.leftOut(repeats)
		l.Counts.Stored += msgs
		if stored == nil {
			return
		}
		if *stored < l.Counts.Stored {
			l.lose(fleet.Rejected, l.Counts.Stored-*stored, time.Now())
			l.Holes.add(after, through, l.Counts.Stored-*stored)
		} else {
			l.Counts.PossibleDuplicates.Add(*stored-l.Counts.Stored, time.Now())
		}
		l.Counts.Stored = *stored
	})
}

// Withheld records that the hub has acknowledged the gaps of n messages; see [State.OnlySummaries]. They
// count as rejected, as they do if the hub leaves them out.
func (x *Ledger) Withheld(n uint64) {
	x.with(func(l *streamLedger) {
		if l.sending {
			l.inFlight -= min(l.inFlight, n)
			l.lose(fleet.Rejected, n, time.Now())
		}
	})
}

// Shelve records that the hub has acknowledged all that was sent, and that nothing else is sent
// before the next offer. What the cursor has read, or reads now, counts as waiting in the stream.
func (x *Ledger) Shelve() {
	x.with(func(l *streamLedger) {
		l.rewind()
		l.shelved = true
	})
}

// Pause records that the export has stopped sending, so that no messages count as in flight.
func (x *Ledger) Pause() {
	x.with(func(l *streamLedger) {
		if l.sending && l.src != nil { // count now what was removed before the cursor read it: the hub cannot have that
			x.all.compare(x.record, l, false, time.Now())
		}
		l.pause()
	})
}

// View is a snapshot of a ledger.
type View struct {
	Spec
	Counts fleet.Ledger
	// Key, Epoch, Restore, Provisional and Retired are as in [fleet.Export].
	Key                  string
	Epoch                uint32
	Restore              fleet.Restore
	Provisional, Retired bool
	KnownDamage, Charged uint64 // as in [fleet.Export]
	Unreported           bool   // no hub has been sent the latest loss yet
	// Sending is how many of the messages in Counts.Stored came from the stream that is being sent.
	// It is nil if no stream is being sent.
	Sending *uint64
	// Through is the position after which messages count as waiting, in the stream that the exporter reads.
	Through uint64
	// Queued is how many of the messages in Counts.Waiting are in streams other than the one that
	// the exporter reads.
	Queued     uint64
	LastStream string // name of the export's most recent stream
	// LastMessage and Began are as in [fleet.Activity].
	LastMessage, Began time.Time
	// Windows counts the lost readings that were in a rule's open windows when its state was damaged.
	Windows fleet.Count
	// Mixed is when the edge last found that new readings had joined the windows of an old copy of its store.
	Mixed time.Time
	// Repeated is when the export took over results of a backup that a former target may have too.
	Repeated time.Time
	// Vanished is when a crash last hid how many messages were deleted with their stream.
	// InMemory says that it was a memory stream.
	Vanished time.Time
	InMemory bool
	// Uncounted is as in [fleet.Export].
	Uncounted time.Time

	backlogs []backlog
}

// backlog describes the waiting messages in one stream.
type backlog struct {
	src         Source
	only        []string
	after, msgs uint64
}

// Relevant reports whether messages wait, were lost or refused within the last day, or a loss is
// still to be reported.
func (v View) Relevant(now time.Time) bool {
	return v.Counts.Waiting > 0 || v.Counts.Readings.Open > 0 || v.Unreported || v.Counts.Recent(now)
}

// Backlog estimates the bytes of the waiting messages, and returns the time of the oldest.
func (v View) Backlog() (bytes uint64, oldest time.Time) {
	for _, b := range v.backlogs {
		have := b.src.DurableState()
		bytes += uint64(float64(have.Bytes) * min(1, float64(b.msgs)/float64(max(have.Msgs, 1))))
		var first storage.Message
		if t, ok := b.src.(Tallier); ok && b.only != nil {
			_, first = t.Pending(b.only, b.after)
		} else { // on an error the age stays unknown; the exporter reports errors
			_ = storage.RangeIntact(b.src, b.after+1, func(m storage.Message) bool { first.Time = m.Time; return false })
		}
		if at := time.Unix(0, first.Time); first.Time != 0 && (oldest.IsZero() || at.Before(oldest)) {
			oldest = at
		}
	}
	return bytes, oldest
}

// View returns the counts as of the last [Ledgers.Update] and acknowledgement.
func (x *Ledger) View() View {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	return x.view()
}

func (x *Ledger) view() View {
	r := x.record
	v := View{Spec: r.Spec, Retired: r.retired, Unreported: r.Unreported != 0}
	v.LastMessage, v.Began = r.Reducer.withoutSkipped(r.Latest).times()
	if x.first {
		v.Counts, v.Key, v.Epoch, v.Restore = r.Rest, r.key(), r.Epoch, r.Restore
	}
	for _, l := range r.Streams {
		counts, own := l.ledger(), l == x.current
		if !x.first {
			counts = fleet.Ledger{Stored: counts.Stored, Waiting: counts.Waiting}
		}
		if !own && (!x.first || slices.ContainsFunc(x.all.rows, func(o *Ledger) bool { return o.current == l })) {
			counts.Stored, counts.Waiting = 0, 0
		}
		v.Counts.Add(&counts)
		if l.Vanished != 0 {
			v.Vanished, v.InMemory = time.Unix(l.Vanished, 0), l.Memory
		}
		v.Provisional, v.LastStream = v.Provisional || x.first && l.doubtful(), l.Stream
		if own {
			v.Through = l.Through
		}
		if own && l.sending && !plan.IsRawRow(r.To) {
			v.Sending = &counts.Stored
		} else if !own {
			v.Queued += counts.Waiting
		}
		if counts.Waiting > 0 && l.src != nil {
			v.backlogs = append(v.backlogs, backlog{l.src, l.Only, l.Through, counts.Waiting})
		}
	}
	if x.first {
		r.Reducer.addTo(&v.Counts)
		v.Windows = r.Reducer.Damaged
		if r.Reducer.Mixed != 0 {
			v.Mixed = time.Unix(r.Reducer.Mixed, 0)
		}
		if r.Repeated != 0 {
			v.Repeated = time.Unix(r.Repeated, 0)
		}
		if at := r.lastUncounted(); at != 0 {
			v.Uncounted = time.Unix(at, 0).UTC()
		}
		v.KnownDamage = r.HubDamage.Msgs
		v.Charged = v.Counts.ChargeDamage(r.HubDamage)
	}
	return v
}
